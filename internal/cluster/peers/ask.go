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

	"roost"
	"roost/internal/plan/control"
	"roost/internal/plan/place"
	"roost/internal/plan/replica"
	"roost/internal/plan/wire"
)

const (
	// startPatience is how long a start waits for what the others have in force. A balancer that does not know it would place keys by
	// itself, and move them when it hears.
	startPatience = 3 * time.Second
	// startCheckEvery is how often it looks whether it has that.
	startCheckEvery = 20 * time.Millisecond
	// askLimit bounds a question: the largest cluster's tables take a second.
	askLimit = 5 * time.Second
	// fetchers is how many balancers are asked for their tables at once: one that does not answer must not keep the others from it.
	fetchers = 3
	// retryEvery is how soon edits that could not be had or merged are asked for again.
	retryEvery = 2 * time.Second
)

// WaitForTables waits until this balancer has what the others have in force, or there are no others.
func (p *Peers) WaitForTables(ctx context.Context) {
	if p.Cluster() == nil {
		return // alone, or it replaces a process that left all it knew
	}
	ctx, cancel := context.WithTimeout(ctx, startPatience)
	defer cancel()
	tick := time.NewTicker(startCheckEvery)
	defer tick.Stop()
	for !p.hasLatest() {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (p *Peers) hasLatest() bool {
	var inForce roost.Epoch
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
	return p.balancers > 0 && len(p.epochs) == p.balancers
}

// Fetch asks a balancer for what it has in force. It does not wait, as control alone calls it.
func (p *Peers) Fetch(from roost.MemberID) {
	select {
	case <-p.fetches: // an earlier one that was not begun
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
				p.o.Log.Info("another balancer's tables could not be had; it is asked again", "member", string(from), "error", err)
			}
		}
	}
}

func (p *Peers) fetchFrom(ctx context.Context, from roost.MemberID) error {
	have := map[roost.PoolID]roost.Digest{}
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
		return fmt.Errorf("it sent %d tables, and %d are new", len(a.Tables), len(missing))
	}
	var tables []*roost.Table
	for i, sent := range a.Tables {
		t, err := p.decode(sent, have[missing[i]])
		if err != nil {
			return fmt.Errorf("read the table of pool %q: %w", missing[i], err)
		}
		tables = append(tables, t)
	}
	return p.control.Handle(ctx, control.ManifestReceived{Manifest: a.Manifest, Tables: tables})
}

// decode reads a table that was sent whole, or as what changed since the one that this balancer has.
func (p *Peers) decode(sent wire.EncodedTable, have roost.Digest) (*roost.Table, error) {
	if !sent.Delta {
		return place.Decode(sent.Bytes)
	}
	old := p.o.Tables.Get(have)
	if old == nil {
		return nil, errors.New("the one that it follows has just changed")
	}
	return place.Patch(old.Table, sent.Bytes)
}

// missingPools are the pools of m whose tables are not in have, in order.
func missingPools(m *roost.Manifest, have map[roost.PoolID]roost.Digest) (ids []roost.PoolID) {
	for _, id := range slices.Sorted(maps.Keys(m.Tables)) {
		if have[id] != m.Tables[id] {
			ids = append(ids, id)
		}
	}
	return ids
}

// ErrUnusable marks edits that would be of no more use if they were asked for again.
var ErrUnusable = errors.New("they cannot be taken")

