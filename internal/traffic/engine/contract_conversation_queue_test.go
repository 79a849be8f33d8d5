package engine_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/testkit/waittest"
	. "roost/internal/traffic/engine/enginetest"
)

// startConversations starts a proxy whose pool keeps conversations. A request's key is its path.
func (engine subject) startConversations(t *testing.T, change func(*Setup), nodes ...string) (*proxy, *core.PoolView) {
	p := engine.start(t, func(s *Setup) {
		s.Pool.Keeps = core.KeepsConversations
		s.Pool.Remember = time.Minute
		s.Pool.RetryOn503 = core.RetryIdempotent
		s.Edit = func(snap *core.Snapshot) { keymemory.Configure(snap.Pools[0].Live, time.Minute, false, 0) }
		change(s)
	}, nodes...)
	return p, &p.Snap.Load().Pools[0]
}

// modelServer responds with its name and the request's body. A request with the body "slow" first
// waits until release is closed.
func modelServer(t *testing.T, name string, release chan struct{}) string {
	return Node(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if string(body) == "slow" {
			<-release
		}
		fmt.Fprintf(w, "%s:%s", name, body)
	})
}

func sendTurn(p *proxy, conversation, body string) *bufio.Reader {
	_, br := p.Send(CRLF("POST /"+conversation+" HTTP/1.1", "Host: h", fmt.Sprint("Content-Length: ", len(body))) + body)
	return br
}

// fillFirstNode sends a slow turn of another conversation of the first node.
func fillFirstNode(t *testing.T, p *proxy, pool *core.PoolView) *bufio.Reader {
	memory, _ := keymemory.Of(pool)
	memory.Put(pool.Table.Hash.Sum([]byte("/b")), 0, 0, mono.Now())
	slow := sendTurn(p, "b", "slow")
	waittest.For(t, "the first node is full", func() bool { return pool.Nodes[0].Live.InFlight.Load() == 1 })
	return slow
}

func wantTurn(t *testing.T, br *bufio.Reader, want string) {
	t.Helper()
	if res, body := ReadAnswer(t, br, "POST"); res.StatusCode != 200 || body != want {
		t.Fatalf("response to the turn = %d %.100q, want 200 %.100q", res.StatusCode, body, want)
	}
}

func (engine subject) TestTurnWaitsForItsNodeWhileOthersPass(t *testing.T) {
	release := make(chan struct{})
	p, pool := engine.startConversations(t, func(s *Setup) { s.Pool.MaxInFlight = 1 }, modelServer(t, "n1", release), modelServer(t, "n2", release))
	long := strings.Repeat("x", 1<<20) // a long history lets the next turn wait longer than the test takes
	wantTurn(t, sendTurn(p, "a", long), "n1:"+long)
	p.Wait(1)
	slow := fillFirstNode(t, p, pool)
	turn := sendTurn(p, "a", "second")
	waittest.For(t, "the turn waits for its node", func() bool { return pool.Nodes[0].Live.Waiting.Load() == 1 })

	wantTurn(t, sendTurn(p, "c", "new"), "n2:new")
	close(release)
	wantTurn(t, slow, "n1:slow")
	wantTurn(t, turn, "n1:second")
	if n := pool.Nodes[0].Live.Waiting.Load(); n != 0 {
		t.Errorf("%d requests still wait for the first node, want 0", n)
	}
}

func (engine subject) TestTurnTakesAnotherNodeAfterItsWaitLimit(t *testing.T) {
	release := make(chan struct{})
	defer close(release)
	p, pool := engine.startConversations(t, func(s *Setup) { s.Pool.MaxInFlight = 1 }, modelServer(t, "n1", release), modelServer(t, "n2", release))
	wantTurn(t, sendTurn(p, "a", "first"), "n1:first")
	p.Wait(1)
	fillFirstNode(t, p, pool)
	turn := sendTurn(p, "a", "second")
	waittest.For(t, "the turn is queued", func() bool { return pool.Live.Waiting.Load() == 1 })

	// A shorter timeout shortens the patience, but not the timer of the queued request.
	next := *p.Snap.Load()
	next.Pools = []core.PoolView{*pool}
	next.Pools[0].Settings.QueueTimeout = 100 * time.Millisecond
	p.Snap.Store(&next)
	wantTurn(t, turn, "n2:second")
}

func (engine subject) TestModelListDoesNotWaitBehindGenerations(t *testing.T) {
	release := make(chan struct{})
	defer close(release)
	p, pool := engine.startConversations(t, func(s *Setup) { s.Pool.MaxInFlight = 1 }, modelServer(t, "n1", release))
	sendTurn(p, "a", "slow")
	sendTurn(p, "b", "slow")
	waittest.For(t, "a generation is queued", func() bool { return pool.Live.Waiting.Load() == 1 })
	if res, body := Get(t, Client(t), "http://"+p.Addr+"/v1/models"); res.StatusCode != 200 {
		t.Errorf("GET /v1/models: got %d %q, want 200", res.StatusCode, body)
	}
}

func (engine subject) TestTurnWaitsUntilANodeIsUp(t *testing.T) {
	var loading atomic.Bool
	loading.Store(true)
	restarted := Node(t, func(w http.ResponseWriter, r *http.Request) {
		if loading.Swap(false) {
			http.Error(w, "Loading model", http.StatusServiceUnavailable)
			return
		}
		io.Copy(w, r.Body)
	})
	p, pool := engine.startConversations(t, func(*Setup) {}, refusing(t))
	turn := sendTurn(p, "a", "hello")
	waittest.For(t, "the turn is queued", func() bool { return pool.Live.Waiting.Load() == 1 })
	if res, _ := Get(t, Client(t), "http://"+p.Addr+"/v1/models"); res.StatusCode != 502 {
		t.Errorf("GET /v1/models without a node: got %d, want 502 at once", res.StatusCode)
	}

	// The node listens again, but is still considered unhealthy.
	next := *p.Snap.Load()
	next.Pools = []core.PoolView{*pool}
	next.Pools[0].Nodes = []core.NodeView{{ID: "n1", Addr: restarted, Health: core.Unhealthy, Live: pool.Nodes[0].Live}}
	next.Pools[0].Seal()
	p.Snap.Store(&next)
	wantTurn(t, turn, "hello")
	if n := pool.Live.Retries.Load(); n > 10 {
		t.Errorf("the turn was retried %d times, want about once a second", n)
	}
}

func (engine subject) TestWaitForANodeEndsAtTheQueueTimeout(t *testing.T) {
	p, _ := engine.startConversations(t, func(s *Setup) { s.Pool.QueueTimeout = 100 * time.Millisecond }, refusing(t))
	res, body := ReadAnswer(t, sendTurn(p, "a", "hello"), "POST")
	if res.StatusCode != 502 || !strings.Contains(body, "node_refused") {
		t.Errorf("turn without a node: got %d %q, want 502 node_refused", res.StatusCode, body)
	}
	if r := p.Wait(1); r.Queued < int64(90*time.Millisecond) {
		t.Errorf("the turn was queued for %v, want the timeout of 100 ms", time.Duration(r.Queued))
	}
}
