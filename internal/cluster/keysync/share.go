package keysync

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/plan/catchup"
)

// withSharer calls f with the Sharer, after updating its pools.
func (k *Keys) withSharer(f func(s *keymemory.Sharer, now mono.Time)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if s := k.o.Snapshot.Load(); s != k.snapshot {
		k.snapshot = s
		k.sharer.Follow(s.Pools)
	}
	f(&k.sharer, k.o.Now())
}

// share sends choices and finds gaps until ctx is done.
func (k *Keys) share(ctx context.Context) {
	timer := k.o.Activity.NewTimer(keymemory.Interval)
	defer timer.Stop()
	timer.Prompt = true // a key's next request may reach another balancer
	for ticked := false; ; {
		idle, pending := k.Step()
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
		case <-k.changed:
			ticked = false
		case <-tick:
			ticked = true
		}
	}
}

// Step sends the changed choices and finds gaps. It is due every [keymemory.Interval], unless idle is set.
// pending is set if the next step has work even without further requests.
func (k *Keys) Step() (idle, pending bool) {
	var work keymemory.Work
	k.withSharer(func(s *keymemory.Sharer, now mono.Time) {
		if k.successor.Load() != nil {
			idle = true // handOver takes the new choices
			return
		}
		work = s.Tick(now, k.o.ReachesAll())
		k.reportGaps(s, now)
		idle = s.Idle()
		pending = s.Pending()
	})
	k.send(work)
	k.logSwitches(work.Switched)
	return idle, pending
}

func (k *Keys) send(work keymemory.Work) {
	for _, update := range work.Updates {
		if err := k.sender.Broadcast(update.Encode()); err != nil {
			k.o.Log.Error("failed to send remembered keys", "error", err)
		}
	}
	if work.Announcement != nil {
		body, _ := json.Marshal(work.Announcement) // strings and numbers always marshal
		k.sender.Publish(body)
	}
}

// logSwitches logs the pools that have started or stopped placing new keys by the table. A new pool
// does so until its first fetches have ended, which is not logged.
func (k *Keys) logSwitches(pools []keymemory.Memory) {
	for _, m := range pools {
		switch id := m.Pool(); {
		case m.KeepsSessions(): // most of their new keys are issued by nodes
		case m.ByTable():
			k.warned[id] = true
			k.o.Log.Info("new keys go by the table until this balancer has the remembered keys of all others", "pool", string(id))
		case k.warned[id]:
			delete(k.warned, id)
			k.o.Log.Info("new keys go to the least busy node again", "pool", string(id))
		}
	}
}

// reportGaps lists the choices to fetch. Each peer numbers its own updates, so only that peer can close
// a gap. The caller holds mu.
func (k *Keys) reportGaps(s *keymemory.Sharer, now mono.Time) {
	var wants []catchup.Want
	for _, g := range s.Gaps(now) {
		i := slices.IndexFunc(k.balancers, func(m core.Member) bool { return m.Incarnation == g.Peer })
		wants = append(wants, catchup.Want{Subject: g.Peer.String() + " " + string(g.Pool), Version: fmt.Sprint(g.Have, g.Cursor), From: []core.MemberID{k.balancers[i].ID}})
	}
	if !slices.EqualFunc(wants, k.wants, catchup.Want.Equal) {
		k.wants = wants
		k.sender.SetMissing(catchup.Keys, wants)
	}
}

// Fetch closes a gap that was passed to Gossip.SetMissing.
func (k *Keys) Fetch(ctx context.Context, want catchup.Fetch) error {
	_, pool, _ := strings.Cut(want.Subject, " ")
	var f keymemory.Fetch
	ok := false
	k.withSharer(func(s *keymemory.Sharer, now mono.Time) {
		if i := slices.IndexFunc(k.balancers, func(m core.Member) bool { return m.ID == want.From }); i >= 0 {
			f, ok = s.Begin(k.balancers[i].Incarnation, core.PoolID(pool), now)
		}
	})
	if !ok {
		return nil
	}
	var response keymemory.Response
	body, err := k.sender.Call(ctx, want.From, f.Request)
	if err == nil {
		response, err = keymemory.DecodeResponse(body)
	}
	k.withSharer(func(s *keymemory.Sharer, now mono.Time) {
		s.Fetched(f, response, err, now)
		k.reportGaps(s, now)
	})
	k.PoolsChanged()
	return err
}

func (k *Keys) answer(ctx context.Context, r keymemory.Request) (body []byte, err error) {
	if r.Keys != nil {
		if k.awaitsSuccessor() || k.successor.Load() != nil {
			return nil, errReplaced
		}
		k.askOlder(ctx, r)
	}
	var response keymemory.Response
	k.withSharer(func(s *keymemory.Sharer, now mono.Time) { response, err = s.Answer(r, now) })
	return response.Encode(), err
}

func (k *Keys) receiveUpdate(from core.Incarnation, body []byte) {
	update, err := keymemory.Decode(body)
	if err != nil {
		k.o.Log.Warn("failed to read a peer's remembered keys", "incarnation", from.String(), "error", err)
		return
	}
	k.withSharer(func(s *keymemory.Sharer, now mono.Time) { s.Receive(from, update, now) })
}

func (k *Keys) receiveAnnouncement(from core.Member, body []byte) {
	var a keymemory.Announcement
	if err := json.Unmarshal(body, &a); err != nil {
		k.o.Log.Warn("failed to decode a peer's message", "member", string(from.ID), "topic", keymemory.Topic, "error", err)
		return
	}
	k.withSharer(func(s *keymemory.Sharer, _ mono.Time) { s.ReceiveAnnouncement(from.Incarnation, a) })
	k.PoolsChanged()
}

func (k *Keys) setBalancers(balancers []core.Member, _ bool) {
	var ids []core.Incarnation
	for _, m := range balancers {
		ids = append(ids, m.Incarnation)
	}
	k.withSharer(func(s *keymemory.Sharer, _ mono.Time) {
		k.balancers = balancers
		k.setMissesPeer()
		s.SetPeers(ids)
	})
	k.PoolsChanged() // also if the balancers are the same, because ReachesAll may have changed
}

// setMissesPeer updates missesPeer and hasPeers. The caller holds mu.
func (k *Keys) setMissesPeer() {
	k.missesPeer = !k.o.ReachesAll()
	k.hasPeers.Store(len(k.balancers) > 0 || k.missesPeer)
}
