package e2e

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/testkit/waittest"
)

// top runs 'roost top' with additional environment variables, and waits for its first frame.
func (b *balancer) top(t *testing.T, variable string, args ...string) *terminal {
	t.Helper()
	cmd := exec.Command(roostBinary(t), append([]string{"top", "--socket", filepath.Join(b.state, "roost.sock")}, args...)...)
	cmd.Env = append([]string{"TERM=xterm-256color", "LANG=C.UTF-8"}, strings.Fields(variable)...)
	term := startOnTerminal(t, cmd)
	term.press(t, "", "q quit")
	return term
}

func TestTopConfirmsChangesAndSurvivesAnUpgrade(t *testing.T) {
	t.Parallel()
	b, _ := installed(t, "--nodes", nodeList(echoes(t, 3)...))
	for _, id := range []string{"n1", "n2", "n3"} {
		b.awaitNode(t, id, true)
	}
	drains := func(want bool) {
		t.Helper()
		if duty := fmt.Sprint(b.nodeStatus(t, "n2").AdminState); duty == "draining" != want {
			t.Fatalf("n2 is %s, want draining = %v", duty, want)
		}
	}
	b.top(t, "", "--read-only").press(t, "/n2\rd", "Changes are disabled by --read-only")

	term := b.top(t, "", "--retry-for", "1m")
	term.press(t, "/n2\rd", `(?s)Drain n2\?.*y  drain it`)
	term.press(t, "\x1b[200~y\rq\x1b[201~", "Pasted text was ignored")
	term.press(t, "\r", "Nothing was changed")
	drains(false)

	term.press(t, "d", "y  drain it")
	b.must(t, "keys", "pin", "/other", "n2")
	term.press(t, "y", "(?s)changed meanwhile.*y  drain it")
	drains(false)
	term.press(t, "y", "(?s)>n2 +drained.*u undoes that")
	drains(true)

	term.press(t, "/\x1b[200~/a key\r\x1b[201~\r", "(?s)Key /a key .*1 home")
	term.press(t, "pn3\r", "y  pin it")
	term.press(t, "y", `/a key is pinned to n3\.`)
	term.press(t, "//other\ru", "y  unpin it")
	term.press(t, "y", `/other is unpinned\.`)
	if pins := b.must(t, "keys"); !strings.Contains(pins, "/a key") || strings.Contains(pins, "/other") {
		t.Errorf("roost keys printed:\n%s\nwant a pin for \"/a key\", and none for /other", pins)
	}

	b.upgrade(t)
	waittest.Until(t, func() string {
		if b.cmd.Process.Signal(syscall.Signal(0)) == nil {
			return "the old process still runs"
		}
		return ""
	})
	term.press(t, "u", "y  undrain it")
	term.press(t, "y", ">n2 +healthy")
	drains(false)
	term.press(t, "q", "")
	term.endsRestored(t, 0)
}

func TestTopLeavesTheTerminalAsItWas(t *testing.T) {
	t.Parallel()
	nodes := echoes(t, 2)
	b := serveConfig(t, 1, fmt.Sprintf(`
listeners: { web: { address: "127.0.0.1:0" } }
admin: { listen: "ADMIN" }
routes: [ { match: { path: /rooms }, pool: rooms }, { pool: functions } ]
pools: { functions: { nodes: [ %q ] }, rooms: { nodes: [ %q ] } }
`, nodes[0], nodes[1]))

	if out := b.must(t, "top", "rooms"); strings.Count(out, "roost top") != 1 || !strings.Contains(out, nodes[1]) || strings.Contains(out, "\x1b") {
		t.Errorf("roost top rooms wrote %q to a pipe, want one frame with node %s and no escape sequences", out, nodes[1])
	}
	var v api.View
	if err := json.Unmarshal([]byte(b.must(t, "top", "rooms", "-o", "json")), &v); err != nil || v.Pool != "rooms" {
		t.Errorf("roost top rooms -o json = %+v, %v; want the pool rooms", v, err)
	}
	if err := json.Unmarshal([]byte(b.must(t, "top", "-o", "json")), &v); err != nil || v.Screen != api.ScreenPool || v.Pool == "" {
		t.Errorf("roost top -o json = %+v, %v; want the screen of a pool", v, err)
	}
	if _, stderr, code := b.roost(t, "top", "nowhere"); code != 1 || !strings.Contains(stderr, "nowhere") {
		t.Errorf("roost top nowhere: exit code %d, stderr %q; want 1 and the unknown pool's name", code, stderr)
	}

	colour := regexp.MustCompile(`\x1b\[[349][0-8][;\d]*m`)
	term := b.top(t, "NO_COLOR=1", "functions")
	term.press(t, "o", "2 pools, 1 listener") // until the overview arrives, keys go to the pool's screen
	term.press(t, "/roo\r", ">"+nodes[1])
	term.resize(t, 160, 50)
	term.press(t, "", "P99 +BUSIEST KEYS")
	term.press(t, "/\x03", "")
	if term.endsRestored(t, 0); colour.MatchString(term.raw()) {
		t.Error("roost top wrote colour sequences despite NO_COLOR")
	}

	term = b.top(t, "")
	term.press(t, "", `(?s)overview.*pool +>functions.*pool +rooms.*listener +web`)
	term.press(t, "j\r", ">"+nodes[1])
	term.press(t, "\x1b", `pool +>rooms`)
	term.press(t, "\xff?", "Help")
	term.press(t, "qq"+strings.Repeat("j", 3000), "")
	term.endsRestored(t, 0)

	term = b.top(t, "TERM=unheard-of LANG=C")
	term.signal(t, syscall.SIGTERM)
	if term.endsRestored(t, 0); !colour.MatchString(term.raw()) {
		t.Error("roost top wrote no colour sequences with an unknown TERM, want some")
	}

	term = b.top(t, "", "--retry-for", "0s")
	patient := b.top(t, "", "--retry-for", "1h")
	b.kill()
	patient.press(t, "", "is not responding")
	term.endsRestored(t, 4)
	term.press(t, "", "^roost: the balancer is unreachable")
}
