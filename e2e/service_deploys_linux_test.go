package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/e2e/releasetest"
	"roost/internal/core"
	"roost/internal/machine/porttest"
	"roost/internal/machine/waittest"
)

// deployedSite is a node.js site without a signal handler. Its version is its argument, or else the content
// of the file "version". It does not listen while the file "hold" exists, and hangs once "hang" does.
const deployedSite = `const fs = require("fs"), dir = __dirname
const version = process.argv[2] || fs.readFileSync(dir + "/version", "utf8")
if (version.startsWith("broken")) require("module-of-" + version)
const id = require("crypto").randomUUID()
const server = require("http").createServer((q, a) => q.resume().on("end", () => {
	if (fs.existsSync(dir + "/hang")) for (;;) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)
	if (q.url == "/up" && version == "unready") a.statusCode = 503
	if (q.url == "/work") for (const end = Date.now() + 20; Date.now() < end; );
	const respond = () => a.setHeader("Node", version + " " + id).end()
	q.url == "/held" ? released(respond) : setTimeout(respond, 5)
	if (q.url == "/held") fs.writeFileSync(dir + "/arrived", "")
}))
server.on("upgrade", (q, c) => {
	c.on("error", () => {}).write("HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n")
	c.pipe(c)
})
const released = f => fs.existsSync(dir + "/hold") ? setTimeout(released, 10, f) : f()
released(() => server.listen(3000))`

// deployedService is a balancer with deployedSite as its service "app".
type deployedService struct {
	*running
	dir, address string
	engine       *dockerEngine // nil unless the site runs in a container
	pooled       bool
	flags        []string // of roost serve
	route, pool  map[string]any
	spare        []string // nodes of the pool "spare", if any
	service      map[string]any
	dial         func(ctx context.Context, network, address string) (net.Conn, error)
	client       *http.Client
}

func newDeployedService(t *testing.T, pooled bool, service map[string]any) *deployedService {
	program(t, "node")
	dir := shortDir(t)
	files(dir).write(t, "site.js", []byte(deployedSite))
	d := &deployedService{running: &running{bin: dir + "/roost", socket: dir + "/s"}, dir: dir, address: porttest.Free(t), pooled: pooled, service: service,
		route: map[string]any{"pool": "app"}, pool: map[string]any{"service": "app"}, dial: new(net.Dialer).DialContext, flags: []string{"--drain", "1s"}}
	d.install(t, roostBinary(t))
	return d
}

// install replaces the binary. Another process copies it, because a child of a parallel test could inherit
// the open file, which then cannot be executed.
func (d *deployedService) install(t *testing.T, bin string) {
	mustRun(t, d.dir, "install", bin, d.bin)
}

// configure writes the configuration for a version, or for the one in the file if version is empty.
func (d *deployedService) configure(t *testing.T, version string) string {
	t.Helper()
	line := "node " + d.dir + "/site.js " + version
	if d.engine != nil {
		line = fmt.Sprintf("docker run --rm --label test=%s --volume=%[1]s:%[1]s:ro %s app %s", d.dir, hostPrograms, line)
	}
	service := map[string]any{"command": strings.Fields(line), "port": 3000}
	maps.Copy(service, d.service)
	listener := map[string]any{"address": d.address, "service": "app"}
	config := map[string]any{"listeners": map[string]any{"web": listener}, "services": map[string]any{"app": service}, "state": d.dir + "/state",
		"admin": map[string]any{"listen": "off", "socket": d.socket}}
	if d.pooled {
		delete(listener, "service")
		config["routes"] = []any{d.route}
		pools := map[string]any{"app": d.pool}
		if d.spare != nil {
			pools["spare"] = map[string]any{"nodes": d.spare}
		}
		config["pools"] = pools
		if d.pool["service"] == nil {
			delete(config, "services")
		}
	}
	text, err := json.Marshal(config)
	if err != nil {
		t.Fatal(err)
	}
	file := d.dir + "/roost.yaml"
	if err := os.Rename(files(d.dir).write(t, "next.yaml", text), file); err != nil {
		t.Fatal(err)
	}
	return file
}

