package e2e

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"roost/internal/testkit/porttest"
)

// A cacheFront starts a balancer for some caches. It returns its address, and a function that changes the list of caches.
type cacheFront func(t testing.TB, caches []string) (addr string, setCaches func([]string))

// BenchmarkVarnishRollout replaces four Varnish servers one by one, adding first, and counts the fetches from the origin.
func BenchmarkVarnishRollout(b *testing.B) {
	benchmark(b, func(t testing.TB) {
		addrs := freePorts(t, 8)
		roost := varnishRollout(t, addrs, roostForCaches)
		nginx := varnishRollout(t, addrs, nginxForCaches)
		b.ReportMetric(roost, "roost-fetches/page")
		b.ReportMetric(nginx, "nginx-fetches/page")
		measure(t, "roost/nginx", roost/nginx, 0.75)
	})
}

// varnishRollout replaces the first four caches with the other four, and returns the origin fetches per page that this caused.
func varnishRollout(t testing.TB, addrs []string, front cacheFront) float64 {
	const pages = 400 // each is requested once a second
	var fetches atomic.Int64
	origin := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/pages/") {
			fetches.Add(1)
		}
		w.Header().Set("Cache-Control", "max-age=3600")
		fmt.Fprint(w, r.RequestURI)
	}))
	vcl := files(t.TempDir()).write(t, "default.vcl", fmt.Appendf(nil, purgingVCL, origin))
	client := newClient(t, false)
	client.Transport.(*http.Transport).DisableKeepAlives = true // nginx closes idle connections at a reload
	var caches []*child
	for _, addr := range addrs {
		cache := startVarnish(t, addr, vcl)
		defer cache.kill()
		cache.listens(t, addr)
		get(t, client, "http://"+addr)
		caches = append(caches, cache)
	}
	addr, setCaches := front(t, addrs[:4])
	url := func(n int) string { return fmt.Sprintf("http://%s/pages/%d", addr, n%pages) }
	for n := range pages {
		get(t, client, url(n))
	}
	fetches.Store(0)
	l := startLoad(t, pages, func(ctx context.Context, c *call) { exchange(ctx, client, url(c.n), nil, c) })
	for i := range 4 {
		setCaches(addrs[i : i+5])
		l.begun(t, pages)
		setCaches(addrs[i+1 : i+5])
		l.begun(t, 2*pages)
		caches[i].kill()
	}
	l.begun(t, 13*pages) // until any wait for a vacancy and any slow start have ended
	calls := l.finish(t)
	wantNoFailure(t, calls)
	reasons := map[string]int{}
	for _, c := range calls {
		reasons[c.why]++
	}
	t.Logf("%d origin fetches; requests by routing reason: %v", fetches.Load(), reasons)
	return float64(fetches.Load()) / pages
}

func roostForCaches(t testing.TB, caches []string) (string, func([]string)) {
	m := newMember(t, "lb", strings.Join(caches, ","), freePorts(t, 3))
	m.gossip = ""
	boot(t, m)
	return m.web, func(caches []string) {
		m.nodes = strings.Join(caches, ",")
		m.write(t)
		m.signal(t, syscall.SIGHUP)
	}
}

// hashingNginxConf takes a directory, the servers, and the address to listen on.
const hashingNginxConf = `
daemon off;
pid %[1]s/nginx.pid;
events { worker_connections 4096; }
http {
	access_log off;
	client_body_temp_path %[1]s; proxy_temp_path %[1]s; fastcgi_temp_path %[1]s; uwsgi_temp_path %[1]s; scgi_temp_path %[1]s;
	upstream caches { hash $uri consistent; server %[2]s; }
	server { listen %[3]s; location / { proxy_pass http://caches; } }
}
`

func nginxForCaches(t testing.TB, caches []string) (string, func([]string)) {
	addr := porttest.Free(t)
	dir := t.TempDir()
	conf := filepath.Join(dir, "nginx.conf")
	write := func(caches []string) {
		replaceFile(t, conf, fmt.Sprintf(hashingNginxConf, dir, strings.Join(caches, "; server "), addr))
	}
	write(caches)
	master := start(t, exec.Command(program(t, "nginx"), "-e", "stderr", "-g", "error_log stderr;", "-p", dir, "-c", conf))
	master.listens(t, addr)
	return addr, func(caches []string) {
		write(caches)
		master.signal(t, syscall.SIGHUP)
	}
}
