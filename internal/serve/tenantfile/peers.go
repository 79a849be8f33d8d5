package tenantfile

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"roost/internal/cluster/peers"
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tenants"
)

const (
	callTimeout = 2 * time.Second
	// retryAfter is the pause before entries are fetched again that could not be.
	retryAfter = time.Second
	// catchUpLimit is how long a start waits for the other balancers' entries.
	catchUpLimit = 3 * time.Second
)

// summaries is what a balancer publishes. It lacks the pools without any entries.
type summaries map[core.PoolID]tenants.Summary

// question is a call of another balancer. Without Entries or Hold, it asks for the summaries.
type question struct {
	Pool    core.PoolID       `json:"pool,omitempty"`
	Entries *tenants.Question `json:"entries,omitempty"`
	Hold    *hold             `json:"hold,omitempty"`
}

// inbox has the latest summaries of each balancer. It has a lock of its own, because gossip must not wait for a file.
type inbox struct {
	mu      sync.Mutex
	latest  map[core.MemberID]summaries
	arrived chan struct{}
}

func (in *inbox) put(from core.MemberID, s summaries) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.latest == nil {
		in.latest = map[core.MemberID]summaries{}
	}
	in.latest[from] = s
	signal(in.arrived)
}

// take returns the summaries. It keeps those of reachable balancers, for the pools that a reload may add.
func (in *inbox) take(reachable []core.MemberID) map[core.MemberID]summaries {
	in.mu.Lock()
	defer in.mu.Unlock()
	all := maps.Clone(in.latest)
	maps.DeleteFunc(in.latest, func(id core.MemberID, _ summaries) bool { return !slices.Contains(reachable, id) })
	return all
}

func (k *Keeper) newTopic() peers.Topic {
	return peers.Topic{Name: "tenants", Answer: peers.Answerer(k.answer), FrequentCalls: true,
		Members: func(balancers []core.Member, changed bool) {
			if len(balancers) > 0 && changed {
				k.hasMetPeer.Store(true)
				signal(k.heard.arrived)
			}
		},
		Published: func(from core.Member, body []byte) {
			var s summaries
			if from.Roles&core.Balancer != 0 && json.Unmarshal(body, &s) == nil {
				k.heard.put(from.ID, s)
			}
		}}
}

func (k *Keeper) summaries() summaries {
	all := summaries{}
	for id, p := range k.pools {
		if p.list != nil && (p.Accepted.Count > 0 || p.Remaps > 0) {
			all[id] = p.list.Summary(p.Remaps)
		}
	}
	return all
}

var errNoList = errors.New("this balancer has no list of that pool")

func (k *Keeper) answer(ctx context.Context, q question) ([]byte, error) {
	if q.Hold != nil {
		return json.Marshal(k.holdAnswer(ctx, q.Pool, *q.Hold))
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	switch p := k.pools[q.Pool]; {
	case q.Entries == nil:
		return json.Marshal(k.summaries())
	case p == nil || p.list == nil:
		return nil, errNoList
	default:
		return json.Marshal(p.list.Answer(*q.Entries, p.Remaps))
	}
}

// call asks another balancer, and decodes its answer.
func (k *Keeper) call(ctx context.Context, member core.MemberID, q question, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	text, err := k.topic.Call(ctx, member, q)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, answer)
}

// CatchUp applies the last new lines, and compares the lists with those of all reachable balancers. Call it just before
// traffic is accepted, because tenants may have moved while this balancer was away.
func (k *Keeper) CatchUp(ctx context.Context) {
	k.Poll()
	k.mu.Lock()
	keepsData := len(k.pools) > 0
	k.mu.Unlock()
	if !keepsData {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpLimit)
	defer cancel()
	var calls sync.WaitGroup
	for _, member := range k.o.Peers.Balancers() {
		calls.Go(func() {
			var s summaries
			if k.call(ctx, member, question{}, &s) == nil {
				k.heard.put(member, s)
			}
		})
	}
	calls.Wait()
	k.compare(ctx)
}

func (k *Keeper) followPeers(ctx context.Context) {
	var later <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-k.heard.arrived:
		case <-later:
		}
		later = nil
		if !k.compare(ctx) {
			later = time.After(retryAfter)
		}
	}
}

// compare takes the new summaries, and fetches the entries that this balancer lacks. It reports whether no peer is ahead.
func (k *Keeper) compare(ctx context.Context) (isLevel bool) {
	reachable := k.o.Peers.Balancers()
	k.hear(k.heard.take(reachable))
	var fetches sync.WaitGroup
	for _, member := range reachable {
		fetches.Go(func() { k.fetch(ctx, member) })
	}
	fetches.Wait()

	k.mu.Lock()
	defer k.mu.Unlock()
	isLevel = true
	for _, p := range k.pools {
		clear(p.asking)
		k.apply(p, mono.Now())
		isLevel = isLevel && len(p.Peers) == 0
	}
	k.share()
	return isLevel
}

func (k *Keeper) hear(all map[core.MemberID]summaries) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for member, lists := range all {
		for id, summary := range lists {
			p := k.pools[id]
			if p == nil {
				continue
			}
			peer := p.peer(member)
			p.asking[member] = p.list != nil && !peer.BlocksAll(p.list)
			peer.Hear(summary)
		}
	}
}

func (p *pool) peer(member core.MemberID) *tenants.Peer {
	if p.Peers == nil {
		p.Peers = map[core.MemberID]*tenants.Peer{}
	}
	if p.Peers[member] == nil {
		p.Peers[member] = &tenants.Peer{}
	}
	return p.Peers[member]
}

// fetch gets the entries of one balancer for all pools, and stops at the first failure.
func (k *Keeper) fetch(ctx context.Context, member core.MemberID) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, p := range slices.Collect(maps.Values(k.pools)) {
		for peer := p.Peers[member]; peer != nil && p.list != nil; {
			q, lacksSome := peer.Ask(p.list)
			if !lacksSome {
				break
			}
			before := *peer
			var page tenants.Page
			k.mu.Unlock()
			err := k.call(ctx, member, question{Pool: p.id, Entries: &q}, &page)
			k.mu.Lock()
			if errors.Is(err, context.DeadlineExceeded) {
				return
			}
			isObsolete := k.pools[p.id] != p || p.Peers[member] != peer || peer.Fetched != before.Fetched
			if err != nil || isObsolete {
				break
			}
			peer.Learn(k.own(p), page)
			k.apply(p, mono.Now())
			if peer.Fetched == before.Fetched && peer.Summary == before.Summary {
				break
			}
		}
	}
}

// reviewPeers forgets the claims and the peers that the pool's list has caught up with.
func (k *Keeper) reviewPeers(p *pool) {
	own := k.own(p)
	for member, peer := range p.Peers {
		peer.Review(own)
		switch {
		case !peer.IsAhead(p.list):
			delete(p.Peers, member)
			delete(p.aheadSince, member)
		case p.aheadSince[member].IsZero():
			p.aheadSince[member] = time.Now()
		}
	}
}
