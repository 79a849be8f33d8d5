package main

import (
	"fmt"
	"path/filepath"
	"strings"
)

// haproxy configures HAProxy with its defaults or, if tuned, with 64 KiB buffers and splicing for
// large bodies. For slow transfers, the tuned variant limits its unsent bytes instead, as Roost does.
func haproxy(s setup) ([]string, map[string]string, []string) {
	var b strings.Builder
	// HAProxy reserves two descriptors per maxconn and by default refuses to start with fewer. Most
	// connections here need only one.
	fmt.Fprintf(&b, "global\n  nbthread %d\n  maxconn %d\n  ulimit-n %d\n  no strict-limits\n", s.c.Threads, s.conns(), s.files)
	if s.tuned && s.c.Kind == Transfer {
		b.WriteString("  tune.notsent-lowat.client 16384\n  tune.notsent-lowat.server 16384\n")
		s.tuned = false
	}
	if s.tuned {
		b.WriteString("  tune.bufsize 65536\n  tune.pipesize 262144\n")
	}
	if s.c.Kind == Storm {
		b.WriteString("  tune.ssl.cachesize 0\n  ssl-default-bind-options no-tls-tickets\n") // these clients do not resume
	}
	mode := "http"
	if s.c.Front == Relay {
		mode = "tcp"
	}
	fmt.Fprintf(&b, "defaults\n  mode %s\n  timeout connect 5s\n  timeout client 60s\n  timeout server 60s\n", mode)
	if s.c.Front != Relay {
		// By default HAProxy closes half of its idle server connections every 5 s, which would
		// happen while other contestants run.
		b.WriteString("  option forwardfor\n  http-reuse always\n  default-server pool-purge-delay 1h\n")
	}
	if s.tuned {
		b.WriteString("  option splice-auto\n")
	}
	fmt.Fprintf(&b, "frontend in\n  bind 127.0.0.1:%d", s.port)
	if s.c.Front == TLS {
		fmt.Fprintf(&b, " ssl crt %s ssl-min-ver TLSv1.3 ciphersuites %s", s.tls.both, suite)
		if s.c.Streams > 0 {
			b.WriteString(" alpn h2")
		}
	} else if s.c.Streams > 0 {
		b.WriteString(" proto h2")
	}
	fmt.Fprintf(&b, "\n  maxconn %d\n", s.conns())
	if s.c.Realistic {
		fmt.Fprintf(&b, "  log stdout format raw local0\n  capture request header X-Key len 64\n  capture request header Host len 64\n"+
			"  capture request header User-Agent len 64\n  log-format '%s'\n", haproxyLog)
	}
	conf := filepath.Join(s.dir, "haproxy.cfg")
	args := []string{"-db", "-f", conf}
	if s.c.Pools > 0 {
		args = append(args, "-W") // only a master process can reload
		haproxyPools(&b, s)
		return args, map[string]string{conf: b.String()}, nil
	}
	if s.c.Rewrite {
		// bytes removes the prefix without the cost of a regular expression.
		fmt.Fprintf(&b, `  use_backend nodes if { path_beg %[1]s/ }
backend nodes
  http-request set-path %%[path,bytes(%[2]d)]
  http-request set-header X-Real-IP %%[src]
  http-request set-header X-Script-Name %[1]s
  http-request set-header X-Request-ID %%[uuid]
  http-response set-header Strict-Transport-Security %[3]s
`, appPrefix, len(appPrefix), hsts)
	} else if s.c.JWT != "" {
		fmt.Fprintf(&b, "  use_backend tokens if { path %s }\n  default_backend nodes\n", pathToken)
		haproxyJWT(&b, s)
		b.WriteString("backend nodes\n")
	} else {
		b.WriteString("  default_backend nodes\nbackend nodes\n")
	}
	if s.c.Gzip {
		b.WriteString("  compression algo gzip\n  compression type application/json\n")
	}
	b.WriteString("  hash-type consistent\n")
	if s.c.Front == Relay {
		b.WriteString("  balance source\n")
	} else {
		b.WriteString("  balance hdr(X-Key)\n")
	}
	options := ""
	if s.c.hasHTTPChecks() {
		fmt.Fprintf(&b, "  option httpchk GET %s\n", s.healthPath())
		options = " check"
	} else if s.c.Kind == Checking {
		options = " check"
	} else if s.c.GRPC {
		options = " proto h2"
	} else if s.c.NodeTLS {
		options = fmt.Sprintf(" ssl verify required ca-file %s verifyhost %s ciphersuites %s", s.tls.cert, host, suite)
	}
	for i, address := range s.nodeAddresses() {
		fmt.Fprintf(&b, "  server n%d %s%s\n", i, address, options)
	}
	if s.c.NodeTLS {
		// HAProxy 2.6 has no option for a server's curves, and would follow the system's preferences.
		openssl := filepath.Join(s.dir, "openssl.cnf")
		const groups = "openssl_conf = init\n[init]\nssl_conf = ssl\n[ssl]\nsystem_default = tls\n[tls]\nGroups = X25519\n"
		return args, map[string]string{conf: b.String(), openssl: groups}, []string{"OPENSSL_CONF=" + openssl}
	}
	return args, map[string]string{conf: b.String()}, nil
}

func tunedHAProxyUnsupported(_, versionOutput string, c Case) string {
	var major, minor int
	fmt.Sscanf(versionOutput, "HAProxy version %d.%d", &major, &minor)
	if c.Kind == Transfer && 100*major+minor < 302 {
		return "tune.notsent-lowat needs HAProxy 3.2"
	}
	return ""
}

// haproxyLog is an access log format with about the same fields as Roost's.
const haproxyLog = `{"ts":"%tr","listener":"%f","pool":"%b","key":"%[capture.req.hdr(0),json]","node":"%si:%sp","retries":"%rc","status":%ST,` +
	`"method":"%HM","host":"%[capture.req.hdr(1),json]","target":"%[capture.req.uri,json]","proto":"%HV","client":"%ci","client_port":%cp,` +
	`"bytes_in":%U,"bytes_out":%B,"dur_ms":%Ta,"node_ms":%Tr,"user_agent":"%[capture.req.hdr(2),json]"}`

// haproxyPools names each backend after its host, which HAProxy looks up without scanning rules.
func haproxyPools(b *strings.Builder, s setup) {
	b.WriteString("  use_backend %[req.hdr(host),lower]\n")
	options := ""
	if s.c.Kind == Checking {
		options = " check"
	}
	for _, p := range s.pools() {
		fmt.Fprintf(b, "backend %s\n  hash-type consistent\n  balance hdr(X-Key)\n", p.host)
		for i, address := range p.nodes {
			fmt.Fprintf(b, "  server n%d %s%s\n", i, address, options)
		}
	}
}

// suite is the TLS 1.3 cipher suite that all contestants use. It is Go's first choice on CPUs with
// AES support.
const suite = "TLS_AES_128_GCM_SHA256"
