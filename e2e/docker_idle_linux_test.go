package e2e

import (
	"net/http"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// checkedServer logs its start and its health checks. With BUSY, it also uses most of a CPU.
const checkedServer = `console.log("started")
const server = require("http").createServer((q, a) => { q.url == "/health" && console.log("checked"); a.end("hello") })
server.keepAliveTimeout = 0
server.listen(3000)
process.on("SIGTERM", () => process.exit())
process.env.BUSY && setInterval(() => { for (const end = Date.now() + 60; Date.now() < end;); }, 80)`

// healthCheck uses far more CPU time than an idle program may, because it starts node.js.
const healthCheck = `#!/bin/sh
exec node -e 'require("http").get("http://127.0.0.1:3000/health", { agent: false }, a => a.resume())'`

func TestContainerWithHealthCheckStopsWhenIdle(t *testing.T) {
	t.Parallel()
	e := newDockerEngine(t)
	bin := worldReadableRoost(t)
	program(t, "node")
	e.importImage(t, "app", map[string]string{"server.js": checkedServer, "check": healthCheck}, `CMD ["node", "/server.js"]`)
	const run = "docker run --rm --label test=DIR --health-cmd /check --health-interval 1s " + hostPrograms
	const stop = 3 * time.Second
	settings := map[string]any{"idle": map[string]any{"stop": stop.String()}}

	for name, c := range map[string]struct{ user, port int }{"root": {0, 8001}, "docker group": {nobody, 8002}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := serveContainer(t, e, bin, c.user, c.port, run+" app", settings)
			held := s.connect(t)
			s.get(t, held, http.StatusOK)
			waittest.For(t, "a health check has reached the program", func() bool { return s.outputCount(t, "checked") > 0 })
			previous := time.Now()
			s.get(t, held, http.StatusOK)
			held.Close()

			// Short connections between the health checks still count.
			pace := time.NewTicker(stop / 3)
			defer pace.Stop()
			allowed := 1
			for range 5 {
				<-pace.C
				began := time.Now()
				s.get(t, nil, http.StatusOK)
				if time.Since(previous) >= stop { // the machine stalled, so a stop was correct
					allowed++
				}
				previous = began
			}
			s.awaitStatus(t, "stopped")
			if n := s.outputCount(t, "started"); n > allowed {
				t.Errorf("the container was started %d times, want at most %d", n, allowed)
			}
			s.end(t)
		})
	}
	t.Run("work still counts", func(t *testing.T) {
		t.Parallel()
		s := serveContainer(t, e, bin, 0, 8003, run+" --env BUSY=1 app", settings)
		s.get(t, nil, http.StatusOK)
		s.logged(t, "not stopping: it uses")
		s.end(t)
	})
}
