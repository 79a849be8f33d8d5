package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httputil"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// whoami stands in for the application of examples/compose, because the engine has no registry.
// It drains as docs/guide/deploying.md requires. The close method of http.Server would drop idle
// connections at once, together with any request that is just arriving. It does not listen while
// the file /project/starting exists.
const whoami = `const server = require("http").createServer((q, a) => {
	server.listening || a.setHeader("Connection", "close")
	a.end(require("os").hostname())
})
const listen = () => require("fs").existsSync("/project/starting") ? setTimeout(listen, 20) : server.listen(80)
listen()
process.on("SIGTERM", () => {
	require("net").Server.prototype.close.call(server)
	setTimeout(process.exit, 300).unref()
})`

func TestImageOnADockerEngine(t *testing.T) {
	t.Parallel()
	e := newDockerEngine(t)
	program(t, "node")
	archive := filepath.Join(t.TempDir(), "image.tar")
	mustRun(t, "", built(t, "image", "../packaging/release", "./image"), "-trial", "-version", "latest", "-arch", runtime.GOARCH, "-binary", staticRoost(t), "-o", archive)
	e.docker(t, "load", "--input", archive)
	e.importImage(t, "traefik/whoami", map[string]string{"server.js": whoami}, `CMD ["node", "/server.js"]`)

	t.Run("node source", func(t *testing.T) { t.Parallel(); testDockerSourceInAContainer(t, e) })
	t.Run("Compose example", func(t *testing.T) { t.Parallel(); testComposeExample(t, e) })
}

// staticRoost returns a binary that runs in an empty image.
func staticRoost(t *testing.T) string {
	t.Helper()
	if os.Getenv("CGO_ENABLED") == "0" { // as under make
		return roostBinary(t)
	}
	path := filepath.Join(t.TempDir(), "roost")
	mustRun(t, "..", "env", online("CGO_ENABLED=0", "go", "build", "-buildvcs=false", "-o", path, "./cmd/roost")...)
	return path
}

// awaitPool waits until the Roost in a container has these healthy nodes, and a problem that
// contains the given text. With "", it must have no problem.
func (e *dockerEngine) awaitPool(t *testing.T, container, problem string, nodes ...string) {
	t.Helper()
	waittest.Within(t, patience, func() string {
		out, err := e.command("docker", "exec", container, "roost", "status", "-o", "json").CombinedOutput()
		var s core.Status
		if err != nil || json.Unmarshal(out, &s) != nil || len(s.Pools) != 1 {
			return fmt.Sprintf("roost status: %v: %s", err, out)
		}
		var got []string
		for _, n := range s.Pools[0].Nodes {
			name := string(n.ID)
			if n.Health != core.Healthy.String() {
				name += " (not healthy)"
			}
			got = append(got, name)
		}
		slices.Sort(got)
		problems := fmt.Sprint(s.Problems)
		if !slices.Equal(got, nodes) || !strings.Contains(problems, problem) || (problem == "" && len(s.Problems) > 0) {
			return fmt.Sprintf("nodes %q and problems %s, want %q and %q", got, problems, nodes, problem)
		}
		return ""
	})
}

// fetch sends a GET request from the engine's host.
func (e *dockerEngine) fetch(t *testing.T, url string) (status int, body string) {
	t.Helper()
	resp, text, err := do(&http.Client{Transport: e.transport()}, "GET", url, nil)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, text
}

