package history

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/plan/tables/moves"
)

func TestSaveFollowsTheCurrentHistories(t *testing.T) {
	var log bytes.Buffer
	var current []moves.History
	var failure error
	f := New(Options{State: t.TempDir(), Log: slog.New(slog.NewTextHandler(&log, nil)),
		Current: func(context.Context) ([]moves.History, error) { return current, failure }})
	expect := func(when string, want int) {
		t.Helper()
		f.Save(t.Context())
		if got := New(f.o).Load(); len(got) != want || log.Len() > 0 {
			t.Errorf("%s: loaded %+v, want %d histories; log: %s", when, got, want, &log)
		}
	}
	expect("without groups", 0)
	current = []moves.History{{Pool: "fleet"}}
	expect("with groups", 1)
	current = nil
	failure = errors.New("control has ended")
	expect("after an error", 1)
	failure = nil
	expect("after the groups are gone", 0)

	if err := os.WriteFile(filepath.Join(f.o.State, "groups"), []byte("[{},1]"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := f.Load(); got != nil || !strings.Contains(log.String(), "cannot read the saved groups") {
		t.Errorf("Load of a corrupt file = %+v, want nil and a logged warning; log: %s", got, &log)
	}
}

func TestRunSavesUntilTheProcessIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		replaced := make(chan struct{})
		f := New(Options{State: t.TempDir(), Replaced: replaced,
			Current: func(context.Context) ([]moves.History, error) { return []moves.History{{Pool: "fleet"}}, nil }})
		ended := make(chan error)
		go func() { ended <- f.Run(t.Context()) }()
		time.Sleep(saveEvery)
		synctest.Wait()
		if len(f.Load()) != 1 {
			t.Errorf("Run did not save the history within %v", saveEvery)
		}
		close(replaced)
		if err := <-ended; err != nil {
			t.Errorf("Run after the process was replaced = %v, want nil", err)
		}
	})
}
