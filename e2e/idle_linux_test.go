package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"roost/internal/machine/idle"
	"roost/internal/testkit/waittest"
)

// wakeUps returns how often the threads of the process have gone to sleep. Preemptions do not count,
// because they depend on other processes.
func (c *child) wakeUps(t testing.TB) (total int64) {
	t.Helper()
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", c.cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	for _, thread := range threads {
		status := readText(t, filepath.Join("/proc", thread.Name(), "status"))
		_, count, _ := strings.Cut(status, "\nvoluntary_ctxt_switches:")
		var n int64
		if _, err := fmt.Sscan(count, &n); err != nil {
			t.Fatalf("read the context switches of thread %s: %v", thread.Name(), err)
		}
		total += n
	}
	return total
}

func TestIdleBalancerRarelyWakesUp(t *testing.T) {
	t.Parallel()
	const perSecond = 5
	b := serveConfig(t, 1, fmt.Sprintf(`
listeners: { in: { address: "127.0.0.1:0" } }
pools: { app: { nodes: [ %q ], health: { probe: none } } }
admin: { listen: ADMIN }
`, newNode(t, echo("n1"))))
	client := newClient(t, false)
	get(t, client, b.url("/")) // leaves idle connections on both sides

	// Look for a whole period with few wake-ups. The first seconds after a request have many.
	const seconds = int(idle.Period / time.Second)
	var counts []int64
	for tick := time.Tick(time.Second); ; <-tick {
		counts = append(counts, b.wakeUps(t))
		last := len(counts) - 1
		if last < seconds {
			continue
		}
		n := counts[last] - counts[last-seconds]
		if n <= int64(perSecond*seconds) {
			t.Logf("%d wake-ups in %v", n, idle.Period)
			break
		}
		if last == 4*seconds {
			t.Fatalf("%d wake-ups in %v, want at most %d a second; totals by second: %v", n, idle.Period, perSecond, counts)
		}
	}

	get(t, client, b.url("/"))
	waittest.Until(t, func() string { // a request is counted after its response is sent
		if n := b.status(t).Pools[0].Nodes[0].Requests; n != 2 {
			return fmt.Sprintf("the node has served %d requests, want 2", n)
		}
		return ""
	})
}
