package serve

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/admin/api"
	apiclient "roost/internal/admin/client"
	"roost/internal/core"
)

func shortSocketPath(t testing.TB) string {
	dir, err := os.MkdirTemp("", "view")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir + "/s"
}

// startViewed starts a balancer with one pool, whose keys are paths, and returns a client of its admin socket.
func startViewed(t testing.TB, pool string, more ...string) (lb *testBalancer, operator *apiclient.Client, socket string) {
	socket = shortSocketPath(t)
	lb = start(t, fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: %s }\nadmin: { listen: off, socket: %s }\n", pool, socket)+strings.Join(more, "\n")+"\n", testOptions{})
	operator, err := apiclient.New(apiclient.Options{Sockets: []string{socket}})
	if err != nil {
		t.Fatal(err)
	}
	return lb, operator, socket
}

func awaitView(lb *testBalancer, operator *apiclient.Client, what string, ok func(*api.View) bool) (v *api.View) {
	lb.t.Helper()
	lb.await(what, func(core.Status) bool {
		var err error
		if v, err = operator.View(lb.t.Context(), api.Screen{Pool: ""}); err != nil {
			lb.t.Fatal(err)
		}
		return ok(v)
	})
	return v
}

func TestCameHomeShareMatchesClientCount(t *testing.T) {
	// Not parallel: 400 requests must fit into the view's window of ten seconds.
	const keys = 200
	a, _ := echo(t, "a")
	b, _ := echo(t, "b")
	ln, err := net.Listen("unix", shortSocketPath(t)) // a closed TCP port could be reused by another test
	if err != nil {
		t.Fatal(err)
	}
	victim := &httptest.Server{Listener: ln, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "c ", r.URL.Path) })}}
	victim.Start()
	defer victim.Close()
	lb, operator, _ := startViewed(t, fmt.Sprintf("{ nodes: [ a=%s, b=%s, 'c=unix:%s' ] }", a, b, ln.Addr()))

	var home, cold float64
	served := map[string]bool{} // by node and key
	round := func() *api.View {
		c := dial(t, lb.addr("web"))
		first := len(served) == 0
		for key := range keys {
			body, _ := c.get(fmt.Sprint("/", key))
			if served[body] {
				home++
			} else if !first {
				cold++
			}
			served[body] = true
		}
		lb.await("the view's counters match the client's", func(core.Status) bool {
			lb.view.View(api.Screen{Pool: "fn"}) // forces a collection
			n := lb.view.Counts("fn")
			return n.First == keys && n.Home == home && n.Gone == cold && n.Busy+n.Moved == 0
		})
		return awaitView(lb, operator, "the view counts all keys", func(v *api.View) bool { return v.Totals.Keys == keys })
	}
	if v := round(); v.Totals.CameHome != nil || v.Totals.Rate == 0 || v.Totals.P99 == 0 {
		t.Errorf("totals after each key's first request = %+v, want no CameHome, and a nonzero Rate and P99", v.Totals)
	}
	began := time.Now()
	had := round().Nodes[2].Warm
	victim.Close()
	shares := []*core.CameHome{round().Totals.CameHome, lb.Status().Pools[0].CameHome}
	for _, got := range shares {
		if want := home / (home + cold); got == nil || got.About || math.Abs(got.Share-want) > 0.01 || math.Abs(got.Gone-(1-want)) > 0.01 {
			t.Errorf("CameHome after %v = %+v, want an exact Share of %.4f and Gone of %.4f, within 0.01", time.Since(began), got, want, 1-want)
		}
	}
	v := awaitView(lb, operator, "the view shows node c as unhealthy", func(v *api.View) bool { return v.Nodes[2].State == api.StateUnhealthy })
	if want := fmt.Sprintf("c failed. %d keys moved to 2 other nodes; all others stayed.", had); v.Headline.Short != want ||
		v.Nodes[2].Left != had || v.Nodes[0].MovedHere+v.Nodes[1].MovedHere != had || v.Totals.Errors != 0 {
		t.Errorf("view after node c failed = %+v\nwant the headline %q, matching counts of moved keys and no errors", v, want)
	}
	before := lb.view.Counts("fn")
	round()
	if share := (lb.view.Counts("fn").Home - before.Home) / keys; share <= 0.99 {
		t.Errorf("share of the last round's requests that reached their home = %v, want more than 0.99", share)
	}
}

