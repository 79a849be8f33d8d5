package e2e

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// sign is a figure that must not keep growing.
type sign struct {
	name  string
	slack float64 // growth from one third of the rounds to the next that counts as noise
}

// signsHistory holds the figures after each round.
type signsHistory []map[sign]float64

// check compares the last third of the rounds with the one before. The first third fills the bounded caches. Garbage and
// work in progress only add to a figure, so each third counts with its lowest value.
func (h signsHistory) check(t *testing.T, phase string) {
	lowest := func(s sign, third int) float64 {
		var values []float64
		for _, round := range h[len(h)*third/3 : len(h)*(third+1)/3] {
			values = append(values, round[s])
		}
		return slices.Min(values)
	}
	for _, s := range slices.SortedFunc(maps.Keys(h[0]), func(a, b sign) int { return strings.Compare(a.name, b.name) }) {
		before, after := lowest(s, 1), lowest(s, 2)
		t.Logf("%s: %-32s %8.0f %8.0f %8.0f", phase, s.name, lowest(s, 0), before, after)
		if after-before > s.slack {
			t.Errorf("%s: %s grew from %.0f to %.0f in %d rounds, want at most %.0f more", phase, s.name, before, after, len(h)/3, s.slack)
		}
	}
}

func (s *soak) signs(t *testing.T) map[sign]float64 {
	_, _, metrics := s.ask(t, "/metrics")
	all := map[sign]float64{
		{"live heap, KiB", 4096}: numberAfter("go_memstats_next_gc_bytes", metrics) / 2 / 1024, // Go collects when the heap has doubled
		{"goroutines", 8}:        numberAfter("go_goroutines", metrics),
		{"metric series", 16}:    float64(strings.Count(metrics, "\nroost_")),
	}
	descriptors := sign{"descriptors without streams", 16}
	all[descriptors] = -2 * float64(len(s.streams))
	for _, dir := range processesOf(s.bin) {
		open, _ := os.ReadDir(dir + "/fd")
		status, _ := os.ReadFile(dir + "/status")
		all[descriptors] += float64(len(open))
		all[sign{"memory of all processes, KiB", 16384}] += numberAfter("RssAnon:", string(status))
	}
	filepath.Walk(s.state, func(_ string, info fs.FileInfo, err error) error {
		if err != nil {
			return nil // it was just removed
		}
		size := sign{"other state, KiB", 512}
		if info.Name() == "roost.db" {
			size = sign{"database, KiB", 128}
		}
		all[size] += float64(info.Size()) / 1024
		all[sign{"files in the state folder", 4}]++
		return nil
	})
	for sign, value := range all {
		if value <= 0 {
			t.Fatalf("%s is %v, want a measurement", sign.name, value)
		}
	}
	return all
}

// numberAfter returns the number on the line that begins with name, or 0.
func numberAfter(name, text string) float64 {
	match := regexp.MustCompile(`\n` + name + `\s+(\S+)`).FindStringSubmatch(text)
	if match == nil {
		return 0
	}
	n, _ := strconv.ParseFloat(match[1], 64)
	return n
}

// processesOf returns the folders in /proc of the processes that run a binary.
func processesOf(bin string) []string {
	all, _ := filepath.Glob("/proc/[0-9]*")
	return slices.DeleteFunc(all, func(dir string) bool {
		exe, _ := os.Readlink(dir + "/exe")
		return exe != bin
	})
}
