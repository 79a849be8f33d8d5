package keysync

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"roost/internal/cluster/gossip"
	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/machine/upgrade"
)

// Updates reach the other balancers within a tenth of a second, but the request after a login comes
// sooner. So a balancer asks the others about a session that it does not know. The balancer that
// learned the session did so before it sent the response, and thus before it is asked.

const (
	// maxRecalls limits the requests that wait for a round. Further ones go by the table at once.
	maxRecalls = 4096
	// maxRounds limits the concurrent rounds. Only in an upgrade do they last long enough to reach it.
	maxRounds = int(callTimeout/recallEvery) + 10
	// callTimeout limits one question to a peer.
	callTimeout = time.Second
	// upgradeTimeout limits a round during an upgrade. A balancer then has no gossip for up to 0.4 s, or
	// for over a second on an overloaded machine.
	upgradeTimeout = 3 * time.Second
	// recallEvery is the least time from the start of one round to the next. It limits the work that
	// clients with made-up cookies cause.
	recallEvery = 10 * time.Millisecond
	// askAgainAfter is the pause after a balancer was unreachable.
	askAgainAfter = 25 * time.Millisecond
	// returnsWithin is how long an upgrade is assumed to last.
	returnsWithin = 2 * time.Second
)

// recall is a request that waits for the node of its key.
type recall struct {
	pool     core.PoolID
	key      core.KeyHash
	deadline time.Time // unless a balancer is being upgraded
	done     func()
}

// HasOthers reports whether other balancers or processes may know sessions. It takes no lock.
func (k *Keys) HasOthers() bool {
	return k.hasPeers.Load() || k.replacingAt.Load() != nil || k.successor.Load() != nil || k.o.Older.Exist() || !k.o.ReachesAll()
}

// Recall asks the others for a key. It calls done when one of them has the key, all have responded,
// or the timeout has passed. An upgrade extends the timeout. If too many keys are waiting, it returns
// false instead. It does not block.
func (k *Keys) Recall(pool core.PoolID, key core.KeyHash, timeout time.Duration, done func()) bool {
	select {
	case k.recalls <- recall{pool, key, time.Now().Add(timeout), done}:
		return true
	default:
		k.sendByTable(pool, key)
		return false
	}
}

// sendByTable prevents a choice by load for a key that another balancer may know. It takes no lock.
func (k *Keys) sendByTable(pool core.PoolID, key core.KeyHash) {
	if p := k.o.Snapshot.Load().Pool(pool); p != nil {
		if m, ok := keymemory.Of(p); ok {
			m.Propose(key, core.NoNode)
		}
	}
}

// runRecalls handles the waiting requests in rounds until ctx is done. A request cannot join a round
// that has begun, because its session may be newer than the responses. Rounds overlap, so that a peer that
// does not respond does not delay the questions to the others.
func (k *Keys) runRecalls(ctx context.Context) {
	var rounds sync.WaitGroup
	defer rounds.Wait()
	slots := make(chan struct{}, maxRounds)
	for {
		slots <- struct{}{} // rounds end with ctx
		var round []recall
		select {
		case <-ctx.Done():
			return
		case r := <-k.recalls:
			round = append(round, r)
		}
		next := time.NewTimer(recallEvery)
		for len(k.recalls) > 0 && len(round) < maxRecalls {
			round = append(round, <-k.recalls)
		}
		rounds.Go(func() {
			k.recallRound(ctx, round, true)
			<-slots
		})
		select {
		case <-ctx.Done():
		case <-next.C:
		}
	}
}

