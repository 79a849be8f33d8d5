package peers

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"roost/internal/core"
	"roost/internal/core/choices"
	"roost/internal/plan/wire"
)

// sharedChoices exchanges the keys that pools remember with the other balancers.
type sharedChoices struct {
	changed chan struct{} // signaled when pools, members or their announcements have changed

	mu       sync.Mutex // guards the fields below
	sharer   choices.Sharer
	snapshot *core.Snapshot // that sharer follows
}

// withSharer calls f with the Sharer, after updating its pools.
func (p *Peers) withSharer(f func(s *choices.Sharer, now int64)) {
	c := &p.choices
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := p.o.Snapshot.Load(); s != c.snapshot {
		c.snapshot = s
		c.sharer.Follow(s.Pools)
	}
	f(&c.sharer, time.Now().UnixNano())
}

// PoolsChanged must be called after each new snapshot. It does not block.
func (p *Peers) PoolsChanged() {
	select {
	case p.choices.changed <- struct{}{}:
	default:
	}
}

// shareChoices sends and fetches choices until ctx is done.
func (p *Peers) shareChoices(ctx context.Context) {
	var fetching sync.WaitGroup
	defer fetching.Wait()
	timer := p.o.Activity.NewTimer(choices.Interval)
	defer timer.Stop()
	warned := map[core.PoolID]bool{}
	for ticked := false; ; {
		var work choices.Work
		var idle, pending bool
		p.withSharer(func(s *choices.Sharer, now int64) {
			work = s.Tick(now, p.control.ReachesAllBalancers())
			idle, pending = s.Idle(), s.Pending()
		})
		p.sendChoices(work)
		p.logSwitches(work.Switched, warned)
		for _, f := range work.Fetches {
			fetching.Go(func() { p.fetchChoices(ctx, f) })
		}
		if ticked {
			timer.Next(pending)
		} else if pending {
			timer.Wake()
		}
		tick := timer.C
		if idle {
			tick = nil
		}
		select {
		case <-ctx.Done():
			return
		case <-p.choices.changed:
			ticked = false
		case <-tick:
			ticked = true
		}
	}
}

func (p *Peers) sendChoices(work choices.Work) {
	for _, update := range work.Updates {
		if err := p.Cluster().Broadcast(choices.Topic, update.Encode()); err != nil {
			p.o.Log.Error("failed to send remembered keys", "error", err)
		}
	}
	if work.Announcement != nil {
		body, _ := json.Marshal(work.Announcement) // strings and numbers always marshal
		p.send(p.Cluster(), choices.Topic, body)
	}
}

// logSwitches logs the pools that have started or stopped placing new keys by the table. A new pool
// does so until its first fetches have ended, which is not logged.
func (p *Peers) logSwitches(pools []choices.Memory, warned map[core.PoolID]bool) {
	for _, m := range pools {
		switch id := m.Pool(); {
		case m.ByTable():
			warned[id] = true
			p.o.Log.Info("new keys go by the table until this balancer has the remembered keys of all others", "pool", string(id))
		case warned[id]:
			delete(warned, id)
			p.o.Log.Info("new keys go to the least busy node again", "pool", string(id))
		}
	}
}

func (p *Peers) fetchChoices(ctx context.Context, f choices.Fetch) {
	var from core.MemberID
	p.mu.Lock()
	for _, m := range p.balancers {
		if m.Incarnation == f.From {
			from = m.ID
		}
	}
	p.mu.Unlock()
	var batch choices.Batch
	body, err := p.ask(ctx, from, wire.Question{Choices: &f.Request})
	if err == nil {
		batch, err = choices.Decode(body)
	}
	if err != nil && ctx.Err() == nil {
		p.o.Log.Debug("failed to fetch a peer's remembered keys", "member", string(from), "pool", string(f.Pool), "error", err)
	}
	p.withSharer(func(s *choices.Sharer, now int64) { s.Fetched(f, batch, err, now) })
	p.PoolsChanged()
}

func (p *Peers) answerChoices(r choices.Request) (body []byte, err error) {
	var batch choices.Batch
	p.withSharer(func(s *choices.Sharer, now int64) { batch, err = s.Answer(r, now) })
	return batch.Encode(), err
}

func (p *Peers) receiveChoices(from core.Incarnation, body []byte) {
	update, err := choices.Decode(body)
	if err != nil {
		p.o.Log.Warn("failed to read a peer's remembered keys", "incarnation", from.String(), "error", err)
		return
	}
	p.withSharer(func(s *choices.Sharer, now int64) { s.Receive(from, update, now) })
}

func (p *Peers) receiveChoicesAnnouncement(from core.Member, body []byte) {
	var a choices.Announcement
	if err := json.Unmarshal(body, &a); err != nil {
		p.o.Log.Warn("failed to decode a peer's message", "member", string(from.ID), "topic", choices.Topic, "error", err)
		return
	}
	p.withSharer(func(s *choices.Sharer, _ int64) { s.ReceiveAnnouncement(from.Incarnation, a) })
	p.PoolsChanged()
}

func (p *Peers) setChoicesPeers(balancers []core.Member) {
	var ids []core.Incarnation
	for _, m := range balancers {
		ids = append(ids, m.Incarnation)
	}
	p.withSharer(func(s *choices.Sharer, _ int64) { s.SetPeers(ids) })
}

// WaitForChoices waits until this balancer has the keys that its peers remember, for at most
// startTimeout. Call it after the first snapshot, and before serving requests.
func (p *Peers) WaitForChoices(ctx context.Context) {
	p.waitAtStart(ctx, func() (started bool) {
		p.withSharer(func(s *choices.Sharer, _ int64) { started = s.Started() })
		return started
	})
}
