package peers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/plan/place"
	"roost/internal/plan/replica"
	"roost/internal/plan/wire"
)

const (
	// startTimeout is the longest that startup waits for the cluster's current tables. Without
	// them a balancer would place keys on its own and have to move them once the tables arrive.
	startTimeout = 3 * time.Second
	// startCheckEvery is the polling interval of that wait.
	startCheckEvery = 20 * time.Millisecond
	// requestTimeout is the timeout for a request. Fetching the largest cluster's tables takes a
	// second.
	requestTimeout = 5 * time.Second
	// fetchers is the number of concurrent table fetches, so that an unresponsive balancer does not
	// block fetches from others.
	fetchers = 3
	// retryEvery is the retry interval for edits that could not be fetched or merged.
	retryEvery = 2 * time.Second
)

// WaitForTables waits until this balancer has the latest tables in effect on its peers, for at most
// startTimeout.
func (p *Peers) WaitForTables(ctx context.Context) { p.WaitAtStart(ctx, p.hasLatest) }

// WaitAtStart delays startup until done returns true, for at most startTimeout. It does not wait if
// gossip is not running.
func (p *Peers) WaitAtStart(ctx context.Context, done func() bool) {
	if p.Cluster() == nil {
		return // no gossip, or the process being replaced has saved its state
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	tick := time.NewTicker(startCheckEvery)
	defer tick.Stop()
	for !done() {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (p *Peers) hasLatest() bool {
	var inForce core.Epoch
	if m := p.o.Tables.InForce(); m != nil {
		inForce = m.Epoch
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, e := range p.epochs {
		if e.Compare(inForce) > 0 {
			return false
		}
	}
	return len(p.balancers) > 0 && len(p.epochs) == len(p.balancers)
}

// Fetch schedules a fetch of the tables in effect on another balancer. It never blocks, provided
// that only the control loop calls it.
func (p *Peers) Fetch(from core.MemberID) {
	select {
	case <-p.fetches: // discard a fetch that has not started yet
	default:
	}
	p.fetches <- from
}

func (p *Peers) fetchTables(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case from := <-p.fetches:
			if err := p.fetchFrom(ctx, from); err != nil && ctx.Err() == nil {
				p.o.Log.Info("failed to fetch a peer's tables; retrying", "member", string(from), "error", err)
			}
		}
	}
}

func (p *Peers) fetchFrom(ctx context.Context, from core.MemberID) error {
	have := map[core.PoolID]core.Digest{}
	if m := p.o.Tables.InForce(); m != nil {
		have = m.Tables
	}
	body, err := p.ask(ctx, from, wire.Question{Tables: &wire.Tables{Have: have}})
	if err != nil {
		return err
	}
	a, err := wire.DecodeAnswer(body)
	if err != nil {
		return err
	}
	missing := missingPools(a.Manifest, have)
	if len(missing) != len(a.Tables) {
		return fmt.Errorf("peer sent %d tables, expected %d", len(a.Tables), len(missing))
	}
	var tables []*core.Table
	for i, sent := range a.Tables {
		t, err := p.decode(sent, have[missing[i]])
		if err != nil {
			return fmt.Errorf("read the table of pool %q: %w", missing[i], err)
		}
		tables = append(tables, t)
	}
	return p.control.Handle(ctx, control.ManifestReceived{Manifest: a.Manifest, Tables: tables})
}

// decode decodes a table that was sent either in full or as a delta against the local table with
// digest have.
func (p *Peers) decode(sent wire.EncodedTable, have core.Digest) (*core.Table, error) {
	if !sent.Delta {
		return place.Decode(sent.Bytes)
	}
	old := p.o.Tables.Get(have)
	if old == nil {
		return nil, errors.New("base table of the delta is no longer cached")
	}
	return place.Patch(old.Table, sent.Bytes)
}

// missingPools returns the sorted IDs of the pools in m whose tables are not in have.
func missingPools(m *core.Manifest, have map[core.PoolID]core.Digest) (ids []core.PoolID) {
	for _, id := range slices.Sorted(maps.Keys(m.Tables)) {
		if have[id] != m.Tables[id] {
			ids = append(ids, id)
		}
	}
	return ids
}

// ErrUnusable marks a peer's edits as unusable in a way that fetching them again would not fix.
var ErrUnusable = errors.New("unusable edits")

// compareEdits records the digest of another balancer's edits, and triggers a fetch if it differs
// from ours.
func (p *Peers) compareEdits(from core.Member, d core.Digest) {
	if p.o.Merge == nil || from.Roles&core.Balancer == 0 {
		return
	}
	p.mu.Lock()
	p.edits[from.ID] = d
	differs := d != p.ownEdits
	p.mu.Unlock()
	if differs {
		p.wakeFetch()
	}
}

func (p *Peers) wakeFetch() {
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

// differing returns the balancers whose edits differ from ours, with the digests of their edits.
func (p *Peers) differing() map[core.MemberID]core.Digest {
	p.mu.Lock()
	defer p.mu.Unlock()
	differing := maps.Clone(p.edits)
	maps.DeleteFunc(differing, func(_ core.MemberID, d core.Digest) bool { return d == p.ownEdits })
	return differing
}

// fetchEdits fetches and merges the edits of other balancers whenever they differ from ours. An
// unresponsive balancer does not block fetches from others.
func (p *Peers) fetchEdits(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	var asked sync.Map    // digests being fetched, so that each is fetched from only one balancer
	var reported sync.Map // last ErrUnusable text by member, so that it is logged once
	for {
		differing := p.differing()
		var retry <-chan time.Time
		if len(differing) > 0 {
			retry = time.After(retryEvery)
		}
		for id, d := range differing {
			if _, busy := asked.LoadOrStore(d, true); busy {
				continue
			}
			running.Go(func() {
				switch err := p.mergeFrom(ctx, id); {
				case err == nil:
					reported.Delete(id)
				case errors.Is(err, ErrUnusable):
					if was, known := reported.Swap(id, err.Error()); !known || was != err.Error() {
						p.o.Log.Error("failed to apply a peer's edits", "member", string(id), "error", err)
					}
				case ctx.Err() == nil:
					p.o.Log.Debug("failed to fetch a peer's edits; retrying", "member", string(id), "error", err)
				}
				asked.Delete(d)
				for _, now := range p.differing() {
					if now != d {
						p.wakeFetch() // the edits changed during the fetch
						break
					}
				}
			})
		}
		select {
		case <-ctx.Done():
			return
		case <-p.changed:
		case <-retry:
		}
	}
}

func (p *Peers) mergeFrom(ctx context.Context, id core.MemberID) error {
	body, err := p.ask(ctx, id, wire.Question{Edits: true})
	if err != nil {
		return err
	}
	theirs, err := replica.Decode(body)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnusable, err)
	}
	return p.o.Merge(ctx, theirs)
}

func (p *Peers) ask(ctx context.Context, whom core.MemberID, q wire.Question) ([]byte, error) {
	return p.askEncoded(ctx, whom, q.Encode())
}

func (p *Peers) askEncoded(ctx context.Context, whom core.MemberID, question []byte) ([]byte, error) {
	cluster := p.Cluster()
	if cluster == nil {
		return nil, fmt.Errorf("request to %s: gossip is not running", whom)
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return cluster.Ask(ctx, whom, question)
}

// answer handles a request from another member.
func (p *Peers) answer(ctx context.Context, from core.MemberID, question []byte) ([]byte, error) {
	q, err := wire.DecodeQuestion(question)
	switch {
	case err != nil:
		return nil, err
	case q.Tables != nil:
		return p.answerTables(q.Tables.Have)
	case q.Edits:
		e := p.o.Edits()
		if e == nil {
			return nil, errors.New("this balancer has just started: try again")
		}
		return replica.Encode(e)
	case q.Keys:
		return json.Marshal(p.fingerprints())
	case q.Announced && p.o.Announced != nil:
		return json.Marshal(announcedBy(from, p.o.Announced()))
	case q.Forget != "":
		return nil, p.control.Handle(ctx, control.MemberForgotten{Member: q.Forget})
	}
	return p.answerTopic(ctx, question)
}

// announcedBy returns the parts of the services that come from one agent.
func announcedBy(agent core.MemberID, all []core.AnnouncedStatus) (own []core.AnnouncedStatus) {
	for _, s := range all {
		s.Nodes = slices.DeleteFunc(slices.Clone(s.Nodes), func(n core.AnnouncedNode) bool { return n.From != agent })
		s.LeftOut = slices.DeleteFunc(slices.Clone(s.LeftOut), func(l core.LeftOut) bool { return l.From != agent })
		if len(s.Nodes)+len(s.LeftOut) > 0 {
			own = append(own, s)
		}
	}
	return own
}

// answerTables encodes the current manifest and its tables that are not in have. It uses a delta if
// the requester's version of a table is still cached.
func (p *Peers) answerTables(have map[core.PoolID]core.Digest) ([]byte, error) {
	m := p.o.Tables.InForce()
	if m == nil {
		return nil, errors.New("no tables are installed yet")
	}
	a := wire.Answer{Manifest: m}
	for _, id := range missingPools(m, have) {
		t := p.o.Tables.Get(m.Tables[id])
		if t == nil {
			return nil, errors.New("the tables have just changed: try again")
		}
		// Patch rejects a delta if the number of slots has changed.
		if old := p.o.Tables.Get(have[id]); old != nil && old.Table.SlotBits == t.Table.SlotBits {
			a.Tables = append(a.Tables, wire.EncodedTable{Delta: true, Bytes: place.Delta(old.Table, t.Table)})
			continue
		}
		a.Tables = append(a.Tables, wire.EncodedTable{Bytes: t.Encode()})
	}
	return a.Encode()
}
