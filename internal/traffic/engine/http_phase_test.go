//go:build linux

package engine

import (
	"cmp"
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/traffic/auth/basicauth"
)

// phaseCase brings an exchange into a phase, and describes how it times out there.
type phaseCase struct {
	request string         // getRequest if empty
	prepare func(waitLoop) // sets shortTimeout for the phase, and sends any requests that come first
	respond string         // sent by the node
	wait    time.Duration  // passes before the phase begins
	after   time.Duration  // shortTimeout if 0
	reason  string
	fault   core.Fault
	status  uint16
}

// waitLoop gives the cases access to the settings, which they may change before the first request.
type waitLoop struct {
	*sessionLoop
	view *core.ListenerView
	pool *core.PoolView
}

func phaseCases() map[phase]phaseCase {
	const partialPost = "POST /k HTTP/1.1\r\nHost: h\r\nContent-Length: 10\r\n\r\n{"
	keyInJSON := func(s waitLoop) {
		s.view.Routes[0].Keys[0].Ops[0] = core.KeyOp{From: core.FromJSON, Name: "org"}
	}
	withCookie := func(value string) string { return "GET /k HTTP/1.1\r\nHost: h\r\nCookie: s=" + value + "\r\n\r\n" }
	keyInCookie := func(s waitLoop) {
		s.view.FieldNames = []string{"cookie"}
		s.view.Routes[0].Keys[0].Ops[0] = core.KeyOp{From: core.FromCookie, Name: "s"}
		s.view.Routes[0].OnMissing = core.MissingSetCookie
		s.pool.Settings.Keeps = core.KeepsSessions
		s.pool.Settings.Remember = time.Hour
		s.pool.Seal()
		keymemory.Configure(s.pool.Live, time.Hour, true, 0)
		s.loop.engine.opts.Recaller = silentBalancers{}
	}
	connectTimeout := func(s waitLoop) {
		s.pool.Settings.ConnectTimeout = shortTimeout
		s.dialsHang = true
	}
	return map[phase]phaseCase{
		phaseStarting: {request: getRequest[:20], status: 408, reason: "head_timeout",
			prepare: func(s waitLoop) { s.view.Settings.HeadTimeout = shortTimeout }},
		phaseKeyInMessage: {status: 408, reason: "peek_timeout",
			request: "GET /k HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n" +
				"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n",
			prepare: func(s waitLoop) {
				keyInJSON(s)
				s.view.Settings.HeadTimeout = shortTimeout
			}},
		phaseKeyInBody: {request: partialPost, status: 408, reason: "body_timeout", prepare: func(s waitLoop) {
			keyInJSON(s)
			s.view.Settings.BodyTimeout = shortTimeout
		}},
		phaseQueued: {status: 503, reason: "pool_full", prepare: func(s waitLoop) {
			s.pool.Settings.MaxInFlight = 1
			s.pool.Settings.QueueLen = 1
			s.pool.Settings.QueueTimeout = shortTimeout
			s.send(1<<20, getRequest)
		}},
		phaseParked: {status: 503, reason: "owner_unreachable", prepare: func(s waitLoop) {
			s.pool.Table.Policy.Owner = core.Available
			s.pool.Seal()
			s.pool.Table.Policy.HoldFor = shortTimeout
			s.live().BackoffUntil.Store(never)
		}},
		phaseThrottled: {request: deviceHello, after: maxThrottleWait, reason: "rate_limited", prepare: func(s waitLoop) {
			s.pool.Settings.Moves = core.MoveSettings{Rate: 1, LimitsNew: true}
			s.pool.Pace.Rate = 1
			s.live().NextConn.Store(s.loop.now.Add(time.Hour))
		}},
		phaseLateResponses: {wait: firstAckCheck + time.Second/4, status: 502, reason: "nodes_failed", fault: core.FaultTimeout, prepare: func(s waitLoop) {
			s.view.Routes[0].SendToAll = true
			s.pool.Settings.HeadTimeout = firstAckCheck + time.Second/4 + shortTimeout
		}},
		phaseConnecting: {status: 502, reason: "node_unreachable", fault: core.FaultConnect, prepare: connectTimeout},
		phaseSharedDial: {status: 502, reason: "node_unreachable", fault: core.FaultConnect, prepare: func(s waitLoop) {
			connectTimeout(s)
			s.pool.Settings.Protocol = core.ProtocolH2C
			s.send(1<<20, getRequest)
		}},
		phaseRelayLimit: {status: 502, reason: "relay_unreachable", fault: core.FaultRelay, prepare: func(s waitLoop) {
			connectTimeout(s)
			s.pool.Nodes[0].Via = &core.RelayPath{Member: "lb2"}
			s.loop.relayPeers["lb2"] = &relayPeer{dials: maxRelayDials}
		}},
		phaseResolving: {status: 502, reason: "node_unresolved", fault: core.FaultResolve, prepare: func(s waitLoop) {
			connectTimeout(s)
			s.pool.Nodes[0].Addr = "slow.test:80"
			s.loop.hostLookups["slow.test"] = nil // a lookup that never ends
		}},
		phaseResponseHead: {status: 504, reason: "node_timeout", fault: core.FaultTimeout,
			prepare: func(s waitLoop) { s.pool.Settings.HeadTimeout = shortTimeout }},
		phaseResponseBody: {request: partialPost, respond: "HTTP/1.1 200 OK\r\nContent-Length: 10000\r\n\r\n01234", status: 200, fault: core.FaultClientSlow,
			prepare: func(s waitLoop) { s.view.Settings.BodyTimeout = shortTimeout }},
		phaseFlushing: {respond: "HTTP/1.1 200 OK\r\nContent-Length: 2000\r\n\r\n" + strings.Repeat("a", 2000), status: 200,
			prepare: func(s waitLoop) { s.view.Settings.SendTimeout = shortTimeout }},
		phaseUnknownNode: {request: withCookie(strings.Repeat("0", 24) + ".123456789abc"), after: awaitNodeFor + shortTimeout,
			status: 504, reason: "node_timeout", fault: core.FaultTimeout, prepare: func(s waitLoop) {
				keyInCookie(s)
				s.pool.Settings.HeadTimeout = shortTimeout
			}},
		// A checker has its own deadline, which the tests of package basicauth cover. This one has no workers.
		phasePassword: {request: "GET /k HTTP/1.1\r\nHost: h\r\nAuthorization: Basic YW5uOnB3\r\n\r\n", after: noTimeout, prepare: func(s waitLoop) {
			const users = "../../../examples/admins.htpasswd"
			s.view.Routes[0].Auth = &core.Auth{Users: users}
			s.loop.engine.opts.Passwords = basicauth.New(basicauth.Options{Log: slog.New(slog.DiscardHandler), Workers: 1})
			s.loop.engine.opts.Passwords.Load([]string{users})
		}},
		// A recall has its own deadline, which the tests of package keysync cover.
		phaseRecall: {request: withCookie("new"), after: noTimeout, prepare: keyInCookie},
		// The lookup has its own deadline, which the tests of package lookup cover.
		phaseKeyLookup: {after: noTimeout, prepare: func(s waitLoop) {
			s.view.Routes[0].Keys[0].Lookup = &core.Lookup{URL: s.silentService(), Timeout: time.Hour}
		}},
	}
}

