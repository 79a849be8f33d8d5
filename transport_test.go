package roost_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"roost"
)

// pool is three servers behind a Transport.
type pool struct {
	router  *roost.Router
	client  *http.Client
	nodes   []roost.Endpoint
	servers map[string]*httptest.Server
}

// newPool starts the servers. Each names itself in the response header Node.
func newPool(t *testing.T, handle func(node string, w http.ResponseWriter, r *http.Request)) *pool {
	p := &pool{servers: map[string]*httptest.Server{}}
	for _, name := range []string{"a", "b", "c"} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Node", name)
			handle(name, w, r)
		}))
		t.Cleanup(server.Close)
		p.servers[name] = server
		p.nodes = append(p.nodes, roost.Endpoint{Name: name, Addr: server.Listener.Addr().String()})
	}
	p.router = newRouter(t, p.nodes, nil)
	p.client = &http.Client{Transport: &roost.Transport{Router: p.router}}
	t.Cleanup(p.client.CloseIdleConnections)
	return p
}

func echo(_ string, w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	fmt.Fprintf(w, "%s %s%s %s", r.Method, r.Host, r.URL, body)
}

// spread sets Transport.Spread. Call it before the first request.
func (p *pool) spread() { p.client.Transport.(*roost.Transport).Spread = true }

// home returns the name of a path's ith home.
func (p *pool) home(path string, i int) string { return p.router.Homes(path)[i].Name }

// do sends a request, and returns the node and the body of its response.
func (p *pool) do(method, path string, body io.Reader) (node, text string, err error) {
	req, err := http.NewRequest(method, "http://app.test"+path, body)
	if err != nil {
		return "", "", err
	}
	resp, err := p.client.Do(req)
	if err != nil {
		return "", "", err
	}
	defer resp.Body.Close()
	all, err := io.ReadAll(resp.Body)
	return resp.Header.Get("Node"), string(all), err
}

// stream is a request body that can be read only once.
type stream struct {
	io.Reader
	closes chan struct{}
}

func newStream(text string) stream { return stream{strings.NewReader(text), make(chan struct{})} }

// Close panics if it is called twice.
func (s stream) Close() error {
	close(s.closes)
	return nil
}

func TestRequestsGoToTheFirstHomeOfTheirKey(t *testing.T) {
	p := newPool(t, echo)
	for i := range 100 {
		path := fmt.Sprint("/fn/", i%20)
		node, text, err := p.do("PUT", path+"?q", strings.NewReader("x"))
		if node != p.home(path, 0) || text != "PUT app.test"+path+"?q x" || err != nil {
			t.Fatalf("PUT %s = %q from node %s, error %v; want the echoed request from node %s", path, text, node, err, p.home(path, 0))
		}
	}
}

func TestBusyKeyStaysAtItsFirstHome(t *testing.T) {
	p := newPool(t, echo)
	byTenant := &http.Client{Transport: &roost.Transport{Router: p.router, Key: func(*http.Request) string { return "acme" }}}
	defer byTenant.CloseIdleConnections()
	expect := func(client *http.Client, want string) {
		t.Helper()
		load := map[string]int{}
		for range 60 {
			resp, err := client.Get("http://app.test/hot")
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			load[resp.Header.Get("Node")]++
		}
		if load[want] != 60 {
			t.Errorf("open responses by node = %v, want all 60 at %s", load, want)
		}
	}
	expect(p.client, p.home("/hot", 0))
	expect(byTenant, p.home("acme", 0))
	p.servers[p.home("acme", 0)].Close()
	expect(byTenant, p.home("acme", 1))
}

func TestOpenResponsesBoundTheLoadOfANode(t *testing.T) {
	p := newPool(t, echo)
	p.spread()
	for key, spread := range map[string]bool{"/hot": true, "": false} {
		client := &http.Client{Transport: &roost.Transport{Router: p.router, Key: func(*http.Request) string { return key }, Spread: spread}}
		defer client.CloseIdleConnections()
		var open []*http.Response
		load := map[string]int{}
		for range 60 {
			resp, err := client.Get("http://app.test/")
			if err != nil {
				t.Fatal(err)
			}
			open = append(open, resp)
			load[resp.Header.Get("Node")]++
		}
		if max(load["a"], load["b"], load["c"]) > 30 {
			t.Errorf("key %q: open responses by node = %v, want at most 30 each", key, load)
		}
		for i, resp := range open {
			if i%2 == 0 {
				io.Copy(io.Discard, resp.Body)
			} else {
				resp.Body.Close()
			}
		}
		if node, _, err := p.do("GET", "/hot", nil); node != p.home("/hot", 0) {
			t.Errorf("GET after the load went to node %s, error %v; want its first home, %s", node, err, p.home("/hot", 0))
		}
	}
}

