//go:build linux

package engine

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/engine/enginetest"
)

func byBodyKeys(s *enginetest.Setup) {
	s.Routes = []*core.Route{{Keys: []core.KeyProgram{
		{Ops: []core.KeyOp{{From: core.FromJSON, Name: "late"}}},
		{Ops: []core.KeyOp{{From: core.FromJSON, Name: "early"}}},
	}}}
}

// byBodyMembers adds a condition on the last member to the route of byBodyKeys.
func byBodyMembers(s *enginetest.Setup) {
	byBodyKeys(s)
	s.Routes[0].Match.JSON = []core.MemberMatch{{Path: "late", Values: []string{"l"}}}
	s.Routes = slices.Insert(s.Routes, 0, &core.Route{Match: core.Match{JSON: []core.MemberMatch{{Path: "a.b", Any: true}}}})
}

func postWithLateKey(n int) string {
	body := `{"early":"e","a":"` + strings.Repeat("x", n) + `","late":"l"}`
	return enginetest.CRLF("POST / HTTP/1.1", "Host: h", fmt.Sprint("Content-Length: ", len(body))) + body
}

func TestLateKeyIsMissingWhenBodyMemoryIsUsedUp(t *testing.T) {
	const limit = 1 << 20
	var e *testEngine
	p := enginetest.Start(t, func(t testing.TB, o enginetest.Options) enginetest.Engine {
		e = open(t, o).(*testEngine)
		e.opts.BodyMemory = limit
		return e
	}, byBodyKeys, enginetest.Node(t, func(w http.ResponseWriter, r *http.Request) {
		if n, err := io.Copy(io.Discard, r.Body); n != r.ContentLength {
			t.Errorf("the node got %d of %d bytes: %v", n, r.ContentLength, err)
		}
	}))
	for i, c := range []struct {
		others int64 // held by other requests
		size   int
		key    string
	}{{0, limit / 2, "l"}, {0, 2 * limit, "e"}, {0, limit / 2, "l"}, {limit, limit / 2, "e"}, {limit, ownBodyBytes - 100, "l"}} {
		e.heldBodies.Add(c.others)
		_, br := p.Send(postWithLateKey(c.size))
		if res, _ := enginetest.ReadAnswer(t, br, "POST"); res.StatusCode != 200 || string(p.Wait(i+1).Key) != c.key {
			t.Errorf("body of %d bytes with %d held by other requests: %s with key %q, want 200 with key %q", c.size, c.others, res.Status, p.Wait(i+1).Key, c.key)
		}
		e.heldBodies.Add(-c.others)
	}
}

func TestBodyThatSelectsARouteIsRefusedWhenBodyMemoryIsUsedUp(t *testing.T) {
	const limit = 1 << 20
	p := enginetest.Start(t, func(t testing.TB, o enginetest.Options) enginetest.Engine {
		e := open(t, o).(*testEngine)
		e.opts.BodyMemory = limit
		return e
	}, byBodyMembers, enginetest.Node(t, func(w http.ResponseWriter, r *http.Request) { io.Copy(io.Discard, r.Body) }))
	for i, c := range []struct {
		size   int
		reason string
	}{{2 * limit, "out_of_resources"}, {limit / 2, ""}} {
		conn, br := p.Send("")
		go io.WriteString(conn, postWithLateKey(c.size))
		if res, _ := enginetest.ReadAnswer(t, br, "POST"); p.Wait(i+1).Reason != c.reason {
			t.Errorf("body of %d bytes: %s, record %+v; want reason %q", c.size, res.Status, p.Wait(i+1), c.reason)
		}
	}
}

func TestKeyInLongBodyAllocatesNothing(t *testing.T) {
	if !budgettest.Delegate(t) {
		checkLongBodyAllocatesNothing(t, byBodyKeys)
	}
}

func TestRouteInLongBodyAllocatesNothing(t *testing.T) {
	if !budgettest.Delegate(t) {
		checkLongBodyAllocatesNothing(t, byBodyMembers)
	}
}

func checkLongBodyAllocatesNothing(t *testing.T, routes func(*enginetest.Setup)) {
	answer := []byte("HTTP/1.1 204 No Content\r\n\r\n")
	node := enginetest.RawNode(t, func(c net.Conn, _ int) {
		for b := make([]byte, 1<<20); ; {
			n, err := c.Read(b)
			if err != nil {
				return
			}
			if b[n-1] == '}' {
				c.Write(answer)
			}
		}
	})
	p := enginetest.Start(t, func(t testing.TB, o enginetest.Options) enginetest.Engine {
		o.Record = nil
		return openYielding(t, o)
	}, routes, node)
	c := p.Dial()
	request := []byte(postWithLateKey(400_000))
	b := make([]byte, 4096)
	n := enginetest.Allocations(50, func() {
		c.Write(request)
		if n, err := c.Read(b); !bytes.HasPrefix(b[:n], answer[:12]) {
			t.Fatalf("POST with a long body: response %q, error %v; want 204", b[:n], err)
		}
	})
	if n > 0 {
		t.Errorf("a POST with a long body makes %v allocations, want 0", n)
	}
}