// recallRound asks for the keys of a round, and calls each done. Linked processes are asked only if
// linked is set.
func (k *Keys) recallRound(ctx context.Context, round []recall, linked bool) {
	ctx, cancel := context.WithTimeout(ctx, upgradeTimeout)
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	var question recallQuestion
	for _, r := range round {
		question.add(r.pool, r.key)
	}
	answers := make(chan [][]byte)
	pending := 0
	ask := func(f func() [][]byte) {
		pending++
		asking.Go(func() {
			select {
			case answers <- f():
			case <-ctx.Done():
			}
		})
	}
	called := map[*upgrade.Link]bool{}
	asked := map[core.MemberID]bool{}
	tick := time.NewTicker(askAgainAfter)
	defer tick.Stop()
	failed := false   // some question has failed
	answered := false // all balancers and processes have responded
	end := func(r recall) {
		if !answered && !k.knows(r) {
			k.sendByTable(r.pool, r.key)
		}
		r.done()
	}
	for len(round) > 0 && ctx.Err() == nil {
		awaitsSuccessor := linked && k.awaitsSuccessor()
		peers, complete := k.reachablePeers()
		upgrading := k.upgrading()
		for _, l := range k.links() {
			if linked && !called[l] {
				called[l] = true
				ask(func() [][]byte { return callProcess(ctx, l, processRequest{Recall: question}) })
			}
		}
		for _, m := range peers {
			if !asked[m.ID] {
				asked[m.ID] = true
				ask(func() [][]byte { return k.askPeer(ctx, m.ID, question) })
			}
		}
		if pending == 0 && (complete || !upgrading) && !awaitsSuccessor {
			answered = complete && !failed
			break
		}
		select {
		case batches := <-answers:
			pending--
			failed = failed || len(batches) < len(question)
			k.merge(batches, false)
		case <-tick.C:
		case <-ctx.Done():
		}
		round = slices.DeleteFunc(round, func(r recall) bool {
			// An update may also have brought the key.
			ended := k.knows(r) || (!time.Now().Before(r.deadline) && !k.upgrading())
			if ended {
				end(r)
			}
			return ended
		})
	}
	for _, r := range round {
		end(r)
	}
}

// upgrading reports whether a process is about to become reachable that may know sessions: in an upgrade
// of this or another balancer, or just after this one's start.
func (k *Keys) upgrading() bool {
	if k.awaitsSuccessor() || k.successor.Load() != nil || time.Since(*k.upgradeAt.Load()) < returnsWithin {
		return true
	}
	cluster := k.o.Peers.Cluster()
	return cluster != nil && time.Since(cluster.LastHandover()) < returnsWithin
}

// knows reports whether the key of r needs no further question.
func (k *Keys) knows(r recall) (known bool) {
	k.withSharer(func(s *keymemory.Sharer, now mono.Time) {
		m, ok := s.Memory(r.pool)
		known = !ok || m.Get(r.key, now).Found
	})
	return known
}

// reachablePeers returns the balancers to ask. complete is false while another is missing.
func (k *Keys) reachablePeers() (_ []core.Member, complete bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.successor.Load() != nil {
		return nil, true // the successor has the gossip port, and asks them
	}
	return k.balancers, !k.missesPeer && k.o.ReachesAll()
}

// AskPeers is a recall without concurrency, for a simulation whose peers respond at once.
func (k *Keys) AskPeers(pool core.PoolID, key core.KeyHash) {
	peers, _ := k.reachablePeers()
	for _, m := range peers {
		k.merge(k.askPeer(context.Background(), m.ID, recallQuestion{pool: {key}}), false)
	}
}

// recallQuestion lists keys by pool.
type recallQuestion map[core.PoolID][]core.KeyHash

func (q *recallQuestion) add(pool core.PoolID, key core.KeyHash) {
	if *q == nil {
		*q = recallQuestion{}
	}
	(*q)[pool] = append((*q)[pool], key)
}

// askPeer returns a balancer's choices for the keys, as encoded batches.
func (k *Keys) askPeer(ctx context.Context, peer core.MemberID, question recallQuestion) (batches [][]byte) {
	for pool, keys := range question {
		for {
			attempt, cancel := context.WithTimeout(ctx, callTimeout) // a replaced process may never respond
			body, err := k.sender.Call(attempt, peer, keymemory.Request{Pool: pool, Keys: keys})
			cancel()
			if err == nil {
				batches = append(batches, body)
			}
			if err == nil || isFinal(err) {
				break
			}
			if errors.Is(err, gossip.ErrRefused) { // the peer is being replaced
				k.upgradeAt.Store(new(time.Now()))
			}
			select {
			case <-ctx.Done():
				return batches
			case <-time.After(askAgainAfter):
			}
		}
	}
	return batches
}

// isFinal reports whether a peer would refuse the question again, as it does if it remembers no keys
// in the pool. Only the text of a peer's error arrives.
func isFinal(err error) bool {
	return errors.Is(err, gossip.ErrRefused) && !strings.HasSuffix(err.Error(), errReplaced.Error())
}

// merge adds encoded batches to the memories. With adopt, they are passed on to the other balancers.
func (k *Keys) merge(batches [][]byte, adopt bool) {
	k.withSharer(func(s *keymemory.Sharer, now mono.Time) {
		for _, encoded := range batches {
			b, err := keymemory.Decode(encoded)
			m, ok := s.Memory(b.Pool)
			switch {
			case err != nil || !ok:
			case adopt:
				m.Adopt(b, now)
			default:
				m.Merge(b, 0, now)
			}
		}
	})
}