// compareEdits notes which edits another balancer has.
func (p *Peers) compareEdits(from roost.Member, d roost.Digest) {
	if p.o.Merge == nil || from.Roles&roost.Balancer == 0 {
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

// differing are the balancers whose edits differ from this one's, with the digests of those.
func (p *Peers) differing() map[roost.MemberID]roost.Digest {
	p.mu.Lock()
	defer p.mu.Unlock()
	differing := maps.Clone(p.edits)
	maps.DeleteFunc(differing, func(_ roost.MemberID, d roost.Digest) bool { return d == p.ownEdits })
	return differing
}

// fetchEdits asks balancers with other edits for them, and merges them, until all have the same. One that does not answer keeps no
// other from it.
func (p *Peers) fetchEdits(ctx context.Context) {
	tick := time.NewTicker(retryEvery)
	defer tick.Stop()
	var running sync.WaitGroup
	defer running.Wait()
	var asked sync.Map    // digests: of balancers with the same edits one is asked
	var reported sync.Map // by member: why its edits are unusable, to log that once
	for {
		for id, d := range p.differing() {
			if _, busy := asked.LoadOrStore(d, true); busy {
				continue
			}
			running.Go(func() {
				switch err := p.mergeFrom(ctx, id); {
				case err == nil:
					reported.Delete(id)
				case errors.Is(err, ErrUnusable):
					if was, known := reported.Swap(id, err.Error()); !known || was != err.Error() {
						p.o.Log.Error("what was changed on another balancer is not in force here", "member", string(id), "error", err)
					}
				case ctx.Err() == nil:
					p.o.Log.Debug("another balancer's changes could not be had; it is asked again", "member", string(id), "error", err)
				}
				asked.Delete(d)
				for _, now := range p.differing() {
					if now != d {
						p.wakeFetch() // something changed meanwhile
						break
					}
				}
			})
		}
		select {
		case <-ctx.Done():
			return
		case <-p.changed:
		case <-tick.C:
		}
	}
}

func (p *Peers) mergeFrom(ctx context.Context, id roost.MemberID) error {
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

func (p *Peers) ask(ctx context.Context, whom roost.MemberID, q wire.Question) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	return p.Cluster().Ask(ctx, whom, q.Encode())
}

// answer answers another member.
func (p *Peers) answer(ctx context.Context, from roost.MemberID, question []byte) ([]byte, error) {
	q, err := wire.DecodeQuestion(question)
	switch {
	case err != nil:
		return nil, err
	case q.Tables != nil:
		return p.answerTables(q.Tables.Have)
	case q.Edits:
		e := p.o.Edits()
		if e == nil {
			return nil, errors.New("this balancer has just started: ask again")
		}
		return replica.Encode(e)
	case q.Keys:
		return json.Marshal(p.fingerprints())
	case q.Announced && p.o.Announced != nil:
		return json.Marshal(announcedBy(from, p.o.Announced()))
	case q.Forget != "":
		return nil, p.control.Handle(ctx, control.MemberForgotten{Member: q.Forget})
	}
	return nil, errors.New("this version does not know what is asked")
}

// announcedBy returns the parts of the services that come from one agent.
func announcedBy(agent roost.MemberID, all []roost.AnnouncedStatus) (own []roost.AnnouncedStatus) {
	for _, s := range all {
		s.Nodes = slices.DeleteFunc(slices.Clone(s.Nodes), func(n roost.AnnouncedNode) bool { return n.From != agent })
		s.LeftOut = slices.DeleteFunc(slices.Clone(s.LeftOut), func(l roost.LeftOut) bool { return l.From != agent })
		if len(s.Nodes)+len(s.LeftOut) > 0 {
			own = append(own, s)
		}
	}
	return own
}

// answerTables sends the tables in force that are not in have. Of a table whose earlier version is there, it sends only what changed.
func (p *Peers) answerTables(have map[roost.PoolID]roost.Digest) ([]byte, error) {
	m := p.o.Tables.InForce()
	if m == nil {
		return nil, errors.New("nothing is in force here yet")
	}
	a := wire.Answer{Manifest: m}
	for _, id := range missingPools(m, have) {
		t := p.o.Tables.Get(m.Tables[id])
		if t == nil {
			return nil, errors.New("what was in force has just changed: ask again")
		}
		if old := p.o.Tables.Get(have[id]); old != nil && old.Table.SlotBits == t.Table.SlotBits { // Patch refuses a divided table
			a.Tables = append(a.Tables, wire.EncodedTable{Delta: true, Bytes: place.Delta(old.Table, t.Table)})
			continue
		}
		a.Tables = append(a.Tables, wire.EncodedTable{Bytes: t.Encode()})
	}
	return a.Encode()
}
