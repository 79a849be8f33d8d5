package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// nginx configures nginx with its defaults, except that connections are kept alive indefinitely and
// request bodies stay in memory. The default 8 KiB buffer would spool bodies to a file and then
// wait 40 ms for Nagle's algorithm. The tuned variant has 64 KiB buffers and does not buffer whole
// bodies.
func nginx(s setup) ([]string, map[string]string, []string) {
	var b strings.Builder
	if s.root {
		b.WriteString("user root;\n")
	}
	if module, dynamic := streamModule(s.path, s.versionOutput); s.c.Front == Relay && dynamic {
		fmt.Fprintf(&b, "load_module %s;\n", module)
	}
	accept := ""
	if s.c.Downloads > 0 || s.c.Kind == Storm {
		accept = " multi_accept on;" // otherwise each new client would wait for a turn of the busy loop
	}
	fmt.Fprintf(&b, "daemon off;\nworker_processes %d;\nworker_rlimit_nofile %d;\npid %s;\nerror_log stderr crit;\nevents { worker_connections %d;%s }\n",
		s.c.Threads, s.files, filepath.Join(s.dir, "nginx.pid"), nginxConns(s), accept)
	listen := fmt.Sprintf("127.0.0.1:%d", s.port)
	if s.c.Front == TLS {
		listen += " ssl"
	}
	if s.c.Streams > 0 {
		listen += " http2"
	}
	if s.c.Threads > 1 {
		listen += " reuseport" // otherwise one worker may get all connections
	}
	if s.c.Kind == Storm {
		// These clients do not resume, and Roost sends them no tickets either.
		listen += " backlog=4096;\n    ssl_conf_command Ciphersuites " + suite + ";\n    ssl_conf_command NumTickets 0"
	}
	if s.c.Front == Relay {
		nginxStream(&b, s, listen)
	} else {
		nginxHTTP(&b, s, listen)
	}
	conf := filepath.Join(s.dir, "nginx.conf")
	return []string{"-e", "stderr", "-p", s.dir, "-c", conf}, map[string]string{conf: b.String()}, nil
}

// nginxConns returns worker_connections. It allows for connections to nodes, which count too, and
// for an uneven spread of clients over workers.
func nginxConns(s setup) int {
	if s.c.Kind == Flooded {
		return s.conns() / s.c.Threads // nginx's closest equivalent of a connection limit
	}
	return 2 * s.conns()
}

func nginxStream(b *strings.Builder, s setup, listen string) {
	b.WriteString("stream {\n  upstream nodes {\n    hash $remote_addr consistent;\n")
	for _, port := range s.nodes {
		fmt.Fprintf(b, "    server 127.0.0.1:%d;\n", port)
	}
	b.WriteString("  }\n")
	if s.tuned {
		b.WriteString("  proxy_buffer_size 64k;\n")
	}
	fmt.Fprintf(b, "  server {\n    listen %s;\n    proxy_pass nodes;\n  }\n}\n", listen)
}

func nginxHTTP(b *strings.Builder, s setup, listen string) {
	b.WriteString("http {\n  keepalive_requests 1000000000;\n")
	if s.c.Kind != Transfer {
		b.WriteString("  client_body_buffer_size 64k;\n")
	}
	if s.c.Realistic {
		// Roost also buffers lines for 100 ms.
		fmt.Fprintf(b, "  log_format json escape=json '%s';\n  access_log %s json buffer=256k flush=100ms;\n", nginxLog, s.accessLog())
	} else {
		b.WriteString("  access_log off;\n")
	}
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		fmt.Fprintf(b, "  %s_temp_path %s;\n", kind, filepath.Join(s.dir, kind))
	}
	if s.c.Front == TLS {
		fmt.Fprintf(b, "  ssl_certificate %s;\n  ssl_certificate_key %s;\n  ssl_protocols TLSv1.3;\n  ssl_conf_command Ciphersuites %s;\n",
			s.tls.cert, s.tls.key, suite)
	}
	if s.tuned {
		b.WriteString("  proxy_buffering off;\n  proxy_request_buffering off;\n  proxy_buffer_size 64k;\n  proxy_buffers 8 64k;\n" +
			"  proxy_busy_buffers_size 128k;\n")
	}
	if s.c.Kind == Transfer { // otherwise the bodies would go to files
		b.WriteString("  proxy_buffering off;\n  proxy_request_buffering off;\n  client_max_body_size 0;\n")
	}
	if s.tuned && s.c.Streams > 0 {
		b.WriteString("  http2_chunk_size 16k;\n")
	}
	if s.c.Pools > 0 {
		nginxPools(b, s, listen)
		return
	}
	pass := "proxy_pass http://nodes"
	if s.c.GRPC {
		pass = "grpc_pass grpc://nodes"
		b.WriteString("  grpc_set_header Host $http_host;\n  grpc_set_header X-Forwarded-For $proxy_add_x_forwarded_for;\n")
	} else if s.c.NodeTLS {
		pass = "proxy_pass https://nodes"
		fmt.Fprintf(b, "  proxy_ssl_verify on;\n  proxy_ssl_trusted_certificate %s;\n  proxy_ssl_name %s;\n  proxy_ssl_protocols TLSv1.3;\n"+
			"  proxy_ssl_conf_command Ciphersuites %s;\n  proxy_ssl_conf_command Groups X25519;\n", s.tls.cert, host, suite)
	}
	location := "/"
	if s.c.Rewrite {
		// A URI in proxy_pass replaces the location's prefix, without the cost of a regular expression.
		location = appPrefix + "/"
		pass += fmt.Sprintf(`/;
      proxy_set_header X-Real-IP $remote_addr;
      proxy_set_header X-Script-Name %s;
      proxy_set_header X-Request-ID $request_id;
      add_header Strict-Transport-Security %s always`, appPrefix, hsts)
	}
	otherLocation := ""
	if s.c.Auth {
		var directives string
		directives, otherLocation = nginxAuth(b, s)
		pass += directives
	} else if s.c.Gzip {
		otherLocation = nginxGzip(s.c)
	}
	connection := `""`
	if s.c.Upgrade {
		b.WriteString("  map $http_upgrade $connection_upgrade { default upgrade; '' ''; }\n")
		connection = "$connection_upgrade;\n      proxy_set_header Upgrade $http_upgrade"
	}
	b.WriteString("  upstream nodes {\n    hash $http_x_key consistent;\n")
	for _, port := range s.nodes {
		fmt.Fprintf(b, "    server 127.0.0.1:%d;\n", port)
	}
	fmt.Fprintf(b, `    keepalive %d;
    keepalive_requests 1000000000;
  }
  server {
    listen %s;
    location %s {
      %s;
      proxy_http_version 1.1;
      proxy_set_header Connection %s;
      proxy_set_header Host $http_host;
      proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
    }
%s  }
}
`, nodes*idlePerNode, listen, location, pass, connection, otherLocation)
}

