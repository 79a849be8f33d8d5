package e2e

import (
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
)

func TestRenderUsesTheVariablesOfTheRunningBalancer(t *testing.T) {
	t.Parallel()
	dir := files(t.TempDir())
	admin := porttest.Free(t)
	address := porttest.Free(t)
	dir.write(t, "notice.txt", []byte("closed for lunch"))
	config := dir.write(t, "roost.yaml", fmt.Appendf(nil, `
listeners: { web: { address: "${ADDRESS}" } }
routes:
  - { match: { path: /notice }, respond: { file: "${NOTICE}" } }
  - { request_headers: { X-Key: "${KEY}" } }
pools: { app: { nodes: [ "127.0.0.1:9" ] } }
admin: { listen: %q }
log: { level: "${LEVEL}" }
`, admin))
	cmd := exec.Command("env", "ADDRESS="+address, "NOTICE=notice.txt", "KEY=opensesame", "LEVEL=info", roostBinary(t), "serve", "-c", config)
	b := launchCommand(t, cmd, shortDir(t), admin)
	b.serving(t, 1)

	rendered := b.must(t, "render", "nginx")
	for _, want := range []string{address, "closed for lunch", "opensesame"} {
		if !strings.Contains(rendered, want) {
			t.Errorf("roost render nginx does not contain %q:\n%s", want, rendered)
		}
	}
	if shown := b.must(t, "config"); strings.Contains(shown, "opensesame") {
		t.Errorf("roost config reveals a variable:\n%s", shown)
	}
	if status, _, body := b.ask(t, "/api/v1/config/variables"); status != http.StatusForbidden {
		t.Errorf("GET /api/v1/config/variables over TCP: got %d %s, want 403", status, body)
	}
}
