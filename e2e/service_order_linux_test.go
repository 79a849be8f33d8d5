package e2e

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// recordedSite notes its start and its exit in the file "history". The first instance to get SIGTERM needs
// longer to exit than the others.
const recordedSite = deployedSite + `
const record = event => fs.appendFileSync(dir + "/history", event + "-" + version + " ")
record("start")
process.on("SIGTERM", () => fs.mkdir(dir + "/slow-" + version, late => setTimeout(() => { record("exit"); process.exit() }, late ? 0 : 700)))`

func TestOrderOfVersionsInADeployment(t *testing.T) {
	t.Parallel()
	const together = "start-v0 start-v0 exit-v0 exit-v0 start-v1 start-v1 "
	for name, c := range map[string]struct {
		pooled                   bool
		instances, deploy, keeps string
		running                  int
		want                     string
	}{
		"stop_first":              {false, "2", "stop_first", "cache", 2, together},
		"stop_first in a pool":    {true, "2", "stop_first", "cache", 2, together},
		"rooms":                   {true, "1-2", "auto", "rooms", 1, "start-v0 exit-v0 start-v1 "},
		"overlap of one instance": {false, "1", "overlap", "cache", 1, "start-v0 start-v1 exit-v0 "},
	} {
		for _, command := range []string{"reload", "services restart app"} {
			t.Run(name+", "+command, func(t *testing.T) {
				d := newDeployedService(t, c.pooled, map[string]any{"instances": c.instances, "deploy": c.deploy})
				d.pool["keeps"] = c.keeps
				files(d.dir).write(t, "site.js", []byte(recordedSite))
				files(d.dir).write(t, "version", []byte("v0"))
				d.serve(t, "", c.running)
				if c.running > 1 {
					waittest.For(t, "all instances serve", func() bool { return len(d.instances(t, "v0")) == c.running })
				}
				files(d.dir).write(t, "version", []byte("v1"))
				if command == "reload" {
					d.configure(t, "v1")
				}
				if out, errs, code := d.roost(t, strings.Fields(command)...); code != 0 {
					t.Fatalf("roost %s: exit code %d, want 0\n%s%s", command, code, out, errs)
				}
				var history []byte
				waittest.For(t, "the deployment has ended", func() bool {
					history, _ = os.ReadFile(d.dir + "/history")
					return len(history) >= len(c.want)
				})
				if string(history) != c.want {
					t.Errorf("history = %q, want %q", history, c.want)
				}
				d.instances(t, "v1")
			})
		}
	}
}

func TestFailedDeploymentIsRetriedByTimeAndFailsNoOtherReload(t *testing.T) {
	t.Parallel()
	d := newDeployedService(t, true, map[string]any{"instances": 2})
	d.serve(t, "v0", 2)
	d.configure(t, "broken")
	d.await(t, "a failure after the automatic reload", func(s core.ServiceStatus) bool { return s.DeployError != "" && s.Problem != "" })
	for _, which := range []string{"first", "repeated"} {
		if out, errs, code := d.roost(t, "reload"); code != 1 {
			t.Errorf("the %s roost reload after the change: exit code %d, want 1\n%s%s", which, code, out, errs)
		}
	}
	d.route["name"] = "unrelated"
	d.configure(t, "broken")
	if out, errs, code := d.roost(t, "reload"); code != 0 || !strings.Contains(errs, "app still has its previous version") {
		t.Errorf("an unrelated reload: exit code %d, want 0 and a note\n%s%s", code, out, errs)
	}
	d.instances(t, "v0")
	mustRun(t, d.dir, "install", "-D", files(d.dir).write(t, "empty", nil), "node_modules/module-of-broken.js")
	d.await(t, "no problem once the module exists", func(s core.ServiceStatus) bool { return s.Problem == "" })
	d.instances(t, "broken")
}

func TestRepeatedReloadTriesAFailedVersionAtOnce(t *testing.T) {
	t.Parallel()
	d := newDeployedService(t, true, map[string]any{"instances": 2})
	d.serve(t, "v0", 2)
	d.configure(t, "broken")
	if out, errs, code := d.roost(t, "reload"); code != 1 {
		t.Fatalf("roost reload: exit code %d, want 1\n%s%s", code, out, errs)
	}
	mustRun(t, d.dir, "install", "-D", files(d.dir).write(t, "empty", nil), "node_modules/module-of-broken.js")
	if out, errs, code := d.roost(t, "reload"); code != 0 {
		t.Fatalf("roost reload once the module exists: exit code %d, want 0\n%s%s", code, out, errs)
	}
	d.instances(t, "broken")
}

// With threads, gunicorn accepts every connection, and it uses no CPU while its requests wait for a database.
func TestGunicornWithThreadsGetsMoreInstances(t *testing.T) {
	t.Parallel()
	const app = `import os, time
def app(request, respond):
    request["wsgi.input"].read()
    if request["PATH_INFO"].startswith("/slow"): time.sleep(0.2)
    respond("200 OK", [("Node", f"v0 {os.getpid()}")])
    return []
`
	line := []string{program(t, "gunicorn"), "--threads", "2", "--keep-alive", "100", "--bind", ":3000", "shop:app"}
	d := newDeployedService(t, true, map[string]any{"instances": "0-3", "command": line, "stop_timeout": "1s"})
	files(d.dir).write(t, "shop.py", []byte(app))
	d.serve(t, "", 0)
	d.instances(t, "v0")
	load := startLoad(t, 30, func(ctx context.Context, c *call) { d.request(ctx, fmt.Sprint("/slow/", c.n), c) })
	d.await(t, "3 instances", func(s core.ServiceStatus) bool { return s.Instances == 3 })
	load.finish(t)
	waittest.For(t, "one instance serves again", func() bool { return len(d.instances(t, "v0")) == 1 })
}

func TestReloadReportsABrokenVersionOfRooms(t *testing.T) {
	t.Parallel()
	d := newDeployedService(t, true, map[string]any{"instances": "1-2"})
	d.pool["keeps"] = "rooms"
	d.serve(t, "v0", 1)
	d.configure(t, "broken")
	if out, errs, code := d.roost(t, "reload"); code != 1 || !strings.Contains(errs, "module-of-broken") {
		t.Errorf("roost reload: exit code %d, want 1 and the program's error\n%s%s", code, out, errs)
	}
	d.configure(t, "v0")
	if out, errs, code := d.roost(t, "reload"); code != 0 {
		t.Errorf("roost reload of the previous version: exit code %d, want 0\n%s%s", code, out, errs)
	}
	d.instances(t, "v0")
}
