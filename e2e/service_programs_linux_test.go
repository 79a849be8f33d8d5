package e2e

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// realProgram is a server that binds port 3000 and returns its client's address.
type realProgram struct {
	needs   string            // the program that must be installed
	files   map[string]string // in its directory, which DIR stands for
	command string            // likewise; "": prepare returns it
	prepare func(t *testing.T, dir string, user int) (command string)
	request string // "": HTTP
	notRoot bool   // it refuses to run as root
	workers int    // the number of workers that print "booted" once they handle signals
}

const nodeEcho = `require("http").createServer((q, a) => a.end(q.socket.remoteAddress)).listen(3000)`

func realPrograms() map[string]realProgram {
	const startup = "\x00\x00\x00\x23\x00\x03\x00\x00user\x00me\x00database\x00postgres\x00\x00"
	return map[string]realProgram{
		"nginx": {needs: "nginx", command: "nginx -e stderr -p DIR -c DIR/nginx.conf", files: map[string]string{"nginx.conf": `daemon off; pid pid; events {}
			http { access_log off; client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
			server { listen 3000; return 200 $remote_addr; } }`}},
		"Apache": {needs: "apache2", command: "apache2 -DFOREGROUND -d DIR -f DIR/httpd.conf", files: map[string]string{"httpd.conf": `
			LoadModule mpm_event_module /usr/lib/apache2/modules/mod_mpm_event.so
			LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so
			ServerName localhost
			User nobody
			Group nogroup
			Listen 3000
			PidFile pid
			ErrorLog error.log
			ErrorDocument 404 "client %{REMOTE_ADDR}"`}},
		"Redis": {needs: "redis-server", command: "redis-server --port 3000 --protected-mode no", request: "CLIENT INFO\r\nQUIT\r\n"},
		"PostgreSQL": {needs: "psql", notRoot: true, prepare: preparePostgres,
			request: startup + "Q\x00\x00\x00\x1eselect inet_client_addr()\x00" + "X\x00\x00\x00\x04"},
		// gunicorn 20.1 logs a warning in its SIGCHLD handler. If a second SIGCHLD interrupts the
		// write, the handler fails, and gunicorn waits 30 s for a worker that it has already reaped.
		"gunicorn": {needs: "gunicorn", command: "gunicorn -w 2 -b :3000 --log-level error shop:app", workers: 2, files: map[string]string{
			"shop.py": "print('booted', flush=True)\ndef app(request, start):\n    start('200 OK', [])\n    return [request['REMOTE_ADDR'].encode()]\n"}},
		"puma": {needs: "puma", command: "puma -w 2 -b tcp://0.0.0.0:3000 -e production", workers: 2, files: map[string]string{
			"config.ru": `run ->(request) { [200, {}, [request["REMOTE_ADDR"]]] }`}},
		"PHP": {needs: "php", command: "php -S 0.0.0.0:3000 index.php", files: map[string]string{"index.php": `<?php echo $_SERVER["REMOTE_ADDR"];`}},
		"Java": {needs: "javac", command: "java -XX:TieredStopAtLevel=1 Shop.java", files: map[string]string{"Shop.java": `class Shop {
			public static void main(String[] arguments) throws Exception {
				var server = com.sun.net.httpserver.HttpServer.create(new java.net.InetSocketAddress(3000), 0);
				server.createContext("/", e -> {
					e.sendResponseHeaders(200, 0);
					e.getResponseBody().write(e.getRemoteAddress().toString().getBytes());
					e.close();
				});
				server.start();
			}}`}},
		"node cluster": {needs: "node", command: "sh start.sh", files: map[string]string{"start.sh": "exec node server.js\n",
			"server.js": `const cluster = require("cluster"); if (cluster.isPrimary) { cluster.fork(); cluster.fork() } else ` + nodeEcho}},
		"container": {needs: "podman", prepare: prepareContainer, files: map[string]string{"app/server.js": nodeEcho}},
	}
}

// prepareContainer builds a container whose first process is this host's node.js.
func prepareContainer(t *testing.T, dir string, user int) string {
	const podman = "podman --root DIR/storage --runroot DIR/run --tmpdir DIR/tmp --storage-driver vfs --cgroup-manager cgroupfs --events-backend file --runtime runc"
	runAs(t, user, dir, "mkdir rootfs && for d in bin lib lib64; do ln -s usr/$d rootfs/$d; done")
	t.Cleanup(func() { // the second command ends the process that holds the namespaces of rootless Podman
		runAs(t, user, dir, strings.ReplaceAll(podman+" rm --all --force --time 0; "+podman+" system migrate; true", "DIR", dir))
	})
	return podman + " run --rm --network none --log-driver k8s-file --ulimit nofile=1024:1024 --ulimit nproc=4096:4096" +
		" -v /usr:/usr:ro -v DIR/app:/app:ro --rootfs DIR/rootfs /usr/bin/node /app/server.js"
}

