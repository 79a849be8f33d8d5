package e2e

import (
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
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

// Each program needs 50 s after SIGTERM, which is more than it gets without writing.
func TestWritingRenewsTheTimeOfAnIdleStopButLoggingDoesNot(t *testing.T) {
	t.Parallel()
	store := newNode(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		time.Sleep(200 * time.Millisecond) // the input: a slow server
	}))
	var stops sync.WaitGroup
	defer stops.Wait()
	for work, saves := range map[string]bool{
		`setInterval(() => fs.appendFileSync(__dirname + "/data", text), 100)`:                                        true,
		`(function put() { http.request("http://` + store + `", { method: "PUT", agent: false }, put).end(text) })()`: true,
		`setInterval(() => { console.log(text); fs.writeSync(log, text) }, 100)`:                                      false,
	} {
		d := newDeployedService(t, false, map[string]any{"idle": map[string]any{"stop": "1s", "cpu": "50%"}})
		d.replaceProgram(t, `const fs = require("fs"), http = require("http"), text = "x".repeat(20000), log = fs.openSync(__dirname + "/log", "a")
http.createServer((q, a) => a.setHeader("Connection", "close").end()).listen(3000)
process.on("SIGTERM", () => {
	fs.writeFileSync(__dirname + "/signaled", "");
	`+work+`
	setTimeout(() => { fs.writeFileSync(__dirname + "/saved", ""); process.exit() }, 50000)
})`)
		d.serve(t, "v1", 0)
		if _, _, err := do(newClient(t, false), http.MethodGet, "http://"+d.address, nil); err != nil {
			t.Fatal(err)
		}
		d.awaitFile(t, "signaled")
		stops.Go(func() {
			_, errs, code := command(t, 3*patience, "", d.bin, "services", "stop", "app", "--timeout", "3m", "--socket", d.socket) // returns at the program's exit
			status, _, _ := d.roost(t, "status")
			_, err := os.Stat(d.dir + "/saved")
			if isReported := strings.Contains(status, "Service app was killed"); code != 0 || (err == nil) != saves || isReported == saves {
				t.Errorf("%s: exit code %d, %q; the save ended with %v, want success: %t; status, which should report a kill otherwise:\n%s", work, code, errs, err, saves, status)
			}
		})
	}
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