// nginxLog is an access log format with about the same fields as Roost's.
const nginxLog = `{"ts":"$time_iso8601","listener":"$server_port","pool":"$proxy_host","key":"$http_x_key","node":"$upstream_addr","status":$status,` +
	`"method":"$request_method","host":"$host","target":"$request_uri","proto":"$server_protocol","client":"$remote_addr",` +
	`"client_port":$remote_port,"bytes_in":$request_length,"bytes_out":$body_bytes_sent,"dur":$request_time,` +
	`"node_time":"$upstream_header_time","user_agent":"$http_user_agent"}`

// nginxPools ends the http block with a server and an upstream for each pool. nginx allocates the
// keepalive entries of every upstream at startup, so there are few.
func nginxPools(b *strings.Builder, s setup, listen string) {
	b.WriteString(`  server_names_hash_max_size 65536;
  server_names_hash_bucket_size 256;
  proxy_http_version 1.1;
  proxy_set_header Connection "";
  proxy_set_header Host $http_host;
  proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
`)
	for i, p := range s.pools() {
		fmt.Fprintf(b, "  upstream app%d { hash $http_x_key consistent; server %s; server %s; keepalive 8; }\n", i, p.nodes[0], p.nodes[1])
		fmt.Fprintf(b, "  server { listen %s; server_name %s; location / { proxy_pass http://app%d; } }\n", listen, p.host, i)
		listen, _, _ = strings.Cut(listen, " ") // only one server may set the socket's options
	}
	b.WriteString("}\n")
}

// streamModule finds the path of the stream module in the output of nginx -V. If dynamic is false,
// the module is built in or absent.
func streamModule(program, versionOutput string) (path string, dynamic bool) {
	beside := filepath.Join(filepath.Dir(program), "modules", "ngx_stream_module.so") // as the script peers leaves it
	if _, err := os.Stat(beside); err == nil {
		beside, _ = filepath.Abs(beside)
		return beside, true
	}
	prefix := "/usr/local/nginx"
	modules := "modules"
	for _, word := range strings.Fields(versionOutput) {
		if v, ok := strings.CutPrefix(word, "--prefix="); ok {
			prefix = v
		}
		if v, ok := strings.CutPrefix(word, "--modules-path="); ok {
			modules = v
		}
		dynamic = dynamic || word == "--with-stream=dynamic"
	}
	if !filepath.IsAbs(modules) {
		modules = filepath.Join(prefix, modules)
	}
	return filepath.Join(modules, "ngx_stream_module.so"), dynamic
}

func nginxUnsupported(program, versionOutput string, c Case) string {
	if c.Front != Relay {
		return ""
	}
	path, dynamic := streamModule(program, versionOutput)
	if !dynamic && !slices.Contains(strings.Fields(versionOutput), "--with-stream") {
		return "it is built without its stream module"
	}
	if _, err := os.Stat(path); dynamic && err != nil {
		return "its stream module is not installed (Debian: libnginx-mod-stream)"
	}
	return ""
}

// idlePerNode is Roost's default number of idle connections to one node. nginx keeps as many.
const idlePerNode = 128
