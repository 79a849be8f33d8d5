package e2e

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

const waitsForSessions = "the sessions in HAProxy"

// startDrainSite starts a program in front of the nodes a and b, which have a slow health check. Without keepAlive, they close
// each connection. The program's socket is then configured, and otherwise not.
func startDrainSite(t *testing.T, name, pool string, keepAlive bool) *frontProxy {
	f := startFrontProxy(t, name)
	if keepAlive {
		f.settings = strings.TrimPrefix(f.settings, "socket: sock, ")
	}
	var nodes []string
	for _, id := range []string{"a", "b"} {
		n := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/health" {
				time.Sleep(700 * time.Millisecond) // so that samples find checks
			}
			if !keepAlive {
				w.Header().Set("Connection", "close")
			}
			io.WriteString(w, id)
		}))
		nodes = append(nodes, id+"="+n)
	}
	f.configure(t, `
routes: [ { key: "header:X-User" } ]
pools: { app: { %s, health: { probe: /health, interval: 2s, timeout: 2s }, nodes: [ %q, %q ] } }`, pool, nodes[0], nodes[1])
	f.await(t, core.RenderInForce, "")
	return f
}

func TestDrainWaitsUntilHAProxysSessionsAreUnused(t *testing.T) {
	t.Parallel()
	const remember = 3 * time.Second
	for name, keepAlive := range map[string]bool{"by connections": true, "by the socket": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := startDrainSite(t, "haproxy", fmt.Sprint("keeps: sessions, remember: ", remember), keepAlive)
			site := sessionSite{t, f.addr}
			var user, node string
			for i := 0; node != "a"; i++ {
				user = fmt.Sprint("X-User: ", i)
				node, _ = site.send("GET", "/", user)
			}
			if keepAlive { // the drain reloads HAProxy, which must be ready to hand its table over
				waittest.For(t, "HAProxy to stop waiting for a predecessor", func() bool { return hasResynced(f.dir + "/sock") })
			}
			f.must(t, "nodes", "drain", "a")
			f.awaitFileFor(t, "a")
			if keepAlive {
				waittest.For(t, "HAProxy to have its table", func() bool { return hasResynced(f.dir + "/sock") })
			}
			var lastUse time.Time
			for began := time.Now(); time.Since(began) < 2*remember; {
				lastUse = time.Now()
				if node, _ := site.send("GET", "/", user, "Connection: close"); node != "a" {
					t.Fatalf("the session has moved to node %s, want it on a", node)
				}
				_, stderr, code := f.roost(t, "nodes", "drain", "a", "--wait", "--timeout", "300ms")
				if code == 0 && time.Since(lastUse) < remember/3 {
					t.Fatalf("drain --wait has returned while a session is in use\n%s", stderr)
				}
			}
			f.must(t, "nodes", "drain", "a", "--wait", "--timeout", patience.String())
			if idle := time.Since(lastUse); idle < remember-time.Second { // HAProxy counts whole seconds
				t.Errorf("drain --wait returned %v after the last request, want %v", idle, remember)
			}
		})
	}
}

func TestDrainBehindHAProxyOutlastsReloadAndUpgradeAndEndsAtItsDeadline(t *testing.T) {
	t.Parallel()
	f := startDrainSite(t, "haproxy", "keeps: sessions", false)
	f.must(t, "nodes", "drain", "a")
	for _, command := range []string{"status", "reload", "upgrade"} {
		if command == "upgrade" {
			f.upgrade(t)
		} else {
			f.must(t, command)
		}
		f.awaitFileFor(t, "a")
		_, stderr, code := f.roost(t, "nodes", "drain", "a", "--wait", "--timeout", "2s")
		if want := "waiting for " + waitsForSessions + ", until the node has been unused for 30m"; code != 3 || !strings.Contains(stderr, want) {
			t.Errorf("drain --wait after %s: exit code %d, stderr %q; want 3 and %q", command, code, stderr, want)
		}
		if out := f.must(t, "status"); !strings.Contains(strings.Join(strings.Fields(out), " "), "waits for "+waitsForSessions) {
			t.Errorf("status after %s does not name the wait for sessions:\n%s", command, out)
		}
	}
	f.must(t, "nodes", "drain", "a", "--deadline", "1s", "--wait", "--timeout", patience.String())
}

func TestDrainWaitsForNoSessionsThatTheProgramDoesNotKeep(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ program, pool string }{
		{"nginx", "keeps: sessions"},
		{"haproxy", "keeps: cache"},
		{"haproxy", "keeps: sessions, remember: off"},
	} {
		t.Run(c.program+" "+c.pool, func(t *testing.T) {
			t.Parallel()
			f := startDrainSite(t, c.program, c.pool, false)
			if _, stderr, code := f.roost(t, "nodes", "drain", "a", "--wait", "--timeout", patience.String()); code != 0 || strings.Contains(stderr, waitsForSessions) {
				t.Errorf("drain --wait: exit code %d, stderr %q; want 0 without a wait for sessions", code, stderr)
			}
		})
	}
}
