package e2e

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// replaceProgram makes d run another node.js program.
func (d *deployedService) replaceProgram(t *testing.T, text string) {
	files(d.dir).write(t, "site.js", []byte(text))
}

func (d *deployedService) awaitFile(t *testing.T, name string) {
	t.Helper()
	waittest.For(t, "the file "+name, func() bool { _, err := os.Stat(d.dir + "/" + name); return err == nil })
}

func TestIdleServiceFinishesItsJobAndSavesItsData(t *testing.T) {
	t.Parallel()
	var responded atomic.Bool
	slow := newNode(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		time.Sleep(3 * time.Second) // the input: three times idle.stop
		responded.Store(true)
	}))
	d := newDeployedService(t, false, map[string]any{"idle": map[string]any{"stop": "1s", "cpu": "50%"}})
	d.replaceProgram(t, fmt.Sprintf(`const fs = require("fs"), http = require("http")
http.createServer((q, a) => a.setHeader("Connection", "close").end(() =>
	http.get("http://%s", r => r.resume()))).listen(3000)
process.on("SIGTERM", () => {
	setInterval(() => fs.appendFileSync(__dirname + "/data", "x".repeat(2000)), 100)
	setTimeout(() => { fs.writeFileSync(__dirname + "/saved", ""); process.exit() }, 12000)
})`, slow))
	d.serve(t, "v1", 0)
	if _, _, err := do(newClient(t, false), http.MethodGet, "http://"+d.address, nil); err != nil {
		t.Fatal(err)
	}
	d.awaitFile(t, "data")
	if !responded.Load() {
		t.Error("the program got SIGTERM while its job waited")
	}
	d.awaitFile(t, "saved")
}

func TestRestartAndShutdownLetAProgramSaveItsData(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"services restart app", "stop"} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			d := newDeployedService(t, false, map[string]any{"instances": 1})
			d.replaceProgram(t, `const fs = require("fs")
require("http").createServer((q, a) => a.end()).listen(3000)
fs.existsSync(__dirname + "/saved") || process.on("SIGTERM", () => {
	setInterval(() => fs.appendFileSync(__dirname + "/data", "x".repeat(2000)), 100)
	setTimeout(() => { fs.writeFileSync(__dirname + "/saved", ""); process.exit() }, 12000)
})`)
			d.serve(t, "v1", 1)
			_, errs, code := d.roost(t, strings.Fields(command)...)
			if code != 0 || !strings.Contains(errs, "waiting for service app: "+core.SavesData) {
				t.Errorf("exit code %d with the notes %q, want 0 and a note on the wait", code, errs)
			}
			if _, err := os.Stat(d.dir + "/saved"); err != nil {
				t.Errorf("the program has not saved its data: %v", err)
			}
		})
	}
}
