package e2e

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// cpuTime returns the CPU time of a process so far, in ticks of 10 ms.
func (c *child) cpuTime(t testing.TB) time.Duration {
	stat := readText(t, fmt.Sprintf("/proc/%d/stat", c.cmd.Process.Pid))
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	user, _ := strconv.Atoi(fields[11])
	system, _ := strconv.Atoi(fields[12])
	return time.Duration(user+system) * 10 * time.Millisecond
}

// BenchmarkManyTenants measures the start of a balancer with a large tenants file, 1,000 appends to it, 20 ms apart, and its list.
func BenchmarkManyTenants(b *testing.B) {
	for _, count := range []int{1_000_000, 10_000_000} {
		b.Run(fmt.Sprint(count), func(b *testing.B) {
			var text strings.Builder
			for i := range count {
				fmt.Fprintf(&text, "customer-%07d,%c\n", i, 'a'+i%2)
			}
			m := newListedCluster(b, 1, text.String())[0]
			started := m.cpuTime(b)
			b.ReportMetric(started.Seconds(), "start-cpu-s")
			client := newClient(b, false)
			var delays []time.Duration
			for i := range 1000 {
				m.addLines(b, fmt.Sprintf("new-%d,b\n", i))
				began := time.Now()
				for i%10 == 0 && statusOf(b, client, m.url(fmt.Sprintf("/new-%d/x", i))) != http.StatusOK {
					time.Sleep(2 * time.Millisecond)
				}
				delays = append(delays, time.Since(began))
				time.Sleep(20 * time.Millisecond)
			}
			b.ReportMetric(slices.Max(delays).Seconds(), "longest-append-s")
			b.ReportMetric((m.cpuTime(b) - started).Seconds(), "appends-cpu-s")
			b.ReportMetric(float64(m.memory(b, "VmRSS:"))/1e6, "MB")
			b.ReportMetric(float64(m.memory(b, "VmHWM:"))/1e6, "peak-MB")
			began := time.Now()
			list := m.must(b, "tenants", "list")
			b.ReportMetric(time.Since(began).Seconds(), "list-s")
			if lines := strings.Count(list, "\n"); lines < count {
				b.Errorf("the list has %d lines, want at least %d", lines, count)
			}
		})
	}
}

// BenchmarkPauseOfAMove moves a tenant 20 times in a cluster of three, with nothing to copy. It reports how long a client of each balancer waits.
func BenchmarkPauseOfAMove(b *testing.B) {
	ms := newListedCluster(b, 3, "acme,a\n")
	var pauses []time.Duration
	for i := range 20 {
		ctx, stop := context.WithCancel(b.Context())
		longest := make([]time.Duration, len(ms))
		var clients sync.WaitGroup
		for j, m := range ms {
			client := newClient(b, false)
			clients.Go(func() {
				for tick := time.Tick(5 * time.Millisecond); ctx.Err() == nil; <-tick {
					began := time.Now()
					if status := statusOf(b, client, m.url("/acme/x")); status != http.StatusOK {
						b.Errorf("status %d during a move", status)
					}
					longest[j] = max(longest[j], time.Since(began))
				}
			})
		}
		node := string(rune('b' - i%2))
		for _, m := range ms {
			m.addLines(b, "acme,held\n")
		}
		ms[0].must(b, "keys", "wait-held", "acme")
		for _, m := range ms {
			m.addLines(b, "acme,"+node+"\n")
		}
		for _, m := range ms {
			m.awaitTenant(b, "acme", node)
		}
		stop()
		clients.Wait()
		pauses = append(pauses, slices.Max(longest))
	}
	slices.Sort(pauses)
	b.ReportMetric(pauses[len(pauses)/2].Seconds(), "median-pause-s")
	b.ReportMetric(slices.Max(pauses).Seconds(), "longest-pause-s")
}
