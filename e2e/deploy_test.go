package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

func TestAHundredRenderedChangesLoseNoRequest(t *testing.T) {
	for name, reloads := range map[string]uint64{"nginx": 100, "haproxy": 10} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := startFrontProxy(t, name)
			addrs := strings.NewReplacer("A", nodeWithBody(t, "A"), "B", nodeWithBody(t, "B"), "C", nodeWithBody(t, "C"))
			steps := []string{"a=A", "a=A, b=B", "a=A, b=B*3", "b=B", "b=C", "b=C, a=A", "c=B", "c=B, a=A*2", "c=B, a=A, b=C", "a=A"}
			change := func(i int) core.RenderStatus {
				nodes := steps[i%10]
				s := f.change(t, func() {
					f.configure(t, "routes: [ { match: { host: app%d.test } }, { key: path } ]\npools: { fn: { nodes: [ %s ], health: { fall: 20 } } }", i/10, addrs.Replace(nodes))
				})
				f.awaitMaster(t, int(s.Reloads))
				if len(nodes) == len("a=A") {
					f.serves(t, "any.test", nodes[2:])
				}
				return s
			}
			s := change(0)

			// Each client has one connection, so its transport always retries on a new one.
			clients := make(chan *http.Client, 16)
			var dialed atomic.Int64
			for range cap(clients) {
				transport := &http.Transport{MaxConnsPerHost: 1, DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
					dialed.Add(1)
					return new(net.Dialer).DialContext(ctx, network, address)
				}}
				defer transport.CloseIdleConnections()
				clients <- &http.Client{Transport: transport, Timeout: patience}
			}
			l := startLoad(t, 500, func(ctx context.Context, c *call) {
				client := <-clients
				defer func() { clients <- client }()
				ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GetConn: func(string) { c.connections++ }})
				r, _ := http.NewRequestWithContext(ctx, "GET", fmt.Sprintf("http://%s/%d", f.addr, c.n), nil)
				resp, err := client.Do(r)
				if err != nil && c.connections == 1 {
					resp, err = client.Do(r)
				}
				c.err = err
				if err == nil {
					_, c.err = io.Copy(io.Discard, resp.Body)
					c.status = resp.StatusCode
					resp.Body.Close()
				}
			})
			for i := 1; i <= 100; i++ {
				l.begun(t, 20)
				s = change(i)
			}
			calls := l.finish(t)
			repeated := 0
			errs := few{t: t}
			defer errs.close()
			for _, c := range calls {
				if repeated += c.connections - 1; c.err != nil || c.status != http.StatusOK || c.connections > 2 {
					errs.Errorf("request failed, want status 200 after at most one retry: %v", c)
				}
			}
			if s.Reloads != 1+reloads || s.Updates != 100-reloads || s.Failures != 0 {
				t.Errorf("render status = %+v, want %d reloads, %d updates without a reload and no failures", s, 1+reloads, 100-reloads)
			}
			if pid, err := os.ReadFile(filepath.Join(f.dir, "pid")); string(pid) != fmt.Sprintln(f.master.cmd.Process.Pid) {
				t.Errorf("pid file = %q (error %v), want the original master, %d", pid, err, f.master.cmd.Process.Pid)
			}
			t.Logf("%d requests on %d connections, %d repeated; %d reloads, %d changes without one", len(calls), dialed.Load(), repeated, s.Reloads-1, s.Updates)
		})
	}
}

func TestHAProxyDrainsANodeWithoutAReload(t *testing.T) {
	t.Parallel()
	f := startFrontProxy(t, "haproxy")
	arrived := make(chan struct{})
	answer := make(chan string, 1)
	released, release := context.WithCancel(t.Context())
	defer release()
	slow := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		close(arrived)
		<-released.Done()
		io.WriteString(w, "slow")
	}))
	t.Cleanup(slow.Close)
	f.change(t, func() { f.configure(t, "pools: { fn: {} }") })
	f.change(t, func() { f.must(t, "nodes", "add", "slow="+slow.Listener.Addr().String()) })
	go func() { answer <- askOnce(f.addr, "a.test") }()
	select {
	case <-arrived:
	case got := <-answer:
		t.Fatalf("the request returned %q before it reached the slow node", got)
	}
	f.change(t, func() { f.must(t, "nodes", "add", "b="+nodeWithBody(t, "b")) })
	f.change(t, func() { f.must(t, "nodes", "drain", "slow") })
	f.serves(t, "a.test", "b")
	s := f.change(t, func() { f.must(t, "nodes", "rm", "slow") })
	if release(); <-answer != "slow" || s.Reloads != 1 {
		t.Errorf("want the request in flight to complete, and only the initial reload of HAProxy; render status = %+v", s)
	}

	f.master.stderr.await(t, 1, "Server deleted", func(line string) bool { return strings.Contains(line, "Server deleted") })
	f.awaitMaster(t, 1)
	f.settings = strings.Replace(f.settings, "socket: sock", "socket: missing", 1)
	f.configure(t, "pools: { fn: {} }")
	f.must(t, "nodes", "drain", "--force", "b")
	f.await(t, core.RenderInForce, "level admin")
	f.serves(t, "a.test", "503")
}