// serve starts the balancer, and waits for a number of instances.
func (d *deployedService) serve(t *testing.T, version string, instances int) {
	t.Helper()
	args := append([]string{"serve", "-c", d.configure(t, version)}, d.flags...)
	cmd := exec.Command(d.bin, args...)
	if d.engine != nil {
		cmd = d.engine.command(d.bin, args...)
	}
	d.child = start(t, cmd)
	t.Cleanup(func() {
		d.cmd.Process.Signal(syscall.SIGTERM) // fails after an upgrade
		d.wait(t, 3*patience)
	})
	// A client of the service's own listener must not keep its connection, because Roost cannot close it.
	d.client = &http.Client{Transport: &http.Transport{DialContext: d.dial, DisableKeepAlives: !d.pooled, MaxIdleConnsPerHost: 64}}
	t.Cleanup(d.client.CloseIdleConnections)
	waittest.Until(t, func() string {
		if _, errs, code := d.roost(t, "services"); code != 0 {
			return errs
		}
		return ""
	})
	d.await(t, fmt.Sprint(instances, " instances"), func(s core.ServiceStatus) bool {
		return s.Instances == instances && (instances == 0 || s.State == "running")
	})
}

func (d *deployedService) await(t *testing.T, what string, ok func(core.ServiceStatus) bool) {
	t.Helper()
	waittest.Until(t, func() string {
		if s := d.status(t); !ok(s) {
			return fmt.Sprintf("the service is %+v, want %s", s, what)
		}
		return ""
	})
}

// request sends a POST, which is never repeated. c.node gets the version and the ID of the instance.
func (d *deployedService) request(ctx context.Context, path string, c *call) {
	ctx, cancel := context.WithTimeout(ctx, 3*patience)
	defer cancel()
	req, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+d.address+path, struct{ io.Reader }{strings.NewReader("x")})
	req.Host = "app"
	resp, err := d.client.Do(req)
	if c.err = err; err == nil {
		resp.Body.Close()
		c.status, c.node = resp.StatusCode, resp.Header.Get("Node")
	}
}

// instances requests many paths, which must all be served by version, and returns the instances that responded.
func (d *deployedService) instances(t *testing.T, version string) []string {
	t.Helper()
	seen := map[string]bool{}
	for n := range 24 {
		var c call
		if d.request(t.Context(), fmt.Sprint("/page/", n), &c); c.failed() || !strings.HasPrefix(c.node, version+" ") {
			t.Fatalf("request: %v; want a response from version %s", &c, version)
		}
		seen[c.node] = true
	}
	return slices.Sorted(maps.Keys(seen))
}

func (d *deployedService) webSocket(t *testing.T) net.Conn {
	t.Helper()
	c, err := d.dial(t.Context(), "tcp", d.address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(3 * patience))
	io.WriteString(c, "GET /ws HTTP/1.1\r\nHost: app\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n")
	if resp, err := http.ReadResponse(bufio.NewReader(c), nil); err != nil || resp.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("WebSocket handshake = %v, %v; want status 101", resp, err)
	}
	return c
}

// isOpen reports whether a WebSocket echoes a ping.
func isOpen(c net.Conn) bool {
	ping := []byte("\x89\x80\x00\x00\x00\x00")
	c.Write(ping)
	_, err := io.ReadFull(c, ping)
	return err == nil
}

func (d *deployedService) hold(t *testing.T) (release func()) {
	file := files(d.dir).write(t, "hold", nil)
	return func() { os.Remove(file) }
}

// upgradeTo replaces the balancer and the supervisor with a binary.
func (d *deployedService) upgradeTo(t *testing.T, bin string) {
	t.Helper()
	d.install(t, bin)
	out, errs, code := d.roost(t, "upgrade", "-o", "json")
	var u struct{ PID int }
	if err := json.Unmarshal([]byte(out), &u); err != nil || code != 0 {
		t.Fatalf("roost upgrade: exit code %d, want 0\n%s%s", code, out, errs)
	}
	terminateAtEnd(t, u.PID)
}

