package engine_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"weak"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
	. "roost/internal/traffic/engine/enginetest"
)

// Successor returns a modifiable copy of s that shares its counters, like the snapshots that control publishes.
func Successor(s *core.Snapshot) *core.Snapshot {
	next := &core.Snapshot{Seq: s.Seq + 1, Listeners: slices.Clone(s.Listeners), Pools: slices.Clone(s.Pools)}
	for i := range next.Listeners {
		routes := slices.Clone(next.Listeners[i].Routes)
		for j, r := range routes {
			own := *r
			routes[j] = &own
		}
		next.Listeners[i].Routes = routes
	}
	return next
}

// reloads lists the changes that a new snapshot can make during a request. after is the result of the next request on the same
// connection, as RoundTrip returns it.
var reloads = []struct {
	name   string
	change func(s *core.Snapshot)
	after  string
}{
	{"nothing", func(*core.Snapshot) {}, "200"},
	{"pool at another index", func(s *core.Snapshot) {
		s.Pools = append([]core.PoolView{{ID: "other"}}, s.Pools...)
		s.Listeners[0].Routes[0].Pool = 1
	}, "200"},
	{"pool gone", func(s *core.Snapshot) {
		s.Pools = []core.PoolView{{ID: "other"}}
		s.Listeners[0].Routes = nil
	}, "404"},
	{"another hash key", func(s *core.Snapshot) {
		table := *s.Pools[0].Table
		table.Hash.Key[0]++
		s.Pools[0].Table = &table
	}, "200"},
	{"first node gone", func(s *core.Snapshot) {
		p := &s.Pools[0]
		next := Snapshot(&Setup{Pool: p.Settings}, p.Nodes[1].Addr).Pools[0]
		next.Live = p.Live
		next.Nodes[0].Live = p.Nodes[1].Live
		next.Nodes[0].ID = p.Nodes[1].ID
		s.Pools[0] = next
	}, "200"},
	{"tighter limits", func(s *core.Snapshot) {
		s.Listeners[0].Settings = core.ListenerSettings{MaxConns: 1, MaxHead: 1, MaxFields: 1, MaxBody: 1, HeadTimeout: 1,
			IdleTimeout: 1, BodyTimeout: 1, SendTimeout: 1}
		set := &s.Pools[0].Settings
		set.MaxTries = 1
		set.QueueLen = 0
		set.QueueTimeout = 1
		set.IdleConns = 0
		set.ReplayBody = 0
	}, "ended"},
	{"listener retired", func(s *core.Snapshot) { s.Listeners[0].Retired = true }, "200 close"},
	{"listener zero", func(s *core.Snapshot) { s.Listeners[0] = core.ListenerView{} }, "503 close"},
	{"listener absent", func(s *core.Snapshot) { s.Listeners = nil }, "503 close"},
}

