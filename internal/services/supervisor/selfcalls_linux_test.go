package supervisor

import (
	"fmt"
	"os"
	"testing"

	"roost/internal/core"
	"roost/internal/machine/porttest"
)

func TestProgramsWithOnePortEachReachThemselves(t *testing.T) {
	t.Parallel()
	port := porttest.FreePort(t)
	command := []string{"/proc/self/exe", "serve", fmt.Sprint(port)}
	h := newHost(t)
	h.apply(core.Service{ID: "a", Command: command, Port: uint16(port), Environment: []string{"NAME=a"}},
		core.Service{ID: "b", Command: command, Port: uint16(port), Environment: []string{"NAME=b"}})
	h.checkSelfCalls("a", "b")
	if got, err := get("127.0.0.1", fmt.Sprint("127.0.0.1:", port), "/name"); err == nil {
		t.Errorf("another process reached %s at its own port", got)
	}
}

func TestAContainerReachesItself(t *testing.T) {
	t.Parallel()
	command := append(docker(t), "--env", "NAME=shop", "shop", "serve", "3000")
	h := newHost(t)
	h.apply(core.Service{Command: command})
	h.checkSelfCalls("shop")
}

// checkSelfCalls lets programs call themselves, before and after an upgrade.
func (h *host) checkSelfCalls(ids ...core.ServiceID) {
	h.t.Helper()
	path, err := os.Executable()
	if err != nil {
		h.t.Fatal(err)
	}
	for range 2 {
		for _, id := range ids {
			address := h.untilOf(id, "known", func(s Status) bool { return s.Address != "" }).Address
			if got, err := get("127.0.0.1", address, "/self"); got != string(id) {
				h.t.Errorf("%s got %q, %v", id, got, err)
			}
		}
		if err := h.Upgrade(h.t.Context(), path); err != nil {
			h.t.Fatal(err)
		}
	}
}