func TestNginxKeepsServingAfterABadRender(t *testing.T) {
	t.Parallel()
	f := startFrontProxy(t, "nginx")
	a := nodeWithBody(t, "a")
	b := nodeWithBody(t, "b")
	f.change(t, func() { f.configure(t, onlyNode, a) })
	good := f.text(t)
	settings := f.settings
	listeners := f.listeners
	fails := func(words string) {
		t.Helper()
		f.configure(t, onlyNode, b)
		f.await(t, core.RenderFailed, words)
		f.serves(t, "a.test", "a")
		waittest.Until(t, func() string { // Roost may be retrying the change
			if f.text(t) != good {
				return "the previous rendered file has not been restored"
			}
			return ""
		})
		if shown := f.must(t, "status"); !strings.Contains(shown, words) {
			t.Errorf("roost status does not contain %q:\n%s", words, shown)
		}
	}

	f.write(t, "other.conf", "nonsense;")
	fails(`unknown directive "nonsense"`)
	if _, _, metrics := f.ask(t, "/metrics"); !strings.Contains(metrics, `roost_render_ok{program="nginx"} 0`) {
		t.Error(`/metrics lacks roost_render_ok{program="nginx"} 0 after a failed render`)
	}
	f.settings += ", template: own.tmpl"
	f.write(t, "own.tmpl", "\n{{.Pols}}")
	fails("own.tmpl:2")
	f.write(t, "other.conf", "")
	f.write(t, "own.tmpl", "upstream empty {}")
	fails("no servers are inside upstream")

	// The test and reload commands both succeed, but nginx cannot bind the port and keeps its old configuration.
	taken := listenOn(t, "127.0.0.1:0")
	defer taken.Close()
	f.settings, f.listeners = settings+", timeout: 3s", fmt.Sprintf("%s, x: { address: %q }", listeners, taken.Addr())
	fails("rolled back after the reload")

	f.settings = settings + ", template: own.tmpl"
	f.listeners = listeners
	f.write(t, "own.tmpl", `{{range .Listeners}}server { listen {{.Address}};
		{{range .Routes}}location / { proxy_pass http://{{(index .Pool.Nodes 0).Address}}; }{{end}} }{{end}}`)
	f.configure(t, onlyNode, b)
	f.await(t, core.RenderInForce, "")
	f.serves(t, "a.test", "b")
	if printed := f.must(t, "render", "template", "nginx"); printed != f.text(t) {
		t.Errorf("roost render printed\n%s\nwant the content of the rendered file:\n%s", printed, f.text(t))
	}
}

func TestRoostRestartAndUpgradeDoNotReloadNginx(t *testing.T) {
	t.Parallel()
	f := startFrontProxy(t, "nginx")
	a := nodeWithBody(t, "a")
	b := nodeWithBody(t, "b")
	settings := f.settings
	f.settings += ", listeners: []" // at first, Roost itself listens on the port
	f.change(t, func() { f.configure(t, onlyNode, a) })
	f.serves(t, "a.test", "a")
	f.settings = settings
	f.change(t, func() { f.configure(t, onlyNode, a) })
	if code := f.term(t); code != 0 {
		t.Errorf("exit code after SIGTERM = %d, want 0", code)
	}
	f.serves(t, "a.test", "a")

	f.child = nil
	f.configure(t, onlyNode, a)
	restarted := f.await(t, core.RenderInForce, "")
	f.upgrade(t)
	http.DefaultClient.CloseIdleConnections()
	if upgraded := f.await(t, core.RenderInForce, ""); restarted.Reloads+upgraded.Reloads != 0 {
		t.Errorf("Roost reloaded nginx %d times after its restart and %d times after its upgrade, want no reloads", restarted.Reloads, upgraded.Reloads)
	}
	f.change(t, func() { f.configure(t, onlyNode, b) })
	f.serves(t, "a.test", "b")
}