// Each subtest pauses an exchange at one step, and publishes a snapshot that changes or removes something the exchange uses.
// The exchange must finish unaffected, and the next request on its connection must use the new snapshot.
func (engine subject) TestExchangeSurvivesReload(t *testing.T) {
	t.Parallel()
	get := func(path string) string { return CRLF("GET "+path+" HTTP/1.1", "Host: h") }
	steps := []struct {
		name  string
		setup func(*Setup)
		run   func(t *testing.T, p *proxy, n *PausingHandler, reload func()) (*Conn, *bufio.Reader, string)
		want  string
		close bool // the connection cannot carry another request
	}{
		{"queued", func(s *Setup) { s.Pool.MaxInFlight = 1 }, func(t *testing.T, p *proxy, n *PausingHandler, reload func()) (*Conn, *bufio.Reader, string) {
			p.Send(get("/wait"))
			<-n.At
			p.Send(get("/wait")) // occupies the other node
			<-n.At
			c, br := p.Send(get("/ok"))
			waittest.For(t, "the request is queued", func() bool { return p.First.Pools[0].Live.Waiting.Load() > 0 })
			reload()
			close(n.On)
			_, body := ReadAnswer(t, br, "GET")
			return c, br, body
		}, "", false},
		{"dialling", nil, func(t *testing.T, p *proxy, n *PausingHandler, reload func()) (*Conn, *bufio.Reader, string) {
			p.Engine.OnDial(func() {
				select {
				case n.At <- true:
				case <-n.On:
				}
				<-n.On
			})
			c, br := p.Send(get("/ok"))
			<-n.At
			reload()
			close(n.On)
			_, body := ReadAnswer(t, br, "GET")
			return c, br, body
		}, "", false},
		{"inside the request's body", nil, func(t *testing.T, p *proxy, n *PausingHandler, reload func()) (*Conn, *bufio.Reader, string) {
			c, br := p.Send(CRLF("POST /echo HTTP/1.1", "Host: h", "Content-Length: 200005") + "first")
			<-n.At
			reload()
			io.WriteString(c, strings.Repeat("x", 200_000))
			_, body := ReadAnswer(t, br, "POST")
			return c, br, strings.TrimRight(body, "x") + fmt.Sprint(len(body))
		}, "first200005", false},
		{"inside a chunked request's body", nil, func(t *testing.T, p *proxy, n *PausingHandler, reload func()) (*Conn, *bufio.Reader, string) {
			c, br := p.Send(CRLF("POST /echo HTTP/1.1", "Host: h", "Transfer-Encoding: chunked") + "5\r\nfirst\r\n")
			<-n.At
			reload()
			io.WriteString(c, "5\r\n last\r\n0\r\n\r\n")
			_, body := ReadAnswer(t, br, "POST")
			return c, br, body
		}, "first last", false},
		{"before the response", nil, func(t *testing.T, p *proxy, n *PausingHandler, reload func()) (*Conn, *bufio.Reader, string) {
			c, br := p.Send(get("/wait"))
			<-n.At
			reload()
			close(n.On)
			_, body := ReadAnswer(t, br, "GET")
			return c, br, body
		}, "waited", false},
		{"inside the response's body", nil, func(t *testing.T, p *proxy, n *PausingHandler, reload func()) (*Conn, *bufio.Reader, string) {
			c, br := p.Send(get("/stream"))
			res, err := http.ReadResponse(br, nil)
			if err != nil {
				t.Fatal(err)
			}
			first := make([]byte, 6)
			io.ReadFull(res.Body, first)
			reload()
			close(n.On)
			rest, err := io.ReadAll(res.Body)
			if err != nil {
				t.Error(err)
			}
			return c, br, string(first) + string(rest)
		}, "first last", false},
		{"before a retry", nil, func(t *testing.T, p *proxy, n *PausingHandler, reload func()) (*Conn, *bufio.Reader, string) {
			c, br := p.Send(get("/break"))
			<-n.At
			reload()
			n.On <- true
			<-n.At // the retry has reached the other node
			n.On <- true
			res, body := ReadAnswer(t, br, "GET")
			return c, br, fmt.Sprint(res.StatusCode, " ", strings.Contains(body, "node_reset"), " ", p.Wait(1).Tries)
		}, "502 true 2", false},
		{"while a tunnel is open", nil, func(t *testing.T, p *proxy, n *PausingHandler, reload func()) (*Conn, *bufio.Reader, string) {
			c, br := p.Send(CRLF("GET /tunnel HTTP/1.1", "Host: h", "Connection: Upgrade", "Upgrade: websocket"))
			http.ReadResponse(br, nil)
			reload()
			p.Engine.Housekeeping()
			io.WriteString(c, "both ways")
			c.CloseWrite()
			b, err := io.ReadAll(br)
			if err != nil {
				t.Error(err)
			}
			return c, br, string(b)
		}, "both ways", true},
	}
	for _, step := range steps {
		for _, reload := range reloads {
			t.Run(step.name+", "+reload.name, func(t *testing.T) {
				n := &PausingHandler{At: make(chan bool), On: make(chan bool)}
				p := engine.start(t, step.setup, Node(t, n.ServeHTTP), Node(t, n.ServeHTTP))
				c, br, got := step.run(t, p, n, func() {
					next := Successor(p.First)
					reload.change(next)
					p.Snap.Store(next)
				})
				if got != step.want {
					t.Errorf("result of the exchange = %q, want %q", got, step.want)
				}
				if !step.close {
					// With coarse timers, the engine may read the head before a 1 ns timeout fires, and then rejects it as too long.
					if after := RoundTrip(t, c, br); after != reload.after && !(reload.after == "ended" && after == "414 close") {
						t.Errorf("the next request got %q, want %q", after, reload.after)
					}
				}
			})
		}
	}
}