// The source lists containers once a minute without an event, which is longer than awaitPool waits.
func testDockerSourceInAContainer(t *testing.T, e *dockerEngine) {
	run := func(name string, args ...string) {
		e.docker(t, slices.Concat([]string{"run", "--detach", "--name", name}, args)...)
	}
	e.docker(t, "network", "create", "front")
	e.docker(t, "network", "create", "back")
	// The host's port 9000 leads to the application, and the same port in Roost's container to Roost.
	run("far", "--network=back", "--label=site", "--hostname=far", "--publish=9000:80", hostPrograms, "traefik/whoami")
	run("lb", "--network=front", "--publish=9001:9000", fmt.Sprint("--group-add=", dockerGroup), "--volume="+dockerSocket+":/var/run/docker.sock",
		"roost", "serve", "--listen", ":9000", "--nodes", "docker:site:80")
	wantResponseFrom := func(want string) {
		t.Helper()
		if status, body := e.fetch(t, "http://127.0.0.1:9001/"); status != http.StatusOK || body != want {
			t.Errorf("GET through the container: status %d, body %q; want 200 from %s", status, body, want)
		}
	}
	const unreachable = "container far is left out: Roost's container is in none of its networks"
	e.awaitPool(t, "lb", unreachable)

	e.docker(t, "network", "connect", "front", "far")
	e.awaitPool(t, "lb", "", "far")
	wantResponseFrom("far")
	e.docker(t, "network", "disconnect", "front", "far")
	e.awaitPool(t, "lb", unreachable)
	e.docker(t, "network", "connect", "back", "lb")
	e.awaitPool(t, "lb", "", "far")

	run("vpn", "--network=front", "--hostname=vpn", hostPrograms, "traefik/whoami", "sleep", "infinity")
	run("joined", "--network=container:vpn", "--label=site", hostPrograms, "traefik/whoami")
	e.docker(t, "rm", "--force", "far")
	e.awaitPool(t, "lb", "", "joined")
	wantResponseFrom("vpn")

	advice := e.docker(t, "exec", "lb", "roost", "web")
	if id := e.docker(t, "inspect", "--format", "{{.Config.Hostname}}", "lb"); strings.Contains(advice, id) || !strings.Contains(advice, "--admin :7070 --admin-cleartext") {
		t.Errorf("roost web: want advice to use --admin :7070 --admin-cleartext, without the container's host name %s; got:\n%s", id, advice)
	}
}

