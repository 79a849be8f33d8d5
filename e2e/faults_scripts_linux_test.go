package e2e

import (
	"net/http"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// BenchmarkSingleFaults injects the faults that clients must not notice, each alone, and allows only the documented time for agreement.
func BenchmarkSingleFaults(b *testing.B) {
	for _, s := range []struct{ store, faults string }{
		{"gossip", "full-disk,empty-disk,no-nodes,isolate"},
		{"postgres", "full-disk,no-store,store-down"},
	} {
		b.Run(s.store, func(b *testing.B) {
			benchmark(b, func(t testing.TB) {
				c := startFaultCluster(t, s.store, agreementTime)
				for i, f := range faultsFor(t, s.store, s.faults) {
					c.play(faultRound{faults: []fault{f}, victims: []int{1}, duration: 8 * time.Second, seed: uint64(i)})
				}
			})
		})
	}
}

// BenchmarkLeaderFailure measures how long the other balancers need to notice that the leader has failed, and to replace it.
func BenchmarkLeaderFailure(b *testing.B) {
	crash := func(_ *faultCluster, m *faultMachine) { m.signal(syscall.SIGKILL) }
	silence := func(c *faultCluster, m *faultMachine) {
		m.signal(syscall.SIGSTOP)
		c.site.drop(m.name, "meta l4proto { tcp, udp }")
	}
	for _, s := range []struct {
		name, store string
		fail        func(*faultCluster, *faultMachine)
		replaced    time.Duration
	}{
		{"gossip/crash", "gossip", crash, 6 * time.Second},
		{"gossip/silence", "gossip", silence, 6 * time.Second},
		{"etcd/crash", "etcd", crash, 8 * time.Second},
		{"postgres/silence", "postgres", silence, 8 * time.Second},
	} {
		b.Run(s.name, func(b *testing.B) {
			benchmark(b, func(t testing.TB) {
				c := startFaultCluster(t, s.store, agreementTime)
				machines := c.leaderFirst()
				leader := core.MemberID(machines[0].name)
				if c.database != nil {
					c.traffic.allow(strictRefusal, nil)
				}
				c.traffic.withdraw(machines[0])
				failed := time.Now()
				s.fail(c, machines[0])
				var pin sync.WaitGroup
				defer pin.Wait()
				pin.Go(func() {
					status, _, body, err := machines[1].api.call(patience, http.MethodPut, "/api/v1/pools/web/pins", `{"key": "k0", "nodes": ["n2"]}`)
					if status != http.StatusOK {
						t.Errorf("pin a key while there is no leader: status %d, body %q, error %v; want 200", status, body, err)
					}
				})
				var noticed, replaced time.Duration
				waittest.For(t, "the other balancers detect the failed leader and replace it", func() bool {
					missed := true
					led := true
					for _, m := range machines[1:] {
						members := m.api.status(t).Members
						missed = missed && slices.ContainsFunc(members.Members, func(m core.MemberStatus) bool { return m.ID == leader && !m.Heard })
						led = led && members.Leader != "" && members.Leader != leader
					}
					if missed && noticed == 0 {
						noticed = time.Since(failed)
					}
					if led && replaced == 0 {
						replaced = time.Since(failed)
					}
					return missed && led
				})
				measureTime(t, "noticed", noticed, 6*time.Second)
				measureTime(t, "replaced", replaced, s.replaced)
				c.expect("routing", agreementTime, c.routesDiffer)
				waittest.For(t, "the pin is in effect", func() bool {
					return slices.ContainsFunc(machines[2].api.status(t).Pools, func(p core.PoolStatus) bool { return p.Pins == 1 })
				})
			})
		})
	}
}