const noTimeout = -1

// silentBalancers never responds to a recall.
type silentBalancers struct{}

func (silentBalancers) HasOthers() bool                                              { return true }
func (silentBalancers) Recall(core.PoolID, core.KeyHash, time.Duration, func()) bool { return true }

// inEachPhase calls f with a client whose exchange waits in the phase of the case.
func inEachPhase(t *testing.T, f func(t *testing.T, s waitLoop, client *fakeFD, c phaseCase)) {
	cases := phaseCases()
	for p := range phaseFlushing + 1 {
		t.Run(strconv.Itoa(int(p)), func(t *testing.T) {
			c, ok := cases[p]
			if !ok {
				t.Fatal("add a case for this phase")
			}
			s := waitLoop{sessionLoop: newSessionLoop(t, func(set *setup) { set.pool.MaxTries = 1 })}
			s.view = &s.snap.Load().Listeners[0]
			s.pool = &s.snap.Load().Pools[0]
			c.prepare(s)
			client := s.send(1000, cmp.Or(c.request, getRequest))
			s.pass(c.wait)
			if c.respond != "" {
				s.node(0).receive([]byte(c.respond))
				s.settle()
			}
			if conn := s.conn(client); conn == nil || conn.exchange == nil || conn.exchange.phase != p {
				t.Fatalf("the exchange did not reach phase %d; records: %+v", p, s.records)
			}
			f(t, s, client, c)
		})
	}
}