func TestUnreadBodyGoesToTheNextHomeOfADeadNode(t *testing.T) {
	p := newPool(t, echo)
	p.servers[p.home("/k", 0)].Close()
	body := newStream("payload")
	node, text, err := p.do("POST", "/k", body)
	if node != p.home("/k", 1) || text != "POST app.test/k payload" {
		t.Errorf("POST = %q from node %s, error %v; want the echoed payload from node %s", text, node, err, p.home("/k", 1))
	}
	<-body.closes
}

func TestOnlyIdempotentRequestsAreSentTwice(t *testing.T) {
	failures := map[string]http.HandlerFunc{
		"broken connection": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"503": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "1")
			w.WriteHeader(http.StatusServiceUnavailable)
		},
	}
	for name, fail := range failures {
		for _, c := range []struct {
			method string
			body   io.Reader
			tries  int32
		}{{"GET", nil, 2}, {"PUT", strings.NewReader("x"), 2}, {"PUT", newStream("x"), 1}, {"POST", strings.NewReader("x"), 1}} {
			var tries atomic.Int32
			p := newPool(t, func(node string, w http.ResponseWriter, r *http.Request) {
				if tries.Add(1) == 1 {
					io.Copy(io.Discard, r.Body)
					fail(w, r)
					return
				}
				echo(node, w, r)
			})
			p.spread()
			node, text, err := p.do(c.method, "/k", c.body)
			if tries.Load() != c.tries || (c.tries == 2 && (node != p.home("/k", 1) || strings.HasSuffix(text, " x") != (c.body != nil))) {
				t.Errorf("%s, %s with %T: %d tries, response %q from node %s, error %v; want %d tries, and any retry with its body at the second home", name, c.method, c.body, tries.Load(), text, node, err, c.tries)
			}
		}
	}
}

func TestKeyStaysAtAHomeThatResponds503(t *testing.T) {
	p := newPool(t, func(_ string, w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "1")
		http.Error(w, "busy", http.StatusServiceUnavailable)
	})
	for range 20 {
		if node, text, err := p.do("GET", "/k", nil); node != p.home("/k", 0) || text != "busy\n" {
			t.Fatalf("GET = %q from node %s, error %v; want \"busy\" from the first home, %s", text, node, err, p.home("/k", 0))
		}
	}
}

func TestKeyStaysAtAHomeThatBreaksAConnection(t *testing.T) {
	for method, wantTries := range map[string]int32{"PUT": 2, "POST": 1} {
		var tries atomic.Int32
		p := newPool(t, func(node string, w http.ResponseWriter, r *http.Request) {
			if tries.Add(1) == 1 {
				io.Copy(io.Discard, r.Body)
				panic(http.ErrAbortHandler)
			}
			echo(node, w, r)
		})
		node, text, err := p.do(method, "/k", strings.NewReader("x"))
		if tries.Load() != wantTries {
			t.Errorf("%s was sent %d times, want %d", method, tries.Load(), wantTries)
		}
		if wantTries == 2 && (node != p.home("/k", 0) || text != "PUT app.test/k x") {
			t.Errorf("PUT = %q from node %s, error %v; want the echoed request from the first home, %s", text, node, err, p.home("/k", 0))
		}
	}
}

func TestLast503IsReturnedIfAllNodesAreBusy(t *testing.T) {
	p := newPool(t, func(_ string, w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "1")
		http.Error(w, "busy", http.StatusServiceUnavailable)
	})
	p.spread()
	if node, text, err := p.do("GET", "/k", nil); node != p.home("/k", 2) || text != "busy\n" {
		t.Errorf("GET = %q from node %s, error %v; want \"busy\" from the last home, %s", text, node, err, p.home("/k", 2))
	}
}

func TestErrorsNameTheCauseAndCloseTheBody(t *testing.T) {
	p := newPool(t, echo)
	for _, server := range p.servers {
		server.Close()
	}
	for range 2 { // the second time, all nodes are ejected
		body := newStream("x")
		_, _, err := p.do("POST", "/k", body)
		if _, ok := errors.AsType[*net.OpError](err); !ok || !strings.Contains(err.Error(), "roost: node "+p.home("/k", 2)+": dial") {
			t.Errorf("POST with dead nodes = %v, want a dial error that names node %s", err, p.home("/k", 2))
		}
		<-body.closes
	}
	if err := p.router.SetNodes(nil); err != nil {
		t.Fatal(err)
	}
	body := newStream("x")
	if _, _, err := p.do("POST", "/k", body); !errors.Is(err, roost.ErrNoNodes) {
		t.Errorf("POST without nodes = %v, want ErrNoNodes", err)
	}
	<-body.closes
}