// deployTenTimes deploys ten versions under load. Three are broken, and Roost is upgraded during two of the deployments.
func (d *deployedService) deployTenTimes(t *testing.T) {
	d.serve(t, "v0", 2)
	load := startLoad(t, 50, func(ctx context.Context, c *call) { d.request(context.WithoutCancel(ctx), fmt.Sprint("/", c.n), c) })
	serving := "v0"
	for n, version := range []string{"v1", "broken2", "v3", "v4", "broken5", "broken6", "v7", "v8", "v9", "v10"} {
		socket := d.webSocket(t)
		upgrades, release := n == 3 || n == 7, func() {}
		if upgrades {
			release = d.hold(t)
		}
		d.configure(t, version)
		if upgrades {
			if _, errs, code := d.roost(t, "reload", "--timeout", "1ms"); code != 3 || !strings.Contains(errs, "the deployment continues") {
				t.Fatalf("roost reload --timeout 1ms: exit code %d, want 3\n%s", code, errs)
			}
			d.upgradeTo(t, roostBinary(t))
			upgradeSupervisor(t, d.dir+"/state/services.sock", d.bin) // the balancer leaves a supervisor of the same build alone
			release()
		}
		out, errs, code := d.roost(t, "reload")
		if strings.HasPrefix(version, "broken") {
			if code != 1 || !strings.Contains(errs, "Cannot find module 'module-of-"+version+"'") {
				t.Fatalf("roost reload of %s: exit code %d, want 1 and the program's error\n%s%s", version, code, out, errs)
			}
			if !isOpen(socket) {
				t.Errorf("the failed deployment of %s closed a WebSocket", version)
			}
		} else if serving = version; code != 0 {
			t.Fatalf("roost reload of %s: exit code %d, want 0\n%s%s", version, code, out, errs)
		} else if d.pooled {
			if _, err := io.ReadAll(socket); err != nil {
				t.Errorf("the WebSocket to the version before %s was not closed cleanly: %v", version, err)
			}
		}
		d.instances(t, serving)
		socket.Close()
	}
	calls := load.finish(t)
	wantNoFailure(t, calls)
	slowest := slices.MaxFunc(calls, func(a, b *call) int { return int(a.end.Sub(a.begin) - b.end.Sub(b.begin)) })
	if took := slowest.end.Sub(slowest.begin); took > time.Second {
		t.Errorf("a request took %v, want at most 1 s: %v", took, slowest)
	} else {
		t.Logf("the slowest request took %v", took)
	}
	d.await(t, "2 instances and no problem", func(s core.ServiceStatus) bool { return s.Instances == 2 && s.Problem == "" })
	if got := d.instances(t, serving); len(got) != 2 {
		t.Errorf("instances that serve = %v, want 2", got)
	}
}

// forBothKinds runs a test with a listener of the service's own, and behind a pool.
func forBothKinds(t *testing.T, test func(t *testing.T, pooled bool)) {
	t.Run("own listener", func(t *testing.T) { test(t, false) })
	t.Run("pool", func(t *testing.T) { test(t, true) })
}

func TestSiteIsDeployedTenTimesUnderLoad(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, pooled bool) {
		service := map[string]any{"instances": 2}
		if pooled {
			service["ready"] = map[string]any{"http": "/up"}
		}
		newDeployedService(t, pooled, service).deployTenTimes(t)
	})
}

func TestContainerIsDeployedTenTimesUnderLoad(t *testing.T) {
	t.Parallel()
	e := newDockerEngine(t)
	e.importImage(t, "app", nil)
	d := newDeployedService(t, true, map[string]any{"instances": 2, "ready": map[string]any{"http": "/up"}})
	d.engine, d.dial, d.address = e, e.dial, fmt.Sprint(e.ip, ":8000")
	d.deployTenTimes(t)
	if left := strings.Fields(e.docker(t, "ps", "--all", "--quiet")); len(left) != 2 {
		t.Errorf("containers = %v, want 2", left)
	}
}

// The command stays the same, and only the program's files change.
func TestRestartReplacesInstancesOrFailsWithTheOutput(t *testing.T) {
	t.Parallel()
	forBothKinds(t, func(t *testing.T, pooled bool) {
		d := newDeployedService(t, pooled, map[string]any{"instances": 2, "ready": map[string]any{"http": "/up"}})
		d.address = strings.Replace(d.address, "127.0.0.1", "", 1)
		files(d.dir).write(t, "version", []byte("v0"))
		d.serve(t, "", 2)
		for _, c := range []struct {
			version, timeout string
			code             int
			output, serving  string
		}{
			{"broken", "1m", 1, "Cannot find module 'module-of-broken'", "v0"},
			{"unready", "100ms", 3, "waiting for", "v0"},
			{"v1", "1m", 0, "is running again", "v1"},
		} {
			files(d.dir).write(t, "version", []byte(c.version))
			if out, errs, code := d.roost(t, "services", "restart", "app", "--timeout", c.timeout); code != c.code || !strings.Contains(out+errs, c.output) {
				t.Fatalf("roost services restart with version %s: exit code %d, want %d and %q\n%s%s", c.version, code, c.code, c.output, out, errs)
			}
			if c.version == "unready" {
				d.await(t, "the failed check", func(s core.ServiceStatus) bool { return strings.HasSuffix(s.Deploying, "GET /up: status 503") })
			}
			d.instances(t, c.serving)
		}
	})
}

