package persist

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/store"
	"roost/internal/store/mirror"
)

// listeningOn returns the configuration of a balancer with one listener and its state in dir.
func listeningOn(address, dir string) *core.Config {
	return &core.Config{State: dir, Store: filepath.Join(dir, "roost.db"), Listeners: []core.Listener{{Name: "web", Address: address}}}
}

func TestBalancersInOneStateDirectoryGetSeparateDatabases(t *testing.T) {
	t.Parallel() // waits for a lock timeout
	dir := t.TempDir()
	var log bytes.Buffer
	open := func(address string) Storage {
		t.Helper()
		s, claim, err := Open(listeningOn(address, dir), mirror.Options{Log: slog.New(slog.NewTextHandler(&log, nil))})
		if err != nil {
			t.Fatal(err)
		}
		return New(s, claim, options())
	}
	end := func(all ...Storage) {
		for _, s := range all {
			s.Release()
			s.Close()
		}
	}
	has := func(s Storage, rev uint64) {
		t.Helper()
		if e, err := s.Load(); err != nil || e.Rev != rev {
			t.Errorf("Load() = %+v, %v; want revision %d", e, err, rev)
		}
	}
	first := open("127.0.0.1:80")
	second := open("127.0.0.1:81")
	if !strings.Contains(log.String(), "give this balancer its own directory with --state") {
		t.Errorf("log = %q, want the advice to give the second balancer its own --state", &log)
	}
	if err := first.Save(&core.Edits{}, &core.Edits{Rev: 7}); err != nil {
		t.Fatal(err)
	}
	has(second, 0)
	end(first, second)

	// Each balancer finds its own database again if they start in the opposite order.
	second = open("127.0.0.1:81")
	has(second, 0)
	first = open("127.0.0.1:80")
	has(first, 7)
	end(first, second)
}

func TestExplicitlyConfiguredDatabaseIsNotShared(t *testing.T) {
	t.Parallel() // waits for a lock timeout
	named := func(address string) *core.Config {
		cfg := listeningOn(address, t.TempDir())
		cfg.Store = filepath.Join(filepath.Dir(cfg.State), "x.db")
		return cfg
	}
	a, b := named("127.0.0.1:80"), named("127.0.0.1:81")
	b.Store = a.Store
	log := slog.New(slog.DiscardHandler)
	s, claim, err := Open(a, mirror.Options{Log: log})
	if err != nil {
		t.Fatal(err)
	}
	_, _, err = Open(b, mirror.Options{Log: log})
	if !errors.Is(err, store.Locked) || !strings.Contains(err.Error(), fmt.Sprint("process ", os.Getpid(), " on ")) ||
		!strings.Contains(err.Error(), " that listens on 127.0.0.1:80") || !strings.Contains(err.Error(), "--state") {
		t.Errorf("Open of a claimed database = %v, want store.Locked with the owner's PID and address, and a hint at --state", err)
	}
	s.Close()
	claim.Release()
	s, claim, err = Open(b, mirror.Options{Log: log})
	if err != nil {
		t.Fatalf("Open after the first balancer released the database: %v", err)
	}
	s.Close()
	claim.Release()
}