// A second Roost stands in for a third-party proxy, which is controlled only through the configured commands.
func TestRenderRunsCustomTestAndReloadCommands(t *testing.T) {
	t.Parallel()
	f := &frontProxy{name: "third", dir: shortDir(t), addr: porttest.Free(t), balancer: &balancer{state: shortDir(t), admin: porttest.Free(t)}}
	f.listeners = fmt.Sprintf("web: { address: %q }", f.addr)
	head := fmt.Sprintf("admin: { listen: %q }\nlisteners: { %s }\n", porttest.Free(t), f.listeners)
	f.write(t, "live.yaml", head+"pools: { fn: {} }")
	third := launch(t, 1, "", "-c", filepath.Join(f.dir, "live.yaml"))
	f.write(t, "third.tmpl", head+"pools: { {{range .Pools}}{{.Name}}: { nodes: [ {{range .Nodes}}'{{.Address}}', {{end}}] }{{end}} }")
	f.write(t, "test.sh", `if rm die; then kill -9 $PPID; exit 1; fi; exec "$1" check "$ROOST_FILE"`)
	f.write(t, "reload.sh", `cp "$ROOST_FILE" next && mv next live.yaml && exec "$1" reload --socket "$2"`)
	f.settings = fmt.Sprintf("template: third.tmpl, test: sh test.sh %[1]s, reload: sh reload.sh %[1]s %[2]s, check: %[1]s status -q --socket %[2]s",
		roostBinary(t), filepath.Join(third.state, "roost.sock"))
	f.configure(t, onlyNode, nodeWithBody(t, "a"))
	f.await(t, core.RenderInForce, "")
	f.serves(t, "a.test", "a")

	good := f.text(t)
	f.write(t, "die", "")
	f.write(t, "third.tmpl", "nonsense: 1")
	if f.wait(t, patience); f.text(t) == good {
		t.Fatal("the rendered file is unchanged, want Roost to be killed in the middle of a change")
	}
	f.child = nil
	f.configure(t, onlyNode, nodeWithBody(t, "b"))
	f.await(t, core.RenderFailed, `unknown setting "nonsense"`)
	if f.term(t); f.text(t) != good {
		t.Errorf("rendered file after the restart:\n%s\nwant the last good one:\n%s", f.text(t), good)
	}
	f.serves(t, "a.test", "a")
}

func TestNginxRoutesLongHostNames(t *testing.T) {
	t.Parallel()
	f := startFrontProxy(t, "nginx")
	long := strings.Repeat("x", 60) + ".test"
	f.change(t, func() {
		f.configure(t, `routes: [ { match: { host: a.%[1]s }, pool: a }, { match: { host: "*.%[1]s" }, pool: b }, { match: { host: "*.test" }, pool: c } ]
pools: { a: { nodes: [ %[2]q ] }, b: { nodes: [ %[3]q ] }, c: { nodes: [ %[4]q ] } }`, long, nodeWithBody(t, "a"), nodeWithBody(t, "b"), nodeWithBody(t, "c"))
	})
	for host, want := range map[string]string{"A." + long: "a", "b." + long: "b", long: "c", "a.test": "c", "test": "404"} {
		f.serves(t, host, want)
	}
}

func TestRoostNginxAndHAProxyRedirectAlike(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"roost", "nginx", "haproxy"} {
		t.Run(name, func(t *testing.T) {
			plain := porttest.Free(t)
			trusting := porttest.Free(t)
			wary := porttest.Free(t)
			node := nodeWithBody(t, "served")
			cert := newCA(t).issue(t, 1, "a.test")
			if err := os.Symlink(cert.key, cert.cert+".key"); err != nil {
				t.Fatal(err)
			}
			listeners := fmt.Sprintf(`a: { address: %q, tls: { certificates: [ { cert: %q, key: %q } ] } }, plain: { address: %q, redirect: "https:8443" },
  trusting: { address: %q, redirect: https, trusted_proxies: 127.0.0.0/8 }, wary: { address: %q, redirect: https, trusted_proxies: 10.0.0.0/8 }`, porttest.Free(t), cert.cert, cert.key, plain, trusting, wary)
			if name == "roost" {
				b := serveConfig(t, 4, fmt.Sprintf("admin: { listen: ADMIN }\nlisteners: { %s }\n"+onlyNode, listeners, node))
				b.status(t)
				if said := b.must(t, "explain", "--on", "plain", "/"); !strings.Contains(said, "308 https_required") {
					t.Errorf("roost explain printed %q, want \"308 https_required\"", said)
				}
			} else {
				f := startFrontProxy(t, name)
				f.listeners = listeners
				f.change(t, func() { f.configure(t, onlyNode, node) })
			}
			const redirected = "308 https://a.test/a%20b?c=d"
			for _, c := range []struct{ addr, host, field, want string }{
				{plain, "[::1]:80", "X-Forwarded-Proto: https", "308 https://[::1]:8443/a%20b?c=d"},
				{wary, "a.test", "X-Forwarded-Proto: https", redirected},
				{trusting, "a.test:80", "Accept: */*", redirected},
				{trusting, "a.test", "X-Forwarded-Proto: http, https", redirected},
				{trusting, "a.test", "Forwarded: for=a;proto=http, proto=https", redirected},
				{trusting, "a.test", "X-Forwarded-Proto: HTTPS, http", "served"},
				{trusting, "a.test", `Forwarded: for=a;proto="https"`, redirected},
			} {
				if got := askOnce(c.addr, c.host, c.field, "X-Forwarded-For: 10.0.0.1"); got != c.want {
					t.Errorf("GET from %s with Host %s and %q = %q, want %q", c.addr, c.host, c.field, got, c.want)
				}
			}
		})
	}
}
