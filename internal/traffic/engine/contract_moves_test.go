package engine_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
	"roost/internal/testkit/waittest"
	. "roost/internal/traffic/engine/enginetest"
)

// nameQuery requests a node's name, and nameReply precedes the name. Both are WebSocket frames, also on raw connections.
const nameQuery, nameReply = "\x81\x81\x00\x00\x00\x00?", "\x81\x01"

// groupNode starts a node that reads a line with a key, or an upgrade request. It then answers each nameQuery with its name.
func groupNode(t *testing.T, name string, secure *tls.Config) string {
	return RawNode(t, func(c net.Conn, _ int) {
		if secure != nil {
			c = tls.Server(c, secure)
			defer c.Close()
		}
		br := bufio.NewReader(c)
		if line, _ := br.ReadString('\n'); strings.HasPrefix(line, "GET ") {
			for len(line) > 2 {
				line, _ = br.ReadString('\n')
			}
			io.WriteString(c, CRLF("HTTP/1.1 101 Switching Protocols", "Connection: Upgrade", "Upgrade: websocket"))
		}
		for question := []byte(nameQuery); ; io.WriteString(c, nameReply+name) {
			if _, err := io.ReadFull(br, question); err != nil || string(question) != nameQuery {
				return
			}
		}
	})
}

// fleet has the nodes A, B and C, on a named port. All keys begin at A.
type fleet struct {
	*proxy
	raw bool
}

// inFleets runs f for raw connections and WebSockets, with TLS and relays to the nodes. change may be nil.
func (engine subject) inFleets(t *testing.T, change func(*Setup), f func(*testing.T, fleet)) {
	t.Parallel()
	for _, kind := range []string{"raw", "raw TLS relayed", "WebSocket TLS", "WebSocket relayed"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			raw := strings.Contains(kind, "raw")
			nowhere := refusing(t)
			addrs := map[core.RelayPath]string{}
			p := engine.start(t, func(s *Setup) {
				useOwners(s, 500)
				s.Routes = []*core.Route{RouteBy(t, "path")}
				if raw {
					s.Listener.Protocol, s.Routes[0] = core.ServesTCP, RouteBy(t, `bytes_until:\n`)
				}
				s.Routes[0].Port = "devices"
				s.Pool.ConnectTimeout = time.Minute
				s.Pool.HeadTimeout = time.Minute
				var secure *tls.Config
				if strings.Contains(kind, "TLS") {
					ca := pkitest.New(t, "ca")
					secure = serverTLS(ca.Issue(t, nil, "127.0.0.1"))
					s.Pool.TLS = trust(ca, 1)
				}
				for _, name := range []string{"A", "B", "C"} {
					s.Ports = append(s.Ports, &core.NodePorts{Addrs: map[string]string{"devices": groupNode(t, name, secure)}})
				}
				if change != nil {
					change(s)
				}
				s.Relay = func(ctx context.Context, way *core.RelayPath) (net.Conn, error) {
					return (&net.Dialer{}).DialContext(ctx, "tcp", addrs[*way])
				}
				s.Edit = func(s *core.Snapshot) {
					for i := 0; i < len(s.Pools[0].Nodes) && strings.Contains(kind, "relayed"); i++ {
						n := &s.Pools[0].Nodes[i]
						addrs[core.RelayPath{Member: "lb2", Pool: "pool", Node: n.ID, Port: "devices"}] = n.AddrOf("devices")
						n.Via = through("lb2", n.ID)
						n.Ports.Addrs["devices"] = nowhere
					}
				}
			}, nowhere, nowhere, nowhere)
			f(t, fleet{p, raw})
		})
	}
}

// groupMember is a client of a fleet.
type groupMember struct {
	t         testing.TB
	conn      *Conn
	br        *bufio.Reader
	upgrading bool
}

func (f fleet) join(key string) *groupMember {
	hello := key + "\n"
	if !f.raw {
		hello = CRLF("GET "+key+" HTTP/1.1", "Host: h", "Connection: Upgrade", "Upgrade: websocket")
	}
	conn, br := f.Send(hello)
	return &groupMember{f.T, conn, br, !f.raw}
}

func (m *groupMember) isAt(node string) *groupMember {
	m.t.Helper()
	if m.upgrading {
		if res, body := ReadAnswer(m.t, m.br, "GET"); res.StatusCode != 101 {
			m.t.Fatalf("upgrade: got %s %s, want 101", res.Status, body)
		}
		m.upgrading = false
	}
	io.WriteString(m.conn, nameQuery)
	got := make([]byte, len(nameReply+node))
	if _, err := io.ReadFull(m.br, got); string(got) != nameReply+node {
		m.t.Fatalf("reply to the name query = %q, %v; want it from node %s", got, err, node)
	}
	return m
}

func (m *groupMember) ends() {
	m.t.Helper()
	if _, err := io.ReadAll(m.br); errors.Is(err, os.ErrDeadlineExceeded) {
		m.t.Fatal("the connection is still open, want it closed so that the client moves")
	}
	m.conn.Close()
}

