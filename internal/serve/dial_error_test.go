package serve

import (
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestUntrustedNodeCertificateIsLoggedWithoutHealthChecks(t *testing.T) {
	t.Parallel()
	node := httptest.NewUnstartedServer(http.NotFoundHandler())
	node.Config.ErrorLog = log.New(io.Discard, "", 0)
	node.StartTLS()
	defer node.Close()
	for _, protocol := range []string{"http", "tcp"} {
		lb := start(t, fmt.Sprintf(`listeners: { web: { address: "127.0.0.1:0", protocol: %s } }
pools: { fn: { nodes: [ %s ], tls: true, health: { probe: none }, limits: { connect_timeout: 1m } } }
`, protocol, node.Listener.Addr()), testOptions{})
		if c, err := net.Dial("tcp", lb.addr("web")); err == nil { // a TCP client may be reset before Dial returns
			defer c.Close()
			io.WriteString(c, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
		}
		at := lb.log.await(0, "node is unhealthy")
		lb.log.await(at, "a connection failed: TLS handshake with the node failed: ")
	}
}
