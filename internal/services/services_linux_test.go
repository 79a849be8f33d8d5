package services

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/services/supervisor"
	"roost/internal/testkit/waittest"
)

// mock is a fake supervisor that records calls and runs no programs.
type mock struct {
	mu      sync.Mutex
	build   string
	calls   []string
	applied []core.Service                     // the services of the last apply call
	during  func(call string) (problem string) // optional; runs before each reply and returns its error text
}

// supervise serves the supervisor's socket in the state directory dir until the test ends.
func (m *mock) supervise(t *testing.T, dir string) {
	t.Helper()
	ln, err := net.Listen("unix", filepath.Join(dir, "services.sock"))
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	t.Cleanup(func() { ln.Close(); running.Wait() })
	running.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			running.Go(func() {
				defer c.Close()
				line, _ := bufio.NewReader(c).ReadBytes('\n')
				var q struct {
					Call     string
					Services []core.Service
				}
				json.Unmarshal(line, &q)
				m.mu.Lock()
				m.calls = append(m.calls, q.Call)
				if q.Call == "apply" {
					m.applied = q.Services
				}
				m.mu.Unlock()
				problem := ""
				if m.during != nil {
					problem = m.during(q.Call)
				}
				m.mu.Lock()
				defer m.mu.Unlock()
				if q.Call == "upgrade" {
					m.build = supervisor.Build(supervisor.ThisBinary)
				}
				json.NewEncoder(c).Encode(map[string]any{"version": "devel", "build": m.build, "error": problem})
				if q.Call == "watch" && problem == "" {
					m.mu.Unlock()
					io.Copy(io.Discard, c) // until the client disconnects
					m.mu.Lock()
				}
			})
		}
	})
}

func TestSupervisorOfAnotherBuildIsUpgradedOnce(t *testing.T) {
	ours := supervisor.Build(supervisor.ThisBinary)
	if path, err := os.Executable(); err != nil || ours == "" || supervisor.Build(path) != ours {
		t.Fatalf("Build(ThisBinary) = %q, want a nonempty ID equal to that of os.Executable() (%q, %v)", ours, path, err)
	}
	for build, want := range map[string]int{ours: 0, "another": 1, "": 1} {
		dir := t.TempDir()
		m := mock{build: build}
		m.supervise(t, dir)
		s := New(&core.Config{State: dir}, Options{Version: "devel", Log: slog.New(slog.DiscardHandler)})
		for range 2 {
			if _, err := s.Apply(t.Context(), config(""), nil, func() {}); err != nil {
				t.Fatal(err)
			}
		}
		m.mu.Lock()
		got := len(slices.DeleteFunc(m.calls, func(call string) bool { return call != "upgrade" }))
		m.mu.Unlock()
		if got != want {
			t.Errorf("a supervisor of build %q was upgraded %d times, want %d", build, got, want)
		}
	}
}

type writerFunc func([]byte)

func (f writerFunc) Write(p []byte) (int, error) {
	f(p)
	return len(p), nil
}

func TestCallsToHungSupervisorTimeOut(t *testing.T) {
	for _, hangs := range []string{"apply", "upgrade"} {
		dir := t.TempDir()
		m := mock{build: "another"}
		over := make(chan struct{})
		m.during = func(call string) string {
			if call == hangs {
				<-over
			}
			return ""
		}
		m.supervise(t, dir)
		t.Cleanup(func() { close(over) })
		// Only the call that hangs may get the short timeout. Apply logs a failed upgrade before its next call.
		var s *Services
		log := writerFunc(func(line []byte) {
			if hangs == "upgrade" && bytes.Contains(line, []byte("failed to upgrade")) {
				s.limit = waittest.HangTimeout
			}
		})
		s = New(&core.Config{State: dir}, Options{Version: "devel", Log: slog.New(slog.NewTextHandler(log, nil))})
		for range 2 {
			s.limit = 50 * time.Millisecond
			_, err := s.Apply(t.Context(), config(""), nil, func() {})
			if (hangs == "apply" && (err == nil || err.Error() != "the supervisor did not respond within 50ms")) || (hangs == "upgrade" && err != nil) {
				t.Errorf("Apply while the supervisor hangs in %s = %v, want a timeout after 50ms if apply hangs, and nil if upgrade hangs", hangs, err)
			}
		}
	}
}

// After a reconnect the balancer sends its services again. A concurrent reload is newer, so it must not be overwritten.
func TestReconnectDoesNotOverwriteNewerConfiguration(t *testing.T) {
	dir := t.TempDir()
	reloads := make(chan struct{})
	again := make(chan struct{})
	watched := make(chan struct{})
	applies := 0
	watches := 0
	m := mock{build: supervisor.Build(supervisor.ThisBinary)}
	m.during = func(call string) (problem string) {
		m.mu.Lock()
		defer m.mu.Unlock()
		switch call {
		case "apply":
			if applies++; applies == 2 {
				close(reloads)
				m.mu.Unlock()
				select {
				case <-again:
				case <-time.After(100 * time.Millisecond): // the resend correctly waits for this call to return
				}
				m.mu.Lock()
			} else if applies == 3 {
				close(again)
			}
		case "watch":
			if watches++; watches == 1 {
				return "it ends"
			} else if watches == 2 {
				close(watched)
			}
		}
		return ""
	}
	m.supervise(t, dir)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	s := New(&core.Config{State: dir}, Options{Version: "devel", Log: slog.New(slog.DiscardHandler), Go: func(_ string, f func(context.Context) error) func() {
		running.Go(func() { f(ctx) })
		return cancel
	}})
	apply := func(cfg *core.Config) {
		if _, err := s.Apply(t.Context(), cfg, nil, func() {}); err != nil {
			t.Errorf("Apply: %v", err)
		}
	}
	apply(config(""))
	running.Go(func() { apply(&core.Config{Services: []core.Service{{ID: "new"}}}) })
	<-reloads
	s.Watch()
	<-watched
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.applied) != 1 || m.applied[0].ID != "new" {
		t.Errorf("last applied services = %+v, want only the service \"new\" of the reload", m.applied)
	}
}