func TestRedirectToAnotherHostLeavesTheNodes(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "other") }))
	defer other.Close()
	p := newPool(t, func(node string, w http.ResponseWriter, r *http.Request) {
		if to := r.URL.Query().Get("to"); to != "" {
			http.Redirect(w, r, to, http.StatusFound)
			return
		}
		echo(node, w, r)
	})
	for to, want := range map[string]string{"/next": "GET app.test/next ", "http://app.test/next": "GET app.test/next ", other.URL: "other"} {
		if _, text, err := p.do("GET", "/?to="+to, nil); text != want {
			t.Errorf("GET with a redirect to %s = %q, %v; want %q", to, text, err, want)
		}
	}
}

func TestUpgradedConnectionIsWritable(t *testing.T) {
	p := newPool(t, func(_ string, w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Connection", "Upgrade")
		w.Header().Set("Upgrade", "echo")
		w.WriteHeader(http.StatusSwitchingProtocols)
	})
	req := &http.Request{URL: &url.URL{Scheme: "http", Host: "app.test"}, Header: http.Header{"Connection": {"Upgrade"}, "Upgrade": {"echo"}}}
	resp, err := p.client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if _, ok := resp.Body.(io.Writer); !ok || req.URL.Host != "app.test" {
		t.Errorf("after the upgrade, the body is a %T and the request's host is %s; want an io.Writer and app.test", resp.Body, req.URL.Host)
	}
}

func TestNodesCanBeReplacedUnderLoad(t *testing.T) {
	p := newPool(t, echo)
	var clients sync.WaitGroup
	for c := range 4 {
		clients.Go(func() {
			for i := range 50 {
				if _, _, err := p.do("POST", fmt.Sprint("/", c, i), newStream("x")); err != nil {
					t.Error(err)
				}
				if err := p.router.SetNodes(p.nodes[(c+i)%3:]); err != nil {
					t.Error(err)
				}
			}
		})
	}
	clients.Wait()
}

// network is a Transport.Base for tests with a fake clock. Connections to the address in its field down time out.
type network struct {
	down    string
	timeout time.Duration
	tried   []string
}

func (n *network) RoundTrip(r *http.Request) (*http.Response, error) {
	n.tried = append(n.tried, r.URL.Host)
	if r.URL.Host != n.down {
		return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody, Request: r}, nil
	}
	httptrace.ContextClientTrace(r.Context()).GetConn(r.URL.Host)
	ctx, cancel := context.WithTimeout(r.Context(), n.timeout)
	defer cancel()
	<-ctx.Done()
	return nil, os.ErrDeadlineExceeded
}

func TestDeadNodeIsRetriedWithBackoffAndGetsItsKeysBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		router := newRouter(t, endpoints(3), nil)
		home := router.Homes("/")[0].Addr
		base := &network{down: home}
		client := &http.Client{Transport: &roost.Transport{Router: router, Base: base}}
		began := time.Now()
		var tries []int
		for ; time.Since(began) < 100*time.Second; time.Sleep(50 * time.Millisecond) {
			base.tried = nil
			if _, err := client.Get("http://app.test"); err != nil {
				t.Fatal(err)
			}
			if base.tried[0] == home {
				tries = append(tries, int(time.Since(began).Seconds()))
				if err := router.SetNodes(endpoints(3)); err != nil { // must not reset the backoff
					t.Fatal(err)
				}
			}
		}
		if want := []int{0, 1, 3, 7, 15, 31, 63, 95}; !slices.Equal(tries, want) {
			t.Errorf("the dead node was tried after %v seconds, want %v", tries, want)
		}
		base.down = ""
		time.Sleep(32 * time.Second)
		if resp, err := client.Get("http://app.test"); err != nil || resp.Request.URL.Host != home {
			t.Errorf("after the recovery, requests went to %v, error %v; want the last at %s", base.tried, err, home)
		}
	})
}

func TestTimeoutOfTheCallerEjectsOnlyANodeThatIsSlowToConnect(t *testing.T) {
	for timeout, ejected := range map[time.Duration]bool{time.Millisecond: false, time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			router := newRouter(t, endpoints(3), nil)
			base := &network{down: router.Homes("/")[0].Addr, timeout: time.Minute}
			client := &http.Client{Transport: &roost.Transport{Router: router, Base: base}, Timeout: timeout}
			if _, err := client.Get("http://app.test"); !os.IsTimeout(err) || len(base.tried) != 1 {
				t.Errorf("timeout %v: GET tried %v and returned %v, want one try and a timeout", timeout, base.tried, err)
			}
			resp, err := client.Get("http://app.test")
			if err == nil {
				resp.Body.Close()
			}
			if (err == nil) != ejected {
				t.Errorf("timeout %v: the next GET returned %v, want success (the node was ejected): %t", timeout, err, ejected)
			}
		})
	}
}
