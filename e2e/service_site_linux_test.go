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
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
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
	if (q.url == "/held") a.writeProcessing() // the kernel then sees no open request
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
	listener     map[string]any // further settings, if any
	spare        []string       // nodes of the pool "spare", if any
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
	maps.Copy(listener, d.listener)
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
		upgrades := n == 3 || n == 7
		release := func() {}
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
