package agent

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
)

func TestMemoryIsPublishedOnOnePercentChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const fails = -1
		readings := []float64{fails, 0.5, 0.504, 0.508, 0.512, fails, 0.512, 0.2, fails, fails, fails, fails, 0.2}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		o := &Options{Pool: "p", Nodes: []core.Node{{ID: "n"}}, Log: slog.New(slog.DiscardHandler), Memory: func() (float64, error) {
			used := readings[0]
			if readings = readings[1:]; len(readings) == 0 {
				stop()
			}
			if used == fails {
				return 0, os.ErrNotExist
			}
			return used, nil
		}}
		var got []string
		began := time.Now()
		publish := func(r []core.MemoryReport) error { got = append(got, fmt.Sprint(time.Since(began), r)); return nil }
		reportMemory(ctx, o, publish)
		o.Memory = NewGauge("off")
		reportMemory(t.Context(), o, publish)
		if want := []string{"0s []", "2s [{p n 0.5}]", "8s [{p n 0.512}]", "14s [{p n 0.2}]", "20s []", "24s [{p n 0.2}]", "24s []"}; !slices.Equal(got, want) {
			t.Errorf("published memory reports:\ngot  %q\nwant %q", got, want)
		}
	})
}

func TestMemoryIsReadFromFileOrCgroup(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	for text, want := range map[string]float64{"0.98\n": 0.98, "1": 1, "98": 0, "NaN": 0, "-0.1": 0, "": 0} {
		if got, err := NewGauge(write("used", text))(); got != want || (err != nil) != (want == 0) {
			t.Errorf("gauge of a file with %q = %v, %v; want %v, with an error only for 0", text, got, err, want)
		}
	}
	if _, err := NewGauge(dir)(); err == nil {
		t.Error("gauge of a directory without cgroup files succeeded, want an error")
	}
	write("memory.max", "100")
	write("memory.current", "100")
	write("memory.stat", "anon 100")
	if got, err := NewGauge(dir)(); got != 1 {
		t.Errorf("gauge of a full cgroup = %v, %v; want 1", got, err)
	}
}