// docs/uses/services.md names these programs as tested.
func TestRealProgramsRunAsServices(t *testing.T) {
	s := newSite(t, "server", "client")
	bin := worldReadableRoost(t)
	port := 8000
	for name, p := range realPrograms() {
		for _, user := range []int{0, nobody} {
			port++
			address := fmt.Sprint(":", port)
			t.Run(fmt.Sprintf("%s as user %d", name, user), func(t *testing.T) { testRealProgram(t, s, bin, p, user, address) })
		}
	}
}

func testRealProgram(t *testing.T, s *site, bin string, p realProgram, user int, address string) {
	program(t, p.needs)
	dir := shortDir(t)
	owner := user
	service := map[string]any{"port": 3000, "environment": []string{"XDG_RUNTIME_DIR"}}
	if p.notRoot {
		owner = nobody
		service["user"] = "nobody"
	}
	for name, text := range p.files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		files(dir).write(t, name, []byte(strings.ReplaceAll(text, "DIR", dir)))
	}
	mustRun(t, dir, "sh", "-c", fmt.Sprintf("chown -R %d:%[1]d . && chmod -R a+rX .", owner))
	if p.prepare != nil {
		p.command = p.prepare(t, dir, user)
	}
	if p.needs == "podman" { // as a container's first process, node.js can end itself only with the supervisor's help
		service["stop_timeout"] = "5s"
	}
	service["command"] = strings.Fields(strings.ReplaceAll(p.command, "DIR", dir))
	config, err := json.Marshal(map[string]any{"services": map[string]any{"app": service}, "state": dir + "/state",
		"listeners": map[string]any{"web": map[string]any{"address": address, "service": "app"}},
		"admin":     map[string]any{"listen": "off", "socket": dir + "/s"}})
	if err == nil {
		err = os.WriteFile(dir+"/roost.yaml", config, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}

	cmd := exec.Command(bin, "serve", "-c", "roost.yaml")
	cmd.Dir, cmd.Env = dir, programEnvironment(dir)
	b := &running{bin: bin, socket: dir + "/s"}
	s.hosts["server"].on(func() { b.child = startAs(t, cmd, user) })
	output := func() string {
		log, _ := os.ReadFile(dir + "/state/services/app.log")
		return string(log)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the program wrote:\n%s", output())
		}
		b.cmd.Process.Signal(syscall.SIGTERM)
		b.wait(t, patience)
	})
	ask := func(when string) {
		t.Helper()
		client := s.hosts["client"]
		c, err := client.dial(t.Context(), "tcp", s.hosts["server"].ip+address)
		if err != nil {
			t.Fatalf("%s: dial the service: %v", when, err)
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(3 * patience))
		io.WriteString(c, cmp.Or(p.request, "GET /client HTTP/1.0\r\nHost: app\r\n\r\n"))
		if reply, err := io.ReadAll(c); !strings.Contains(string(reply), client.ip) {
			t.Fatalf("%s: reply %q, error %v; want the client's address %s in it", when, reply, err, client.ip)
		}
	}
	logged := func(n int, text string) {
		t.Helper()
		b.stderr.await(t, n, text, func(line string) bool { return strings.Contains(line, text) })
	}
	stopped := func() string {
		if out, errs, _ := b.roost(t, "services"); !strings.Contains(out, " stopped ") {
			return "roost services does not show the service as stopped:\n" + out + errs
		}
		return ""
	}

	logged(1, "service address is open")
	ask("at the first start")
	if p.needs == "apache2" {
		logged(1, "it skips <VirtualHost *:3000>")
	}
	killSupervisor(t, dir+"/state/services.sock")
	logged(1, "starting a new one")
	waittest.Until(t, stopped)
	earlier := output()
	aboutOrphans, _ := os.ReadFile(dir + "/state/services/supervisor.err")
	if p.needs != "podman" && strings.Contains(string(aboutOrphans), "was killed because") {
		t.Errorf("the next supervisor had to kill the program, want a clean stop:\n%s", aboutOrphans)
	}
	ask("after the supervisor was killed")
	// The first worker can reply while another is being forked. A gunicorn worker loses a SIGTERM
	// that arrives before it has installed its signal handlers.
	waittest.Until(t, func() string {
		if n := strings.Count(strings.TrimPrefix(output(), earlier), "booted"); n < p.workers {
			return fmt.Sprintf("%d of %d workers have booted", n, p.workers)
		}
		return ""
	})
	if out, errs, code := b.roost(t, "services", "stop", "app"); code != 0 {
		t.Errorf("roost services stop: exit code %d, want 0\n%s%s", code, out, errs)
	}
	if log, _ := os.ReadFile(dir + "/state/services/supervisor.err"); strings.Contains(string(log[len(aboutOrphans):]), "was killed because") {
		t.Errorf("the supervisor had to kill the program, want a clean stop:\n%s", log)
	}
}

