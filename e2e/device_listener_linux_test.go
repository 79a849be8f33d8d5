package e2e

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// lineEcho starts a TCP echo server, and returns its address.
func lineEcho(t *testing.T) string {
	ln := listenOn(t, "127.0.0.1:0")
	var all sync.WaitGroup
	all.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			stop := context.AfterFunc(t.Context(), func() { c.Close() })
			all.Go(func() { io.Copy(c, c); stop(); c.Close() })
		}
	})
	t.Cleanup(func() { ln.Close(); all.Wait() })
	return ln.Addr().String()
}

// echoed sends a line, and returns the one that comes back.
func echoed(c net.Conn) string {
	c.SetDeadline(time.Now().Add(patience))
	io.WriteString(c, "acme\n")
	line, _ := bufio.NewReader(c).ReadString('\n')
	return line
}

func dialDevice(t *testing.T, address string) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func TestTCPKeepAliveFollowsListenerSettings(t *testing.T) {
	t.Parallel()
	b := serveConfig(t, 4, fmt.Sprintf(`
admin: { listen: "ADMIN" }
listeners:
  plain: { address: "127.0.0.1:0", protocol: tcp }
  devices: { address: "127.0.0.2:0", protocol: tcp }
  set: { address: "127.0.0.3:0", protocol: tcp, tcp_keepalive: 30m }
  never: { address: "127.0.0.4:0", protocol: tcp, tcp_keepalive: off }
routes: [ { match: { listener: plain }, pool: shared }, { match: { listener: [ devices, set, never ] }, pool: fleet } ]
pools: { shared: { nodes: [ %q ] }, fleet: { nodes: [ %[1]q ], keeps: rooms } }`, lineEcho(t)))
	for listener, want := range map[string]string{"plain": `keepalive,\d[\d.]*(ms|sec)?,`, "devices": "keepalive,(119|120)min", "set": "keepalive,(29|30)min", "never": `^[^(]*$`} {
		echoed(dialDevice(t, b.addrs[listener]))
		waittest.Until(t, func() string {
			out, err := exec.Command(program(t, "ss"), "-Htno", "src", b.addrs[listener]).Output()
			if len(out) == 0 || !regexp.MustCompile(want).Match(out) {
				return fmt.Sprintf("listener %s: ss printed %q (error %v), want a match for %q", listener, out, err, want)
			}
			return ""
		})
	}
}

func TestFullListenerIsReported(t *testing.T) {
	t.Parallel()
	b := serveConfig(t, 1, fmt.Sprintf(`{ admin: { listen: "ADMIN" }, listeners: { mqtt: { address: "127.0.0.1:0", protocol: tcp, limits: { connections: 5 } } },
  pools: { fleet: { nodes: [ %q ] } } }`, lineEcho(t)))
	for range 5 {
		echoed(dialDevice(t, b.addrs["mqtt"]))
	}
	awaitLine(t, b.child, "80 % of limits.connections")
	if c, err := net.Dial("tcp", b.addrs["mqtt"]); err == nil { // the reset may come first
		defer c.Close()
		if echoed(c) != "" {
			t.Error("a sixth client was served despite limits.connections: 5")
		}
	}
	awaitLine(t, b.child, "refusing connections")
	b.awaitInStatus(t, "Listener mqtt has refused 1 connection")
}

func TestDeviceTLSWithOldCiphersAndRevocation(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	openssl := func(args string) { mustRun(t, dir, program(t, "openssl"), strings.Fields(args)...) }
	replaceFile(t, filepath.Join(dir, "index"), "")
	replaceFile(t, filepath.Join(dir, "ca.cnf"), "[ca]\ndefault_ca=c\n[c]\ndatabase=index\ncertificate=ca.pem\nprivate_key=ca.key\ndefault_md=sha256\ndefault_crl_days=9\n")
	openssl("req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out ca.pem")
	openssl("req -x509 -newkey rsa:2048 -nodes -subj /CN=meter -CA ca.pem -CAkey ca.key -keyout meter.key -out meter.pem")
	openssl("ca -config ca.cnf -gencrl -out crl.pem")
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: "ADMIN" }
listeners:
  meters:
    address: "127.0.0.1:0"
    protocol: tcp
    tls: { certificates: [ { cert: %[1]s/ca.pem, key: %[1]s/ca.key } ], client_auth: required, client_ca: %[1]s/ca.pem, client_crl: %[1]s/crl.pem, ciphers: "default:AES128-SHA256" }
routes: [ { key: "cert:cn", redirect_to_node: { when: start } } ]
pools: { fleet: { nodes: [ %[2]q ], keeps: rooms } }`, dir, lineEcho(t)))
	cert, err := tls.LoadX509KeyPair(filepath.Join(dir, "meter.pem"), filepath.Join(dir, "meter.key"))
	if err != nil {
		t.Fatal(err)
	}
	connect := func(suite uint16) net.Conn {
		return tls.Client(dialDevice(t, b.addrs["meters"]), &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{cert},
			MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{suite}})
	}
	for suite, served := range map[uint16]bool{tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256: true, tls.TLS_RSA_WITH_AES_128_CBC_SHA256: true, tls.TLS_RSA_WITH_AES_256_CBC_SHA: false} {
		if got := echoed(connect(suite)) != ""; got != served {
			t.Errorf("client with cipher suite %s: served = %v, want %v", tls.CipherSuiteName(suite), got, served)
		}
	}
	awaitLine(t, b.child, "no cipher suite supported")

	// Roost must not redirect this MQTT 5 client, because its node has no TLS.
	const mqtt5 = "\x10\x0e\x00\x04MQTT\x05\x02\x00\x3c\x00\x00\x01a"
	c := connect(tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256)
	io.WriteString(c, mqtt5)
	if got := echoed(c); got != mqtt5+"acme\n" {
		t.Errorf("the MQTT 5 client received %q, want the proxied echo %q", got, mqtt5+"acme\n")
	}

	openssl("ca -config ca.cnf -revoke meter.pem")
	openssl("ca -config ca.cnf -gencrl -out crl.pem")
	awaitLine(t, b.child, "closed connections whose client certificates are revoked")
	if echoed(c) != "" {
		t.Error("a device with a revoked certificate kept its connection")
	}
	if echoed(connect(tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256)) != "" {
		t.Error("a device with a revoked certificate was served")
	}
	awaitLine(t, b.child, "is revoked")
}