// TestStreamSurvivesReload is like TestExchangeSurvivesReload for HTTP/2 clients, with either protocol to the node.
func (engine subject) TestStreamSurvivesReload(t *testing.T) {
	t.Parallel()
	for _, back := range []core.NodeProtocol{core.ProtocolHTTP1, core.ProtocolH2C} {
		for _, reload := range reloads {
			t.Run(fmt.Sprint(reload.name, ", protocol ", back), func(t *testing.T) {
				n := &PausingHandler{At: make(chan bool), On: make(chan bool)}
				serve := Node
				if back == core.ProtocolH2C {
					serve = h2node
				}
				p := engine.start(t, func(s *Setup) { s.Pool.Protocol = back }, serve(t, n.ServeHTTP), serve(t, n.ServeHTTP))
				c := h2client(t)
				var all sync.WaitGroup
				up, half := io.Pipe()
				results := make([]string, 3)
				for i, path := range []string{"/wait", "/stream", "/echo"} {
					method := "GET"
					body := io.Reader(nil)
					if path == "/echo" {
						method = "POST"
						body = up
					}
					began := make(chan bool)
					all.Go(func() {
						req, _ := http.NewRequestWithContext(Deadline(t, waittest.HangTimeout), method, "http://"+p.Addr+path, body)
						res, err := c.Do(req)
						if path == "/stream" {
							began <- true
						}
						if err != nil {
							results[i] = err.Error()
							return
						}
						b, err := io.ReadAll(res.Body)
						results[i] = fmt.Sprint(res.StatusCode, " ", string(b), " ", err)
					})
					switch path {
					case "/wait":
						<-n.At
					case "/stream":
						<-began
					case "/echo":
						io.WriteString(half, "first")
						<-n.At
					}
				}
				next := Successor(p.First)
				reload.change(next)
				p.Snap.Store(next)
				close(n.On)
				io.WriteString(half, " last")
				half.Close()
				all.Wait()
				if want := []string{"200 waited <nil>", "200 first last <nil>", "200 first last <nil>"}; !slices.Equal(results, want) {
					t.Errorf("results of the streams = %q, want %q", results, want)
				}
				if reload.after == "ended" {
					return // 1 ns timeouts can fail a request in many ways
				}
				if res, _ := Get(t, c, "http://"+p.Addr+"/ok"); fmt.Sprint(res.StatusCode) != strings.TrimSuffix(reload.after, " close") {
					t.Errorf("the next stream got %d, want %s", res.StatusCode, reload.after)
				}
			})
		}
	}
}

