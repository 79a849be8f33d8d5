//go:build linux

package engine

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
)

const (
	sessionRequest = "GET /a HTTP/1.1\r\nHost: a\r\n\r\n"
	sessionEvents  = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n"
)

// rememberingLoop is a loop whose pool keeps sessions, and lets requests last for an hour.
type rememberingLoop struct{ *sessionLoop }

func newRememberingLoop(t *testing.T, remember time.Duration) rememberingLoop {
	s := newSessionLoop(t, func(s *setup) {
		s.pool.Keeps = core.KeepsSessions
		s.pool.Remember = remember
		s.pool.HeadTimeout = time.Hour
		s.pool.BodyTimeout = time.Hour
		s.listener.BodyTimeout = time.Hour
	})
	keymemory.Configure(s.snap.Load().Pools[0].Live, remember, false, mono.Of(s.kernel.now))
	return rememberingLoop{s}
}

// resume sends a request whose session is already on the node. The key is the path.
func (s rememberingLoop) resume(request string) *fakeFD {
	pool := &s.snap.Load().Pools[0]
	path := strings.Fields(request)[1]
	pick.Bind(pool, pool.Table.Hash.Sum([]byte(path)), 0, mono.Of(s.kernel.now))
	return s.send(1<<20, request)
}

func (s rememberingLoop) wantInUse(when string, want int) {
	s.t.Helper()
	pool := &s.snap.Load().Pools[0]
	m, _ := keymemory.Of(pool)
	if got := m.Count(pool.Settings.Remember, mono.Of(s.kernel.now))[pool.Nodes[0].ID]; got != want {
		s.t.Fatalf("%s: %d sessions are in use, want %d", when, got, want)
	}
}

func TestOpenStreamKeepsItsSessionInUse(t *testing.T) {
	const remember = 8 * time.Second
	for name, c := range map[string]struct{ request, response string }{
		"WebSocket":    {upgrade, switched},
		"event stream": {sessionRequest, sessionEvents},
		"download":     {sessionRequest, "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\na"},
		"long poll":    {sessionRequest, ""},
		"upload":       {"POST /a HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\na", ""},
	} {
		for _, before := range []time.Duration{remember, time.Hour} {
			t.Run(fmt.Sprintf("%s, remember was %s", name, before), func(t *testing.T) {
				s := newRememberingLoop(t, before)
				client := s.resume(c.request)
				if c.response != "" {
					s.node(0).receive([]byte(c.response))
				}
				s.pass(2 * remember)
				next := *s.snap.Load()
				next.Pools = slices.Clone(next.Pools)
				next.Pools[0].Settings.Remember = remember
				s.snap.Store(&next)
				s.turn()
				for range 20 {
					s.wantInUse("while the stream is open", 1)
					s.pass(time.Second)
				}
				client.receiveEOF()
				s.node(0).receiveEOF()
				s.pass(2 * remember)
				s.wantInUse("after it has closed", 0)
			})
		}
	}
}

func TestSessionIsIdleFromTheEndOfALongRequest(t *testing.T) {
	const remember = 2 * time.Minute // no pass sees the request
	for lasts, want := range map[time.Duration]int{longRequest / 2: 0, longRequest: 1} {
		s := newRememberingLoop(t, remember)
		s.resume(sessionRequest)
		s.pass(lasts)
		s.node(0).receive([]byte(noContent))
		s.pass(remember - time.Second)
		s.wantInUse(fmt.Sprintf("almost %s after a request of %s", remember, lasts), want)
	}
}

func TestStreamThatSetsTheCookieKeepsItsSessionInUse(t *testing.T) {
	s := newRememberingLoop(t, 8*time.Second)
	rt := s.snap.Load().Listeners[0].Routes[0]
	rt.Keys[0].Ops[0] = core.KeyOp{From: core.FromCookie, Name: "lb"}
	rt.OnMissing = core.MissingSetCookie
	s.send(1<<20, sessionRequest)
	s.node(0).receive([]byte(sessionEvents))
	s.pass(20 * time.Second)
	s.wantInUse("while the stream is open", 1)
}

func TestPassRenewsMoreSessionsThanItsShare(t *testing.T) {
	const sessions = keepWarmShare + 10
	s := newRememberingLoop(t, 8*time.Second)
	for i := range sessions {
		s.resume(fmt.Sprintf("GET /%d HTTP/1.1\r\nHost: a\r\n\r\n", i))
	}
	s.pass(20 * time.Second)
	s.wantInUse("while the requests are open", sessions)
}