func testComposeExample(t *testing.T, e *dockerEngine) {
	e.needCompose(t)
	dir := files(shortDir(t))
	for _, name := range []string{"compose.yaml", "roost.yaml", "docker.yaml"} {
		if err := os.Chmod(dir.write(t, name, []byte(readText(t, "../examples/compose", name))), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	dir.write(t, "compose.override.yaml", []byte(`services: { app: { volumes: [ "/usr:/usr:ro", ".:/project:ro" ] } }`))
	dir.write(t, ".env", fmt.Appendf(nil, "DOCKER_GID=%d\n", dockerGroup))
	compose := func(args ...string) string {
		t.Helper()
		return e.docker(t, append([]string{"compose", "--project-directory", string(dir), "--project-name", "shop"}, args...)...)
	}
	// homes waits for n containers, and returns the container that serves each of 100 keys.
	homes := func(n int) (homes []string) {
		t.Helper()
		names := strings.Fields(compose("ps", "--format", "{{.Name}}", "app"))
		slices.Sort(names)
		e.awaitPool(t, "shop-roost-1", "", names...)
		for key := range 100 {
			status, body := e.fetch(t, fmt.Sprint("http://127.0.0.1:8080/rooms/", key))
			if status != http.StatusOK {
				t.Fatalf("GET /rooms/%d: status %d, body %q; want 200", key, status, body)
			}
			homes = append(homes, body)
		}
		if len(names) != n {
			t.Fatalf("compose ps lists the containers %q, want %d", names, n)
		}
		return homes
	}
	// awaitUsed waits until n containers get requests, which a slow start can delay.
	awaitUsed := func(n int) {
		t.Helper()
		waittest.Until(t, func() string {
			if used := slices.Compact(slices.Sorted(slices.Values(homes(n)))); len(used) != n {
				return fmt.Sprintf("requests went to %q, want %d containers", used, n)
			}
			return ""
		})
	}

	t.Cleanup(func() {
		if t.Failed() {
			t.Log(compose("logs", "--tail=20", "roost"))
		}
	})
	compose("up", "--detach", "--wait")
	if health := compose("ps", "--format", "{{.Health}}", "roost"); health != "healthy" {
		t.Errorf("health of Roost's container = %q, want healthy", health)
	}
	awaitUsed(3)
	if mounts := e.docker(t, "inspect", "--format", "{{.Mounts}}", "shop-roost-1"); strings.Contains(mounts, "docker.sock") {
		t.Errorf("the public container has the mounts %s, want none of Docker's socket", mounts)
	}
	filter := "http://" + e.docker(t, "inspect", "--format", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", "shop-docker-api-1") + ":2375"
	for path, want := range map[string]int{"/containers/json": 200, "/containers/shop-roost-1/json": 404, "/info": 404} {
		if status, _ := e.fetch(t, filter+path); status != want {
			t.Errorf("GET %s through docker-api: status %d, want %d", path, status, want)
		}
	}
	compose("up", "--detach", "--scale", "app=4")
	awaitUsed(4)
	compose("up", "--detach", "--scale", "app=2")
	awaitUsed(2)
	e.docker(t, "restart", strings.Fields(compose("ps", "--quiet", "app"))[0])
	awaitUsed(2)

	// These are the two recipes of docs/guide/deploying.md.
	client := &http.Client{Transport: e.transport()}
	underLoad := func(deploy func(*load)) []*call {
		before := homes(len(strings.Fields(compose("ps", "--quiet", "app"))))
		l := startLoad(t, 40, func(_ context.Context, c *call) {
			var resp *http.Response
			resp, c.node, c.err = do(client, http.MethodGet, "http://127.0.0.1:8080"+keyOf(c.n), nil)
			if c.err == nil {
				c.status = resp.StatusCode
			}
		})
		l.begun(t, 10)
		deploy(l)
		for key, home := range homes(3) {
			if slices.Contains(before, home) {
				t.Fatalf("key %d is still on the old container %s", key, home)
			}
		}
		return l.finish(t)
	}
	wantNoFailure(t, underLoad(func(*load) {
		old := strings.Fields(compose("ps", "--quiet", "app"))
		compose("up", "--detach", "--no-recreate", "--scale", "app=5", "--wait", "app")
		homes(5) // the image has no health check for --wait
		e.docker(t, append([]string{"stop"}, old...)...)
		e.docker(t, append([]string{"rm"}, old...)...)
	}))
	// On a busy machine, Docker can take longer to recreate containers than a request waits. So a spare container serves
	// meanwhile, and the outage lasts from its end until the test lets the new containers listen.
	wantNoFailure(t, underLoad(func(l *load) {
		names := strings.Fields(compose("ps", "--format", "{{.Name}}", "app"))
		e.docker(t, "run", "--detach", "--name=spare", "--network=shop_default", "--label=roost.pool=app", hostPrograms, "traefik/whoami")
		e.awaitPool(t, "shop-roost-1", "", append(slices.Sorted(slices.Values(names)), "spare")...)
		starting := dir.write(t, "starting", nil)
		compose("up", "--detach", "--force-recreate", "app")
		e.docker(t, "kill", "--signal=TERM", "spare")
		l.begun(t, 10)
		waittest.Until(t, func() string {
			if n := l.waiting.Load(); n < 10 {
				return fmt.Sprintf("%d requests wait for a container, want at least 10", n)
			}
			return ""
		})
		if err := os.Remove(starting); err != nil {
			t.Fatal(err)
		}
	}))

	for _, path := range []string{"/api/v1/view", "/api/v1/status", "/metrics"} {
		if status, body := e.fetch(t, "http://127.0.0.1:7070"+path); status != http.StatusUnauthorized {
			t.Errorf("GET %s without a token: status %d, body %q; want 401", path, status, body)
		}
	}
	if c, err := e.dial(t.Context(), "tcp", e.ip+":7070"); err == nil {
		c.Close()
		t.Error("the admin port is published beyond the host's loopback")
	}
	var link api.Link
	if err := json.Unmarshal([]byte(compose("exec", "-T", "roost", "roost", "web", "-o", "json")), &link); err != nil {
		t.Fatal(err)
	}
	path, ok := strings.CutPrefix(link.URL, "http://127.0.0.1:7070")
	if !ok {
		t.Fatalf("roost web printed the link %s, want one to http://127.0.0.1:7070", link.URL)
	}
	t.Run("in a browser", func(t *testing.T) {
		// The browser runs outside the network namespace of the engine's host.
		host := newNode(t, &httputil.ReverseProxy{Transport: e.transport(),
			Rewrite: func(r *httputil.ProxyRequest) {
				r.Out.URL.Scheme = "http"
				r.Out.URL.Host = "127.0.0.1:7070"
			}})
		browser := startChromium(t)
		browser.newTab(t).open("http://" + host + "/ui").await(showsLogin)
		browser.newTab(t).open("http://" + host + path).await(showsView + ` && document.body.innerText.includes("shop-app-")`)
	})
}