func TestRequestsThatFindNoNodeAreInTheView(t *testing.T) {
	t.Parallel()
	lb, operator, _ := startViewed(t, "{ nodes: [] }")
	dial(t, lb.addr("web")).get("/")
	awaitView(lb, operator, "the view shows the rejected request as an error", func(v *api.View) bool {
		return v.Totals.Rate > 0 && v.Totals.Errors == 1 && v.Headline.Level == api.LevelError
	})
}

func TestAStreamOfViewsEndsWithTheBalancer(t *testing.T) {
	t.Parallel()
	a, _ := echo(t, "a")
	lb, operator, _ := startViewed(t, "{ nodes: [ "+a+" ] }")
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if p, ok := errors.AsType[*apiclient.Problem](operator.FollowView(ctx, api.Screen{Pool: "no&ne"}, nil)); !ok || p.Problem.Code != core.CodeNoPool {
		t.Errorf("FollowView of an unknown pool = %v, want code %s", p, core.CodeNoPool)
	}
	c := dial(t, lb.addr("web"))
	ended := errors.New("the stream never showed the key")
	err := operator.FollowView(ctx, api.Screen{Pool: "fn"}, func(v *api.View) {
		if v.Nodes[0].Warm == 0 {
			c.get("/key")
		} else {
			c.Close()
			ended = lb.end()
		}
	})
	if ended != nil || !errors.Is(err, apiclient.ErrUnreachable) || strings.Contains(lb.log.String(), "requests still in progress") || strings.Contains(lb.log.String(), "aborted") {
		t.Errorf("Run() = %v and FollowView() = %v, want nil, ErrUnreachable and no aborted requests in the log", ended, err)
	}
}

// BenchmarkViewerOf1000Nodes reports the CPU that one viewer costs. An iteration takes 20 s without the viewer and 20 s with it.
// The budget is 3 % of a core.
func BenchmarkViewerOf1000Nodes(b *testing.B) {
	var nodes []string
	for i := range 1000 {
		addr, _ := echo(b, "n")
		nodes = append(nodes, fmt.Sprintf("node-%03d=%s", i, addr))
	}
	lb, _, socket := startViewed(b, "{ health: { probe: none }, nodes: [ "+strings.Join(nodes, ", ")+" ] }")
	c := dial(b, lb.addr("web"))
	for key := range 24_000 { // fills the sample
		c.get(fmt.Sprint("/", key))
	}
	cpu := func() time.Duration {
		var u syscall.Rusage
		syscall.Getrusage(syscall.RUSAGE_SELF, &u)
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	const seconds = 20
	percentOfCore := func() float64 {
		before := cpu()
		tick := time.Tick(time.Second)
		for s := range seconds {
			for i, n := range lb.snapshot.Load().Pools[0].Nodes { // the cost of real requests would hide the viewer's
				n.Live.Requests.Add(uint64(100 + s*(i+20)%500))
				n.Live.Latency.Add(int64(s*i) * 1e4)
			}
			<-tick
		}
		return 100 * (cpu() - before).Seconds() / seconds
	}
	for b.Loop() {
		alone := percentOfCore()
		viewer, err := net.Dial("unix", socket)
		if err != nil {
			b.Fatal(err)
		}
		fmt.Fprint(viewer, "GET /api/v1/view/stream HTTP/1.1\r\nHost: localhost\r\n\r\n")
		read := make(chan int64)
		go func() { n, _ := io.Copy(io.Discard, viewer); read <- n }()
		watched := percentOfCore()
		viewer.Close()
		b.ReportMetric(alone, "idle-%core")
		b.ReportMetric(watched-alone, "viewer-%core")
		b.ReportMetric(float64(<-read)/seconds, "B/s") // including the first view
	}
	b.ReportMetric(0, "ns/op")
}
