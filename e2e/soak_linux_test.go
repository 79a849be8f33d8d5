package e2e

import (
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
)

// TestSoak compresses months of changes into minutes, and fails if anything keeps growing. An upgrade would hide
// the growth of a process, so upgrades have rounds of their own.
func TestSoak(t *testing.T) {
	if *soakRounds == 0 {
		t.Skip("slow; run make soak")
	}
	// A balancer with gossip may not have pools of services.
	for name, gossips := range map[string]bool{"services": false, "gossip": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			startSoak(t, gossips).run(t)
		})
	}
}

func startSoak(t *testing.T, gossips bool) *soak {
	program(t, "node")
	s := &soak{dir: shortDir(t), web: porttest.Free(t), nodes: echoes(t, 3), client: &http.Client{Transport: &http.Transport{}}}
	s.bin = s.dir + "/roost"
	mustRun(t, s.dir, "install", buildWithShortDays(t), s.bin)
	if gossips {
		s.gossip = porttest.Free(t)
	}
	s.events = newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprint(w, "data: hello\n\n")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}))
	files(s.dir).write(t, "program.js", []byte(soakProgram))
	files(s.dir).write(t, "gossip.key", []byte(mustRun(t, s.dir, s.bin, "keygen")))
	s.balancer = &balancer{admin: porttest.Free(t)}
	s.balancer = launchCommand(t, exec.Command(s.bin, "serve", "--drain", "1s", "-c", s.configure(t)), shortDir(t), s.admin)
	s.serving(t, 1)
	s.change(t)
	s.processes = len(processesOf(s.bin))
	return s
}

// buildWithShortDays builds a Roost whose tombstones last three seconds instead of 30 days.
func buildWithShortDays(t *testing.T) string {
	source, err := filepath.Abs("../internal/plan/edits/replica/replica.go")
	if err != nil {
		t.Fatal(err)
	}
	text := readText(t, source)
	if n := strings.Count(text, "24 * time.Hour"); n != 2 {
		t.Fatalf("%s has the length of a day %d times, want 2", source, n)
	}
	dir := files(t.TempDir())
	short := dir.write(t, "replica.go", []byte(strings.ReplaceAll(text, "24 * time.Hour", "100 * time.Millisecond")))
	overlay := dir.write(t, "overlay.json", fmt.Appendf(nil, `{"Replace": {%q: %q}}`, source, short))
	return built(t, "roost-soak", "..", "-overlay", overlay, "./cmd/roost")
}
