package e2e

import (
	"strings"
	"testing"
)

// lateServer returns its client's address. It listens a second after its start, long after Docker's
// proxy. With IGNORE, it ignores SIGTERM.
const lateServer = `console.log("started")
process.on("SIGTERM", () => { console.log("got SIGTERM"); process.env.IGNORE || process.exit() })
const server = require("http").createServer((q, a) => a.end(q.socket.remoteAddress))
server.keepAliveTimeout = 0
setTimeout(() => server.listen(process.env.PORT || 3000), 1000)`

func TestDockerContainersRunAsServices(t *testing.T) {
	t.Parallel()
	e := newDockerEngine(t)
	bin := worldReadableRoost(t)
	program(t, "node")
	e.importImage(t, "app", map[string]string{"server.js": lateServer}, `CMD ["node", "/server.js"]`)
	const run = "docker run --rm --label test=DIR " + hostPrograms
	port := 8000
	test := func(name string, f func(t *testing.T, port int)) {
		port++
		own := port
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f(t, own)
		})
	}

	for name, c := range map[string]struct {
		user     int
		options  string
		settings map[string]any
		fallback string // the expected reason for the fallback, if any
	}{
		"root":                         {},
		"root with --privileged":       {options: "--privileged", fallback: "--privileged"},
		"docker group":                 {user: nobody, options: "--init", settings: map[string]any{"ready": map[string]any{"http": "/"}}, fallback: "another user"},
		"docker group with --publish":  {user: nobody, options: "--publish 127.0.0.1:3000:3000", fallback: "another user"},
		"docker group in host network": {user: nobody, options: "--net=host -e PORT=3001", settings: map[string]any{"port": 3001}, fallback: "another user"},
	} {
		test(name, func(t *testing.T, port int) {
			s := serveContainer(t, e, bin, c.user, port, run+" "+c.options+" app", c.settings)
			if client := s.get(t, nil, 200); c.fallback == "" && !strings.HasSuffix(client, e.ip) {
				t.Errorf("the client's address is %q, want %s", client, e.ip)
			}
			s.awaitStatus(t, c.fallback)
			s.end(t)
			if starts, stops := s.outputCount(t, "started"), s.outputCount(t, "got SIGTERM"); starts != 1 || stops != 1 {
				t.Errorf("the program started %d times and got SIGTERM %d times, want once each", starts, stops)
			}
		})
	}

	test("published container reports its single instance", func(t *testing.T, port int) {
		const limit = `app: can run only one instance although "instances" allows more`
		s := serveContainer(t, e, bin, nobody, port, run+" app", map[string]any{"instances": "0-4"})
		s.get(t, nil, 200)
		s.logged(t, "to run more, put the service behind a pool")
		s.awaitStatus(t, limit)
		if out, errs, _ := s.roost(t, "status"); !strings.Contains(out, limit) {
			t.Errorf("roost status does not print %q:\n%s%s", limit, out, errs)
		}
		s.end(t)
	})

	test("published container stops only when idle", func(t *testing.T, port int) {
		s := serveContainer(t, e, bin, nobody, port, run+" app", map[string]any{"idle": map[string]any{"stop": "1s"}})
		c := s.connect(t)
		s.get(t, c, 200)
		s.logged(t, "not stopping")
		s.get(t, c, 200)
		c.Close()
		s.awaitStatus(t, " stopped ")
		s.get(t, nil, 200)
		s.end(t)
	})

	test("published container survives an upgrade, and not its supervisor", func(t *testing.T, port int) {
		s := serveContainer(t, e, bin, nobody, port, run+" --name shop -e IGNORE=1 app", map[string]any{"stop_timeout": "1s"})
		s.get(t, nil, 200)
		first := s.containers(t)
		upgradeSupervisor(t, s.dir+"/state/services.sock", bin)
		s.get(t, nil, 200)
		if now := s.containers(t); now != first {
			t.Errorf("the upgrade replaced container %s with %s, want it to keep running", first, now)
		}
		killSupervisor(t, s.dir+"/state/services.sock")
		s.logged(t, "starting a new one")
		s.awaitStatus(t, " stopped ")
		if left := s.containers(t); left != "" {
			t.Errorf("containers outlived their supervisor: %s", left)
		}
		s.get(t, nil, 200)
		upgradeSupervisor(t, s.dir+"/state/services.sock", bin)
		s.end(t)
	})

	test("Podman with its own seccomp profile", func(t *testing.T, port int) {
		program(t, "podman")
		dir := shortDir(t)
		files(dir).write(t, "server.js", []byte(lateServer))
		mustRun(t, dir, "sh", "-c", "mkdir rootfs && mv server.js rootfs && for d in bin lib lib64; do ln -s usr/$d rootfs/$d; done")
		podman := strings.ReplaceAll("podman --root DIR/storage --runroot DIR/run --tmpdir DIR/tmp --storage-driver vfs "+
			"--cgroup-manager cgroupfs --events-backend file --runtime runc", "DIR", dir)
		s := serveContainer(t, e, bin, 0, port, podman+" run --rm --security-opt seccomp=unconfined --network host -e PORT=3002 "+
			"--log-driver k8s-file --pids-limit 0 --ulimit nofile=1024:1024 --ulimit nproc=4096:4096 "+
			hostPrograms+" --rootfs "+dir+"/rootfs /usr/bin/node /server.js", map[string]any{"port": 3002})
		s.get(t, nil, 200)
		s.awaitStatus(t, "own seccomp profile")
		s.end(t)
		if stops := s.outputCount(t, "got SIGTERM"); stops != 1 {
			t.Errorf("the program got SIGTERM %d times, want 1", stops)
		}
	})

	test("container without a network is refused", func(t *testing.T, port int) {
		s := serveContainer(t, e, bin, nobody, port, run+" --network none app", nil)
		s.get(t, nil, 503)
		s.awaitStatus(t, `remove "--network none"`)
		s.end(t)
	})
}

func TestContainerCommandsThatCannotWorkAreRefused(t *testing.T) {
	t.Parallel()
	bin := roostBinary(t)
	dir := shortDir(t)
	for line, remedy := range map[string]string{
		"docker run -d app":           `remove "--detach"`,
		"docker compose up":           "nodes of a pool",
		"podman run -p 8080:3000 app": `remove "--publish 8080:3000"`,
	} {
		args := append([]string{"run", "--listen", "127.0.0.1:8080", "--port", "3000", "--admin-socket", "off", "--"}, strings.Fields(line)...)
		if _, errs, code := command(t, patience, dir, bin, args...); code != 1 || strings.Count(errs, remedy) != 1 {
			t.Errorf("roost run -- %s: exit code %d, want 1 and the advice %q once\n%s", line, code, remedy, errs)
		}
	}
	file := files(dir).write(t, "roost.yaml", []byte(`{ listeners: { web: { address: "127.0.0.1:8080", service: app } },
		services: { app: { command: docker run -d app, port: 3000 } } }`))
	if out, errs, _ := command(t, patience, dir, bin, "check", file); !strings.Contains(out+errs, `remove "--detach"`) {
		t.Errorf("roost check does not advise removing --detach:\n%s%s", out, errs)
	}
}
