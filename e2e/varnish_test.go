package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// startVarnishExample starts the caches of examples/varnish.yaml, and returns that file with their addresses.
func startVarnishExample(t *testing.T, origin string) (config string, caches []*child, addrs []string) {
	vcl := files(t.TempDir()).write(t, "default.vcl", fmt.Appendf(nil, purgingVCL, origin))
	config = strings.Replace(readText(t, "../examples/varnish.yaml"), `":8080"`, `"127.0.0.1:0"`, 1)
	for i := range 3 {
		addr := porttest.Free(t)
		caches = append(caches, startVarnish(t, addr, vcl))
		addrs = append(addrs, addr)
		config = strings.Replace(config, fmt.Sprintf("10.0.0.%d:6081", 11+i), addr, 1)
	}
	if strings.Contains(config, ":6081\"") {
		t.Fatalf("the example has a cache that this test did not start:\n%s", config)
	}
	for i, c := range caches {
		c.listens(t, addrs[i])
	}
	return config, caches, addrs
}

func TestVarnishExampleFetchesANewPageOnceForACrowd(t *testing.T) {
	t.Parallel()
	const crowd = 100
	var fetches atomic.Int64
	held, release := context.WithCancel(t.Context())
	config, _, _ := startVarnishExample(t, newNode(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fetches.Add(1)
		<-held.Done()
		w.Header().Set("Cache-Control", "max-age=3600")
	})))
	b := serveConfig(t, 1, config+`admin: { listen: "ADMIN" }`)
	client := newClient(t, false)
	var running sync.WaitGroup
	defer running.Wait()
	defer release()
	for range crowd {
		running.Go(func() {
			if resp, body, err := do(client, http.MethodGet, b.url("/news"), nil); err != nil || resp.StatusCode != http.StatusOK {
				t.Errorf("GET /news = %q, %v; want 200", body, err)
			}
		})
	}
	waittest.Until(t, func() string {
		if got := b.must(t, "status"); !strings.Contains(got, fmt.Sprint(crowd, " requests in flight")) {
			return "the crowd has not arrived:\n" + got
		}
		return ""
	})
	release()
	running.Wait()
	if n := fetches.Load(); n != 1 {
		t.Errorf("the origin got %d requests, want 1", n)
	}
}

func TestVarnishExamplePurgesAllCaches(t *testing.T) {
	t.Parallel()
	var version atomic.Int64
	origin := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Cache-Control", "max-age=3600")
		fmt.Fprint(w, version.Load())
	}))
	config, caches, addrs := startVarnishExample(t, origin)

	// All requests name one host, which is part of Varnish's cache key.
	client := newClient(t, false)
	send := func(method, addr string) (*http.Response, string) {
		t.Helper()
		client := *client
		client.Transport = withHost{client.Transport, "shop.example"}
		resp, body, err := do(&client, method, "http://"+addr+"/news", nil)
		if err != nil {
			t.Fatal(err)
		}
		return resp, body
	}
	wantCached := func(when string, want int64) {
		t.Helper()
		for _, addr := range addrs {
			if _, got := send(http.MethodGet, addr); got != fmt.Sprint(want) {
				t.Errorf("%s: the cache at %s has version %q, want %d", when, addr, got, want)
			}
		}
	}
	wantCached("at first", 0) // as for a hot page
	b := serveConfig(t, 1, config+`admin: { listen: "ADMIN" }`)
	for _, method := range []string{"PURGE", "BAN"} {
		next := version.Add(1)
		wantCached("before "+method, next-1)
		if resp, body := send(method, b.addr); resp.StatusCode != http.StatusOK || resp.Header.Get("Roost-Nodes") != "3" {
			t.Errorf("%s = %s %v, want 200 with Roost-Nodes: 3\n%s", method, resp.Status, resp.Header, body)
		}
		wantCached("after "+method, next)
	}

	syscall.Kill(-caches[0].cmd.Process.Pid, syscall.SIGSTOP)
	next := version.Add(1)
	impatient, err := net.Dial("tcp", b.addr)
	if err != nil {
		t.Fatal(err)
	}
	io.WriteString(impatient, "PURGE /news HTTP/1.1\r\nHost: shop.example\r\n\r\n")
	impatient.Close()
	awaitCached := func(addr string) {
		t.Helper()
		waittest.Within(t, promptly, func() string {
			if _, got := send(http.MethodGet, addr); got != fmt.Sprint(next) {
				return fmt.Sprintf("after a PURGE whose client left while a cache hung: the cache at %s has version %q, want %d", addr, got, next)
			}
			return ""
		})
	}
	awaitCached(addrs[1])
	awaitCached(addrs[2])
	syscall.Kill(-caches[0].cmd.Process.Pid, syscall.SIGCONT)
	awaitCached(addrs[0])

	caches[1].kill()
	addrs = []string{addrs[0], addrs[2]}
	next = version.Add(1)
	if resp, body := send("PURGE", b.addr); resp.StatusCode != http.StatusBadGateway || resp.Header.Get("Roost-Failed") != "1" {
		t.Errorf("PURGE with one cache down = %s %v, want 502 with Roost-Failed: 1\n%s", resp.Status, resp.Header, body)
	}
	wantCached("after PURGE with one cache down", next)
}

// withHost sets the Host of all requests.
type withHost struct {
	http.RoundTripper
	host string
}

func (w withHost) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Host = w.host
	return w.RoundTripper.RoundTrip(r)
}
