package serve

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"roost/internal/core"
)

// pooledShop is the configuration of a site whose pool has the service "shop". Its argument adds to the listener.
const pooledShop = `listeners: { web: { address: "127.0.0.1:0", %s } }
routes: [ { match: { host: shop.example.com }, pool: shop } ]
pools: { shop: { service: shop } }
`

// visitShop sends a browser's request from 127.0.0.7.
func (lb *testBalancer) visitShop(method, path string) (*http.Response, string) {
	lb.t.Helper()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 7)}}
	client := http.Client{Timeout: patience, Transport: &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}}
	req, _ := http.NewRequest(method, "http://"+lb.addr("web")+path, nil)
	req.Host = "shop.example.com"
	req.Header.Set("Accept", "text/html")
	resp, err := client.Do(req)
	if err != nil {
		lb.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	return resp, string(body)
}

func TestBrokenServiceBehindAPoolGetsTheErrorPage(t *testing.T) {
	t.Parallel()
	for _, first := range []string{"GET", "POST"} {
		t.Run(first, func(t *testing.T) {
			t.Parallel()
			page := filepath.Join(t.TempDir(), "sorry.html")
			fixed := filepath.Join(t.TempDir(), "fixed")
			if err := os.WriteFile(page, []byte("<p>Back soon: {code}</p>"), 0o644); err != nil {
				t.Fatal(err)
			}
			lb := start(t, fmt.Sprintf(pooledShop, "error_page: "+page)+pages(t, "python3", "-c",
				"import runpy, sys; open(sys.argv.pop()); runpy.run_module('http.server', run_name='__main__')", "3000", fixed), testOptions{})
			for _, when := range []string{"during the start", "after it"} {
				resp, body := lb.visitShop(first, "/x")
				if resp.StatusCode != 503 || resp.Header.Get("Retry-After") == "" || body != "<p>Back soon: service_unavailable</p>" {
					t.Errorf("request %s = %s %v %q, want 503 with Retry-After and the error page", when, resp.Status, resp.Header, body)
				}
			}
			lb.await("the node is unhealthy because of the program's error", func(s core.Status) bool {
				n := s.Pools[0].Nodes[0]
				return n.Health == "unhealthy" && strings.Contains(n.Reason, "FileNotFoundError")
			})
			if err := os.WriteFile(fixed, nil, 0o644); err != nil {
				t.Fatal(err)
			}
			lb.await("the node is back in service", func(s core.Status) bool { return s.Pools[0].Nodes[0].Reason == "" })
			if resp, body := lb.visitShop("GET", "/x"); body != "page" {
				t.Errorf("request after the fix = %s %q, want the page", resp.Status, body)
			}
		})
	}
}

func TestReadinessCheckSendsTheRoutesHostAndTheClientIsNamed(t *testing.T) {
	t.Parallel()
	for _, admitted := range []string{"shop.example.com", "localhost"} {
		t.Run(admitted, func(t *testing.T) {
			t.Parallel()
			script := "require('http').createServer((q, a) => { if (q.url == '/up' && q.headers.host != '" + admitted + "') a.statusCode = 400; a.end('page') }).listen(3000)"
			service := strings.Replace(pages(t, "node", "-e", script), "port: 3000", "port: 3000, ready: { http: /up }", 1)
			lb := start(t, fmt.Sprintf(pooledShop, "")+service, testOptions{})
			if resp, body := lb.visitShop("GET", "/"); body != "page" {
				t.Fatalf("GET / = %s %q, want the page", resp.Status, body)
			}
			lb.await("the service was woken by 127.0.0.7", func(s core.Status) bool { return s.Services[0].WokenBy == "127.0.0.7" })
		})
	}
}

func TestRepeatedCrashesAreReported(t *testing.T) {
	t.Parallel()
	script := "require('http').createServer((q, a) => q.method == 'POST' ? process.exit(3) : a.end('page')).listen(3000)"
	lb := start(t, fmt.Sprintf(pooledShop, "")+pages(t, "node", "-e", script), testOptions{})
	for n := 1; n <= 2; n++ {
		lb.visitShop("POST", "/")
		lb.await("the program stays stopped after its crash", func(s core.Status) bool {
			shop := s.Services[0]
			return shop.State == "stopped" && shop.Starts == n && shop.Crashes == n
		})
	}
	if resp, body := lb.visitShop("GET", "/"); body != "page" {
		t.Fatalf("GET / after the crashes = %s %q, want the page", resp.Status, body)
	}
	lb.await("the running service still reports its crashes", func(s core.Status) bool {
		return s.Services[0].State == "running" && strings.Contains(s.Services[0].Problem, "crashed 2 times recently; the last time, it exited with status 3")
	})
}