// A dual-stack program cannot have both sockets while a client from another host waits for IPv4, and no proxy may stand in.
func TestADualStackServiceServesBothFamiliesAfterARestart(t *testing.T) {
	s := newSite(t, "server", "client")
	server := s.hosts["server"]
	client := s.hosts["client"]
	s.run("ip", "-n", server.ns, "addr", "add", "fd77::1/64", "dev", "eth0", "nodad")
	s.run("ip", "-n", client.ns, "addr", "add", "fd77::2/64", "dev", "eth0", "nodad")
	b := &running{bin: roostBinary(t), socket: filepath.Join(shortDir(t), "s")}
	cmd := exec.Command(b.bin, "run", "--listen", ":8080", "--port", "3000", "--admin-socket", b.socket, "--", program(t, "node"), "-e", nodeEcho)
	server.on(func() { b.child = start(t, cmd) })
	defer b.wait(t, patience)
	defer b.signal(t, syscall.SIGINT)
	b.stderr.await(t, 1, "the message that the listener is open", func(line string) bool { return strings.Contains(line, "the first connection to") })
	seenAs := func(address string) string {
		c, err := client.dial(t.Context(), "tcp", address)
		if err != nil {
			return err.Error()
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(patience))
		io.WriteString(c, "GET / HTTP/1.0\r\n\r\n")
		reply, _ := io.ReadAll(c)
		return string(reply)
	}
	if got := seenAs(server.ip + ":8080"); !strings.HasSuffix(got, client.ip) {
		t.Errorf("reply to the first client = %q, want it to end with its address %s", got, client.ip)
	}
	b.stderr.await(t, 1, "the warning about IPv6 clients", func(line string) bool { return strings.Contains(line, "refuses IPv6 clients until its next start") })
	if out, errs, code := b.roost(t, "services", "restart", "node"); code != 0 {
		t.Fatalf("roost services restart: exit code %d, want 0\n%s%s", code, out, errs)
	}
	for address, want := range map[string]string{server.ip + ":8080": client.ip, "[fd77::1]:8080": "fd77::2"} {
		if got := seenAs(address); !strings.HasSuffix(got, want) {
			t.Errorf("reply from %s after the restart = %q, want it to end with the client's address %s", address, got, want)
		}
	}
}

func TestServiceAddressInUseDoesNotAffectOtherServices(t *testing.T) {
	t.Parallel()
	dir := shortDir(t)
	free := porttest.Free(t)
	used, err := net.Listen("tcp", porttest.Free(t))
	if err != nil {
		t.Fatal(err)
	}
	defer used.Close()
	service := fmt.Sprintf("{ command: [ %q, -e, %q ], port: 3000 }", program(t, "node"), nodeEcho)
	file := files(dir).write(t, "roost.yaml", fmt.Appendf(nil, `{ listeners: { a: { address: %q, service: a }, b: { address: %q, service: b } },
		services: { a: %s, b: %[3]s }, state: state, admin: { listen: "off", socket: s } }`, used.Addr(), free, service))
	b := &running{bin: roostBinary(t), socket: dir + "/s", url: "http://" + free, client: newClient(t, false)}
	b.child = start(t, exec.Command(b.bin, "serve", "-c", file))
	defer b.wait(t, patience)
	defer b.signal(t, syscall.SIGTERM)
	defer b.client.CloseIdleConnections()
	shows := func(want bool) func() string {
		return func() string {
			if out, errs, code := b.roost(t, "services"); code != 0 || strings.Contains(out, "address already in use") != want {
				return fmt.Sprintf("roost services: exit code %d, want 0 and \"address already in use\" shown = %v\n%s%s", code, want, out, errs)
			}
			return ""
		}
	}
	waittest.Until(t, shows(true))
	b.ask(t)
	if out, errs, code := b.roost(t, "reload"); code != 0 {
		t.Errorf("roost reload: exit code %d, want 0\n%s%s", code, out, errs)
	}
	used.Close()
	waittest.Until(t, shows(false))
	b.url = "http://" + used.Addr().String()
	b.ask(t)
}

// BenchmarkBurst compares the time for 40 clients at once, 0.25 s each, with up to four instances and with one.
func BenchmarkBurst(b *testing.B) {
	const server = `import http.server, time
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self): time.sleep(0.25); self.send_response(200); self.end_headers()
http.server.HTTPServer(("", 3000), Handler).serve_forever()`
	burst := func(t testing.TB, instances string) time.Duration {
		address := porttest.Free(t)
		c := start(t, exec.Command(roostBinary(t), "run", "--listen", address, "--port", "3000", "--instances", instances, "--admin-socket", "off",
			"--", program(t, "python3"), "-c", server))
		defer c.wait(t, patience)
		defer c.signal(t, syscall.SIGINT)
		c.stderr.await(t, 1, "the message that the listener is open", func(line string) bool { return strings.Contains(line, "the first connection to") })
		var clients sync.WaitGroup
		begin := time.Now()
		for range 40 {
			clients.Go(func() {
				resp, err := http.Get("http://" + address)
				if err != nil {
					t.Error(err)
					return
				}
				resp.Body.Close()
			})
		}
		clients.Wait()
		return time.Since(begin)
	}
	benchmark(b, func(t testing.TB) {
		measure(t, "of-one-instance", burst(t, "0-4").Seconds()/burst(t, "0-1").Seconds(), 0.4)
	})
}