func (engine subject) TestKeepAliveClientIsUnaffectedByReloads(t *testing.T) {
	n := Node(t, func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		w.Write(b)
	})
	p := engine.start(t, nil, n)
	stop := make(chan bool)
	var clients sync.WaitGroup
	for i := range 8 {
		clients.Go(func() {
			c := p.Dial()
			br := bufio.NewReader(c)
			for j := 0; ; j++ {
				select {
				case <-stop:
					return
				default:
				}
				want := fmt.Sprint(i, " ", j)
				if _, err := fmt.Fprintf(c, "POST /%d HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s", j, len(want), want); err != nil {
					t.Error(err)
					return
				}
				res, err := http.ReadResponse(br, nil)
				if err != nil {
					t.Error(err)
					return
				}
				if b, err := io.ReadAll(res.Body); err != nil || string(b) != want || res.StatusCode != 200 || res.Close {
					t.Errorf("POST during reloads: got %d %q, error %v, close %v; want 200 %q and keep-alive", res.StatusCode, b, err, res.Close, want)
					return
				}
			}
		})
	}
	seen := 0
	for i := range 100 { // vary the other listeners, the pool's index and the hash key
		next := Successor(p.First)
		for range i % 3 {
			next.Listeners = append(next.Listeners, core.ListenerView{Name: "new"}, core.ListenerView{})
		}
		for range i % 4 {
			next.Pools = append([]core.PoolView{{ID: "before"}}, next.Pools...)
		}
		next.Pools = append(next.Pools, core.PoolView{ID: "behind"})
		at := i % 4
		next.Listeners[0].Routes[0].Pool = core.PoolRef(at)
		table := *next.Pools[at].Table
		table.Hash.Key[i%16] = byte(i)
		next.Pools[at].Table = &table
		p.Snap.Store(next)
		p.Engine.Housekeeping()
		seen += 20
		p.Wait(seen) // let some requests run under each snapshot
	}
	close(stop)
	clients.Wait()
}

// A tunnel or a response may last for days, and must not keep its snapshot reachable.
func (engine subject) TestLongConnectionsDoNotRetainOldSnapshots(t *testing.T) {
	n := &PausingHandler{At: make(chan bool), On: make(chan bool)}
	addr := Node(t, n.ServeHTTP)
	p := engine.start(t, nil, addr)
	const rounds = 5
	type held struct {
		snap  weak.Pointer[core.Snapshot]
		table weak.Pointer[core.Table]
		pool  weak.Pointer[core.PoolView]
	}
	var old [rounds]held
	var tunnels, streams []*bufio.Reader
	var conns []*Conn
	for i := range rounds {
		next := Successor(p.First)
		table := *next.Pools[0].Table
		next.Pools[0].Table = &table
		p.Snap.Store(next)
		old[i] = held{weak.Make(next), weak.Make(&table), weak.Make(&next.Pools[0])}
		c, br := p.Send(CRLF("GET /tunnel HTTP/1.1", "Host: h", "Connection: Upgrade", "Upgrade: websocket"))
		http.ReadResponse(br, nil)
		io.WriteString(c, "x")
		br.ReadByte()
		conns = append(conns, c)
		tunnels = append(tunnels, br)
		_, br = p.Send(CRLF("GET /stream HTTP/1.1", "Host: h"))
		ReadUntil(t, br, "first")
		streams = append(streams, br)
		_, br = p.Send(CRLF("GET /ok HTTP/1.1", "Host: h")) // also leave an idle connection
		ReadAnswer(t, br, "GET")
	}
	p.Snap.Store(p.First)
	p.Engine.Housekeeping()
	waittest.Until(t, func() string {
		runtime.GC()
		for i, h := range old {
			if h.snap.Value() != nil || h.table.Value() != nil || h.pool.Value() != nil {
				return fmt.Sprintf("round %d: snapshot %v, table %v, pools %v are still held", i, h.snap.Value() != nil, h.table.Value() != nil, h.pool.Value() != nil)
			}
		}
		return ""
	})
	close(n.On)
	for i := range rounds { // all connections must have survived
		io.WriteString(conns[i], "y")
		if b, err := tunnels[i].ReadByte(); err != nil || b != 'y' {
			t.Errorf("tunnel %d echoed %q, error %v; want 'y'", i, b, err)
		}
		ReadUntil(t, streams[i], "last")
	}
}

// ReadUntil reads from br until it has read text.
func ReadUntil(t testing.TB, br *bufio.Reader, text string) {
	t.Helper()
	var got []byte
	for !strings.HasSuffix(string(got), text) {
		b, err := br.ReadByte()
		if err != nil {
			t.Fatalf("read %q and then error %v, want %q", got, err, text)
		}
		got = append(got, b)
	}
}