func TestTimeoutInEachPhase(t *testing.T) {
	inEachPhase(t, func(t *testing.T, s waitLoop, client *fakeFD, c phaseCase) {
		if c.after == noTimeout {
			s.pass(time.Minute)
			if len(s.records) > 0 || client.closed {
				t.Errorf("the wait ended with the records %+v, want no timeout in this phase", s.records)
			}
			return
		}
		r := s.expire(cmp.Or(c.after, shortTimeout))
		if r.Status != c.status || r.Reason != c.reason || r.Fault != c.fault {
			t.Errorf("got status %d, reason %q and fault %v; want %d, %q and %v", r.Status, r.Reason, r.Fault, c.status, c.reason, c.fault)
		}
		if conn := s.conn(client); conn != nil && conn.exchange != nil {
			t.Errorf("the exchange is still in phase %d after its timeout", conn.exchange.phase)
		}
	})
}

func TestClientResetInEachPhase(t *testing.T) {
	inEachPhase(t, func(t *testing.T, s waitLoop, client *fakeFD, _ phaseCase) {
		client.receiveReset()
		s.settle()
		if c := s.conn(client); c != nil && c.exchange.isDialing() { // its result is evidence about the node
			s.node(0).finishConnect(0)
			s.settle()
		}
		if !client.closed || s.pool.Live.Waiting.Load() != 0 || s.loop.parked != 0 || s.loop.throttle.waiting != 0 {
			t.Errorf("after the client's reset: closed %v, %d queued, %d parked, %d throttled; want closed and none waiting",
				client.closed, s.pool.Live.Waiting.Load(), s.loop.parked, s.loop.throttle.waiting)
		}
		if s.live().Broken.Load() != 0 || s.live().ConnectFail.Load() != 0 {
			t.Error("the client's reset was counted as a failure of the node")
		}
	})
}

// Exchanges are reused, so a late result could otherwise admit the request of another client.
func TestLateResultDoesNotResumeAnotherRequest(t *testing.T) {
	c := phaseCases()[phasePassword]
	s := waitLoop{sessionLoop: newSessionLoop(t, func(*setup) {})}
	s.view = &s.snap.Load().Listeners[0]
	c.prepare(s)
	first := s.send(1000, c.request)
	ex := s.conn(first).exchange
	resume := s.loop.suspend(ex, phasePassword, nil)
	first.receiveReset()
	s.settle()
	if second := s.send(1000, c.request); s.conn(second).exchange != ex || ex.phase != phasePassword {
		t.Fatal("setup failed: the second request does not reuse the exchange of the first")
	}
	resume(func([]byte) { t.Error("the first request's result has resumed the second request") })
	s.loop.runInbox()
}

// During its auth subrequest, an upgrade waits as a short request. It must not be released as a tunnel.
func TestAbortReleasesAWaitingAuthSubrequest(t *testing.T) {
	s := waitLoop{sessionLoop: newSessionLoop(t, func(*setup) {})}
	s.view = &s.snap.Load().Listeners[0]
	s.pool = &s.snap.Load().Pools[0]
	s.view.Routes[0].Auth = &core.Auth{PoolID: s.pool.ID, Path: "/check", Timeout: time.Hour}
	s.pool.RecentlyUp = true
	s.pool.Settings.QueueLen = 1
	s.pool.Settings.QueueTimeout = time.Hour
	s.pool.Settings.RefuseUnhealthy = true
	for i := range s.pool.Nodes {
		s.pool.Nodes[i].EffectiveWeight = 0
		s.pool.Nodes[i].Health = core.Unhealthy
	}
	s.pool.Seal()
	client := s.conn(s.send(1000, phaseCases()[phaseKeyInMessage].request))
	if n := s.pool.Live.Waiting.Load(); n != 1 {
		t.Fatalf("setup failed: %d requests are queued, want 1; records: %+v", n, s.records)
	}
	s.loop.forceAbort(client)
	if n := s.pool.Live.Waiting.Load(); n != 0 {
		t.Errorf("after the abort, %d requests are queued, want none", n)
	}
	if s.loop.parked != 0 || s.loop.parkedTunnels != 0 {
		t.Errorf("after the abort, %d requests and %d tunnels are parked, want none", s.loop.parked, s.loop.parkedTunnels)
	}
}
