package serve

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
)

// loops adds two event loops to a configuration.
func loops(text string) string { return "loops: 2\n" + text }

func TestHTTP2ConnectionIsCountedOnce(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	addr := porttest.Free(t)
	lb := start(t, loops(fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ %s ] } }\n", addr, node)), testOptions{})
	if body, _ := dial(t, addr).get("/one"); body != "n /one" {
		t.Errorf("body over HTTP/1.1 = %q, want \"n /one\"", body)
	}
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	tr := &http.Transport{Protocols: &protocols}
	defer tr.CloseIdleConnections()
	for range 3 {
		res, err := (&http.Client{Transport: tr, Timeout: patience}).Get("http://" + addr + "/two")
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(res.Body)
		res.Body.Close()
		if res.ProtoMajor != 2 || string(body) != "n /two" {
			t.Errorf("response = %s %q, want HTTP/2.0 \"n /two\"", res.Proto, body)
		}
	}
	if n := lb.open(); n != 2 {
		t.Errorf("open connections = %d, want 2", n)
	}
	if err := lb.end(); err != nil { // with both still open
		t.Errorf("Run with two idle connections = %v, want nil", err)
	}
}

// When a reload changes a listener's address, the new listener may inherit the old sockets. The same loops must keep serving them.
func TestLoopsServeSocketInheritedByNewListener(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	precise := porttest.Free(t)
	wide := precise[strings.LastIndex(precise, ":"):]
	text := func(addr string) string {
		return loops(fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ %s ] } }\n", addr, node))
	}
	lb := start(t, text(precise), testOptions{})
	for range 20 {
		for _, addr := range []string{wide, precise} {
			lb.write(text(addr))
			lb.reloaded()
			for range 5 {
				dial(t, precise).get("/x")
			}
		}
	}
}
