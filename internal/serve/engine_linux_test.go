package serve

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"roost/internal/machine/porttest"
)

// loops gives a configuration two event loops.
func loops(text string) string { return "loops: 2\n" + text }

func TestAConnectionCountsOnceHoweverManyStreamsItHad(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	addr := porttest.Free(t)
	lb := start(t, loops(fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ %s ] } }\n", addr, node)), testOptions{})
	if body, _ := dial(t, addr).get("/one"); body != "n /one" {
		t.Errorf("HTTP/1.1: %q", body)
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
			t.Errorf("%s: %q", res.Proto, body)
		}
	}
	if n := lb.open(); n != 2 {
		t.Errorf("%d connections are counted, not 2", n)
	}
	if err := lb.end(); err != nil { // with both still open
		t.Errorf("the end: %v", err)
	}
}

// A listener of another address may take the sockets of the one before along, and is then served by the same loops.
func TestLoopsServeASocketThatGoesFromOneListenerToTheNext(t *testing.T) {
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