// gunicorn listens before it loads the application, so without a readiness check it seems to have started.
func TestGunicornThatFailsAfterListeningIsNotDeployed(t *testing.T) {
	t.Parallel()
	const app = `def app(request, respond):
    request["wsgi.input"].read()
    respond("200 OK", [("Node", "v0 gunicorn")])
    return []
`
	d := newDeployedService(t, true, map[string]any{"instances": 2, "command": []string{program(t, "gunicorn"), "--bind", ":3000", "shop:app"}})
	d.service["working_dir"] = d.dir
	files(d.dir).write(t, "shop.py", []byte(app))
	d.serve(t, "", 2)
	d.instances(t, "v0")
	files(d.dir).write(t, "shop.py", []byte("import missing_module"))
	if out, errs, code := d.roost(t, "services", "restart", "app"); code != 1 || !strings.Contains(errs, "No module named 'missing_module'") {
		t.Errorf("roost services restart: exit code %d, want 1 and the program's error\n%s%s", code, out, errs)
	}
	d.instances(t, "v0")
}

func TestSingleInstanceClosesWebSocketsAndFinishesRequests(t *testing.T) {
	t.Parallel()
	d := newDeployedService(t, true, map[string]any{"instances": 1, "stop_timeout": "1m"})
	d.serve(t, "v0", 1)
	socket, release := d.webSocket(t), d.hold(t)
	held := make(chan call)
	go func() {
		var c call
		d.request(t.Context(), "/held", &c)
		held <- c
	}()
	waittest.For(t, "the request has arrived", func() bool { _, err := os.Stat(filepath.Join(d.dir, "arrived")); return err == nil })
	d.configure(t, "v1")
	d.roost(t, "reload")
	if _, err := io.ReadAll(socket); err != nil {
		t.Errorf("the WebSocket was not closed cleanly: %v", err)
	}
	if s := d.status(t); s.State != "draining" || s.Instances != 1 {
		t.Errorf("during the request, the service is %+v; want one instance that is draining", s)
	}
	release()
	if c := <-held; c.failed() || !strings.HasPrefix(c.node, "v0 ") {
		t.Errorf("request in progress: %v; want a response from v0", &c)
	}
	d.instances(t, "v1")
}

func TestInstancesBehindAPoolFollowTheLoad(t *testing.T) {
	t.Parallel()
	for name, route := range map[string]map[string]any{
		"no key":   {"pool": "app"},
		"sessions": {"pool": "app", "key": "cookie:id", "on_missing_key": "set_cookie"},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDeployedService(t, true, map[string]any{"instances": "0-3"})
			d.route = route
			d.serve(t, "v0", 0)
			first := d.instances(t, "v0")
			if len(first) != 1 || d.status(t).Instances != 1 {
				t.Fatalf("one client was served by %v, want one instance", first)
			}
			load := startLoad(t, 100, func(ctx context.Context, c *call) { d.request(context.WithoutCancel(ctx), "/work", c) })
			waittest.For(t, "a second instance serves", func() bool {
				var c call
				d.request(t.Context(), fmt.Sprint("/", load.count()), &c)
				return !c.failed() && c.node != first[0]
			})
			wantNoFailure(t, load.finish(t))
			waittest.For(t, "one instance serves again", func() bool { return len(d.instances(t, "v0")) == 1 })
		})
	}
}

// The programs of a release survive an upgrade, are replaced like any others, and survive a rollback.
func TestReleasedSupervisorHandsOverItsProgramsForDeployment(t *testing.T) {
	t.Parallel()
	forReleases(t, releasetest.All()[4:], func(t *testing.T, old string) {
		forBothKinds(t, func(t *testing.T, pooled bool) {
			d := newDeployedService(t, pooled, map[string]any{"instances": 2, "ready": map[string]any{"http": "/up"}})
			d.install(t, old)
			d.serve(t, "v0", 2)
			keeps := func(version, bin string) {
				t.Helper()
				var before []string
				waittest.For(t, "both instances serve", func() bool { before = d.instances(t, version); return len(before) == 2 })
				d.upgradeTo(t, bin)
				if out, errs, code := d.roost(t, "reload"); code != 0 {
					t.Fatalf("roost reload: exit code %d, want 0\n%s%s", code, out, errs)
				}
				var after []string
				waittest.For(t, "both instances serve", func() bool { after = d.instances(t, version); return len(after) == 2 })
				if log := d.stderr.tail(maxLines); !slices.Equal(after, before) || strings.Contains(log, "failed to upgrade") {
					t.Errorf("instances after the change to %s = %v, want %v and an upgraded supervisor\n%s", filepath.Base(bin), after, before, log)
				}
			}
			keeps("v0", roostBinary(t))
			d.configure(t, "v1")
			if out, errs, code := d.roost(t, "reload"); code != 0 {
				t.Fatalf("roost reload: exit code %d, want 0\n%s%s", code, out, errs)
			}
			d.await(t, "2 instances", func(s core.ServiceStatus) bool { return s.Instances == 2 })
			keeps("v1", old)
		})
	})
}
