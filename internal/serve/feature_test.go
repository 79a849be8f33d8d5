package serve

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"roost/internal/core"
	"roost/internal/machine/upgrade"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// hookLog records the calls of a feature's hooks.
type hookLog struct {
	snapshots atomic.Int64 // counted separately, because control can publish at any time

	mu    sync.Mutex // guards calls
	calls []string
}

func (h *hookLog) record(call string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.calls = append(h.calls, call)
}

func (h *hookLog) addTo(b *Balancer) {
	b.features = append(b.features, feature{
		name:       "test",
		configure:  func(*core.Config) { h.record("configure") },
		configured: func(*core.Config) { h.record("configured") },
		installed:  func() { h.record("installed") },
		published:  func() { h.snapshots.Add(1) },
		start: func(context.Context) {
			if b.snapshot.Load() == nil || len(b.listenerStatus()) > 0 {
				h.record("untimely")
			}
			h.record("start")
		},
		run: func(ctx context.Context) error {
			h.record("run")
			<-ctx.Done()
			h.record("end")
			return nil
		},
		describe: func(s *core.Status) { s.Version += " with a feature" },
		save:     func(context.Context) { h.record("save") },
		replaced: func() { h.record("replaced") },
	})
}

// expect waits for as many calls as want lists, compares them, and clears the log.
func (h *hookLog) expect(t *testing.T, stage, want string) {
	t.Helper()
	var got []string
	waittest.For(t, stage+" calls "+want, func() bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		got = append(got, h.calls...)
		h.calls = nil
		return len(got) >= len(strings.Fields(want))
	})
	if strings.Join(got, " ") != want {
		t.Errorf("%s called %v, want %s", stage, got, want)
	}
}

func TestHooksFollowStartupReloadAndShutdown(t *testing.T) {
	t.Parallel()
	var h hookLog
	lb := start(t, fmt.Sprintf(onePool, "127.0.0.1:1"), testOptions{before: h.addTo})
	h.expect(t, "startup", "configure configured start installed run")
	if got := lb.Status().Version; got != "test with a feature" {
		t.Errorf("version in the status = %q, want \"test with a feature\"", got)
	}

	before := h.snapshots.Load()
	lb.write(fmt.Sprintf(onePool, "127.0.0.1:2"))
	lb.mustReload()
	h.expect(t, "a reload", "configure configured installed")
	if h.snapshots.Load() == before {
		t.Error("the reload did not call the published hook")
	}

	if err := lb.end(); err != nil {
		t.Errorf("Run() = %v, want a clean shutdown", err)
	}
	h.expect(t, "shutdown", "save end")
}

func TestReplacedProcessSavesOnlyBeforeTheUpgrade(t *testing.T) {
	t.Parallel()
	var h hookLog
	dir := state(t)
	program := &upgrade.Options{Path: os.Args[0], Args: []string{}}
	lb := start(t, fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ 127.0.0.1:1 ] } }\nstate: %s\nadmin: { listen: off }\n", porttest.Free(t), dir),
		testOptions{Options: Options{Program: program}, before: h.addTo})
	program.Env = []string{childRole + "=" + lb.file}
	h.expect(t, "startup", "configure configured start installed run")
	up, err := lb.Upgrade(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	endChild(t, dir+"/roost.sock", up.PID)
	h.expect(t, "the upgrade", "save replaced end")
}

func TestFailedFeatureShutsTheBalancerDown(t *testing.T) {
	t.Parallel()
	lb := start(t, fmt.Sprintf(onePool, "127.0.0.1:1"), testOptions{before: func(b *Balancer) {
		b.features = append(b.features, feature{name: "weather", run: func(context.Context) error { return errors.New("no sensor") }})
	}})
	waittest.For(t, "the drain begins", lb.draining.Load)
	if err := lb.end(); fmt.Sprint(err) != "weather: no sensor" {
		t.Errorf("Run() = %v, want the error \"weather: no sensor\"", err)
	}
}
