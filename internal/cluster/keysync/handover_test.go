package keysync

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/cluster/gossip"
	"roost/internal/cluster/peers/peerstest"
	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/testkit/waittest"
)

// The control loop learns of a returning balancer before the topics do.
func TestRecallIsIncompleteUntilAReturnedPeerIsListed(t *testing.T) {
	var reachesAll atomic.Bool
	o, _ := newOptions(t, "")
	o.ReachesAll = reachesAll.Load
	k := New(o)
	k.setBalancers(nil, true)
	reachesAll.Store(true)
	if _, complete := k.reachablePeers(); complete || !k.HasOthers() {
		t.Errorf("before the peer is listed: complete = %t, HasOthers = %t; want false and true", complete, k.HasOthers())
	}
	k.setBalancers([]core.Member{{ID: "b"}}, true)
	if peers, complete := k.reachablePeers(); !complete || len(peers) != 1 {
		t.Errorf("once the peer is listed: reachablePeers() = %v, %t; want one peer and true", peers, complete)
	}
}

func TestProcessThatIsBeingReplacedMakesPeersRetry(t *testing.T) {
	a, replaced, m := startRecalling(t, 'a')
	b, keys, _ := startRecalling(t, 'b')
	peerstest.Join(t, a, b.Cluster())
	waittest.For(t, "b lists a", keys.HasOthers)
	peers, _ := keys.reachablePeers()
	waittest.For(t, "balancer a refuses a call with a temporary error", func() bool {
		replaced.Replacing()
		_, err := keys.sender.Call(t.Context(), peers[0].ID, keymemory.Request{Pool: m.Pool(), Keys: []core.KeyHash{firstKey}})
		return errors.Is(err, gossip.ErrRefused) && !isFinal(err)
	})
	if _, err := keys.sender.Call(t.Context(), peers[0].ID, keymemory.Request{Pool: "unknown"}); !isFinal(err) {
		t.Errorf("a call for an unknown pool failed with %v, want a final refusal", err)
	}
}

func TestRecallWaitsLongerOnlyDuringAnUpgrade(t *testing.T) {
	const timeout = 200 * time.Millisecond
	for name, c := range map[string]struct {
		peers     []core.Member
		upgrading bool
		want      time.Duration
	}{
		"silent peer":               {[]core.Member{{ID: "silent"}}, false, timeout},
		"missing peer":              {nil, false, 0},
		"silent peer in an upgrade": {[]core.Member{{ID: "silent"}}, true, returnsWithin},
		"missing peer at the start": {nil, true, returnsWithin},
	} {
		synctest.Test(t, func(t *testing.T) {
			o, m := newOptions(t, "")
			o.ReachesAll = func() bool { return c.peers != nil }
			k := New(o)
			if !c.upgrading {
				time.Sleep(returnsWithin)
			}
			k.setBalancers(c.peers, true)
			go k.Run(t.Context())
			began := time.Now()
			ended := make(chan time.Duration, 3)
			for i := range 3 { // each arrives during the round of the last
				time.AfterFunc(time.Duration(i)*2*askAgainAfter, func() {
					k.Recall(m.Pool(), firstKey, timeout, func() { ended <- time.Since(began) })
				})
			}
			for i := range 3 {
				want := c.want
				if !c.upgrading {
					want += time.Duration(i) * 2 * askAgainAfter
				}
				if took := <-ended; took != want {
					t.Errorf("%s: recall %d ended after %v, want %v", name, i, took, want)
				}
			}
		})
	}
}
