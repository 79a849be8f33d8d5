package sim

import (
	"flag"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// defaultSeeds is how many seeds an ordinary run plays. Every planted fault must be caught by one of them, or by a replayed one.
const defaultSeeds = 300

var (
	seed  = flag.Uint64("seed", 0, "run only this seed, and print its transcript")
	seeds = flag.Uint64("seeds", defaultSeeds, "number of seeds to run")
	from  = flag.Uint64("from", 1, "first seed to run")
	first = flag.Bool("first", false, "stop at the first seed that fails")
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(800) // a history keeps little and allocates much
	os.Exit(m.Run())
}

// history plays one seed, as Run and RunGroups do.
type history func(seed uint64, transcript bool) Result

func TestSeeds(t *testing.T) { testSeeds(t, Run, seedCount()) }

func TestGroups(t *testing.T) { testSeeds(t, RunGroups, seedCount()) }

func TestStayingGroups(t *testing.T) { testSeeds(t, RunStayingGroups, (seedCount()+1)/2) }

func seedCount() uint64 {
	if testing.Short() {
		return *seeds / 20
	}
	return *seeds
}

func testSeeds(t *testing.T, run history, n uint64) {
	if *seed != 0 {
		r := run(*seed, true)
		t.Logf("%s\ndigest %x, moved %.2f, settled after %v", r.Transcript, r.Digest, r.Moved, r.Settled)
		if r.Failure != "" {
			t.Fatal(r.Failure)
		}
		return
	}
	for _, r := range play(run, *from, n) {
		if r.Failure != "" {
			t.Errorf("seed %d: %s\n%s", r.Seed, r.Failure, tail(run(r.Seed, true).Transcript))
		}
	}
}

// tail returns the last lines of a transcript. The -seed flag prints all of it.
func tail(transcript string) string {
	lines := strings.Split(transcript, "\n")
	return strings.Join(lines[max(0, len(lines)-25):], "\n")
}

// play plays many seeds on all CPUs.
func play(run history, from, n uint64) []Result {
	results := make([]Result, n)
	var next atomic.Uint64
	var all sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		all.Go(func() {
			for i := next.Add(1) - 1; i < n; i = next.Add(1) - 1 {
				results[i] = run(from+i, false)
				if results[i].Failure != "" && *first {
					next.Store(n)
				}
			}
		})
	}
	all.Wait()
	return results
}

func TestSameSeedIsDeterministic(t *testing.T) {
	testDigests(t, Run)
	testDigests(t, RunGroups)
	testDigests(t, RunStayingGroups)
	testDigests(t, RunBrokerJoins)
	testDigests(t, RunReplacements)
	testDigests(t, RunOutages)
	testDigests(t, RunStoreOutages)
	testDigests(t, RunPairs)
	testDigests(t, RunData)
}

func testDigests(t *testing.T, run history) {
	other := false
	for s := range uint64(5) {
		a, b := run(s+1, false), run(s+1, true)
		if a.Digest != b.Digest {
			t.Errorf("seed %d: two runs have the digests %x and %x, want the same", s+1, a.Digest, b.Digest)
		}
		other = other || a.Digest != run(s+2, false).Digest
	}
	if !other {
		t.Error("all seeds have the same digest, want different histories")
	}
}

// TestSeedsThatOnceFailed replays regression seeds. Each line of a file has a seed and the bug that it found.
func TestSeedsThatOnceFailed(t *testing.T) {
	replay(t, "testdata/seeds", Run)
	replay(t, "testdata/group-seeds", RunGroups)
	replay(t, "testdata/pair-seeds", RunPairs)
	replay(t, "testdata/outage-seeds", RunOutages)
	replay(t, "testdata/store-outage-seeds", RunStoreOutages)
}

func replay(t *testing.T, file string, run history) {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		number, what, _ := strings.Cut(strings.TrimSpace(line), " ")
		s, err := strconv.ParseUint(number, 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		if r := run(s, false); r.Failure != "" {
			t.Errorf("%s: seed %d fails: %s (its original bug: %s)", file, s, r.Failure, what)
		}
	}
}