func (engine subject) TestGroupsMoveOnTableChangeAndNodeFailure(t *testing.T) {
	engine.inFleets(t, nil, func(t *testing.T, f fleet) {
		one := f.join("/a").isAt("A")
		two := f.join("/a").isAt("A")
		other := f.join("/b").isAt("A")
		f.SetOwner(2, "/a")
		one.ends()
		two.ends()
		one = f.join("/a").isAt("C")
		other.isAt("A")
		f.AgreeDead(0)
		other.ends()
		f.join("/b").isAt("B")
		one.isAt("C")
	})
}

func (engine subject) TestGroupsLeaveOnlyUnhealthyNodesWhilePaused(t *testing.T) {
	engine.inFleets(t, func(s *Setup) { s.Pace.Paused = true }, func(t *testing.T, f fleet) {
		f.SetOwner(2, "/b")
		stray := f.join("/a").isAt("A")
		orphan := f.join("/b").isAt("C")
		f.SetOwner(1, "/a")
		f.AgreeDead(2)
		orphan.ends()
		waittest.For(t, "the key is counted as split across nodes", func() bool {
			key := f.First.Pools[0].Table.Hash.Sum([]byte("/a"))
			return slices.ContainsFunc(f.Engine.Census(), func(c core.Census) bool { return slices.Contains(c.Split, key) })
		})
		if stray.isAt("A"); f.First.Pools[0].Live.Moved.Load() > 1 {
			t.Error("a connection to a healthy node was moved while moves are paused")
		}
		f.turn(func(v *core.PoolView) { v.Pace.Paused = false })
		stray.ends()
	})
}

func (engine subject) TestGroupsDoNotMoveWithoutMoveRate(t *testing.T) {
	engine.inFleets(t, func(s *Setup) { useOwners(s, 0) }, func(t *testing.T, f fleet) {
		old := f.join("/a").isAt("A")
		f.SetOwner(1, "/a")
		f.join("/a").isAt("B")
		for range 12 {
			f.Engine.Advance(50 * time.Millisecond)
			old.isAt("A")
		}
		if f.First.Pools[0].Live.Moved.Load() > 0 {
			t.Error("a connection was moved although the move rate is 0")
		}
	})
}

func (engine subject) TestGroupsThatWaitedForAnOwnerMoveToo(t *testing.T) {
	nowhere := refusing(t)
	engine.inFleets(t, func(s *Setup) { s.Ports[0].Addrs["devices"] = nowhere }, func(t *testing.T, f fleet) {
		m := f.join("/a")
		waittest.For(t, "the owner fails", func() bool { return f.First.Pools[0].Live.Retries.Load() > 0 })
		f.AgreeDead(0)
		m.isAt("B")
		f.SetOwner(2, "/a")
		m.ends()
	})
}

func (engine subject) TestGroupsLeaveAnOwnerThatHangs(t *testing.T) {
	hung := RawNode(t, func(c net.Conn, _ int) { io.Copy(io.Discard, c) })
	engine.inFleets(t, func(s *Setup) { s.Ports[0].Addrs["devices"] = hung }, func(t *testing.T, f fleet) {
		m := f.join("/a")
		pool := &f.First.Pools[0]
		if f.raw && pool.Settings.TLS == nil { // its bytes were already sent, so it cannot be retried
			waittest.For(t, "the client is connected to the hung node", func() bool { return pool.Nodes[0].Live.Conns.Load() > 0 })
			f.AgreeDead(0)
			m.ends()
			return
		}
		waittest.For(t, "the client waits for the hung node", func() bool { return pool.Live.InFlight.Load() > 0 })
		f.AgreeDead(0)
		m.isAt("B")
	})
}

func (engine subject) TestGroupsAreRefusedInAMinority(t *testing.T) {
	engine.inFleets(t, func(s *Setup) {
		s.Policy.Owner = core.Strict
		s.Policy.HoldFor = 0
	}, func(t *testing.T, f fleet) {
		f.turn(func(v *core.PoolView) { v.Minority = true })
		f.join("/a")
		if r := f.Wait(1); r.Reason == "" || r.Tries != 0 {
			t.Errorf("record in a minority = %+v, want a refusal with 0 tries", r)
		}
		f.turn(func(v *core.PoolView) { v.Minority = false })
		f.join("/a").isAt("A")
	})
}

func (engine subject) TestGroupsConnectAtMoveRateAndAreReleasedByDrain(t *testing.T) {
	const clients, rate = 10, 40
	engine.inFleets(t, func(s *Setup) {
		s.Pool.Moves.LimitsNew = true
		s.Pace.Rate = int32(rate)
	}, func(t *testing.T, f fleet) {
		began := time.Now()
		var all []*groupMember
		for range clients {
			all = append(all, f.join("/a"))
		}
		for _, m := range all {
			m.isAt("A")
			f.Go(func() { io.Copy(io.Discard, m.br); m.conn.Close() })
		}
		if took := time.Since(began); took < clients/2*time.Second/rate {
			t.Errorf("%d clients connected in %v, want at least %v at the move rate", clients, took, clients/2*time.Second/rate)
		}
		if err := f.Engine.Drain(Deadline(t, waittest.HangTimeout)); err != nil {
			t.Error(err)
		}
	})
}
