package peers

import (
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/cluster/gossip"
	"roost/internal/core"
	"roost/internal/traffic/rate"
)

func TestRateReportsPassOnlyBetweenBalancers(t *testing.T) {
	n, limiter, start := newNetwork(t), rate.New([2]uint64{1, 3}), time.Now()
	limiter.Enable()
	lb := n.peer('a', func(o *Options) { o.Rates, o.RatesStart = limiter, start })
	var toAgent, toBalancer atomic.Int64
	count := func(into *atomic.Int64) func(core.Incarnation, string, []byte) {
		return func(_ core.Incarnation, topic string, _ []byte) {
			if topic == rate.Topic {
				into.Add(1)
			}
		}
	}
	agent := n.member('b', gossip.Options{Self: core.Member{Roles: core.Agent}, Datagram: count(&toAgent)})
	other := n.member('c', gossip.Options{Self: core.Member{Roles: core.Balancer}, Datagram: count(&toBalancer)})
	n.join(lb, agent)
	n.join(lb, other)
	n.awaitMembers(lb, 3)

	rt := &core.Route{Rates: []core.Rate{{Count: 100_000, Per: time.Hour, Burst: 100_000, ByKey: true}}}
	rate.Compile([]*core.Route{rt})
	refused := func(key core.KeyHash) bool {
		return limiter.Take(rt, true, rate.Key(&core.Key{Hash: key}), int64(time.Since(start))) > 0
	}
	exhaust := func(from *gossip.Cluster, key core.KeyHash) {
		report := rate.Report{Sent: 1, Totals: []rate.Total{{Bucket: uint64(key) ^ rt.Rates[0].ID, Cost: int64(2 * time.Hour)}}}
		if err := from.Broadcast(rate.Topic, report.Encode()); err != nil {
			t.Fatal(err)
		}
	}
	n.await("a balancer's report is applied", func() bool {
		exhaust(agent, 1)
		exhaust(other, 2)
		return refused(2)
	})
	for range 50_000 {
		limiter.Take(rt, true, rate.Client(netip.IPv6Loopback()), int64(time.Since(start)))
	}
	n.await("a busy bucket is reported", func() bool {
		exhaust(agent, 1)
		limiter.Take(rt, true, rate.Client(netip.IPv6Loopback()), int64(time.Since(start)))
		return toBalancer.Load() >= 3
	})
	if refused(1) || toAgent.Load() > 0 {
		t.Errorf("an agent's report was applied, or the agent received %d", toAgent.Load())
	}
}
