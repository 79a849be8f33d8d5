package peers

import (
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"roost/internal/core"
	"roost/internal/machine/atomicfile"
	"roost/internal/plan/membership"
)

// sharedRecord is the record of the cluster's balancers, which each of them publishes and saves.
type sharedRecord struct {
	topic   Sender
	unsaved chan struct{} // signals a change to SaveFiles

	mu     sync.Mutex // guards record, and orders its publications
	record *membership.Record
}

// openRecord loads the saved record, and registers its topic.
func (p *Peers) openRecord() {
	r := &p.known
	r.record = membership.New(p.o.Self)
	r.unsaved = make(chan struct{}, 1)
	r.topic = p.Register(Topic{Name: "balancers",
		Members: func(balancers []core.Member, _ bool) {
			r.update(func(record *membership.Record) { record.SetReachable(time.Now(), balancers) })
		},
		Published: func(from core.Member, body []byte) {
			var theirs membership.Entries
			if from.Roles&core.Balancer != 0 && json.Unmarshal(body, &theirs) == nil {
				r.merge(theirs)
			}
		}})
	if !p.Alone() {
		saved, _ := atomicfile.LoadJSON[membership.Entries](&p.files.balancers)
		r.merge(saved)
	}
}

// update calls change. If the entries differ afterwards, it publishes them and has them saved.
func (r *sharedRecord) update(change func(*membership.Record)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.record.Entries()
	change(r.record)
	after := r.record.Entries()
	if maps.Equal(before, after) {
		return
	}
	body, _ := json.Marshal(after) // cannot fail for this type
	r.topic.Publish(body)
	select {
	case r.unsaved <- struct{}{}:
	default:
	}
}

func (r *sharedRecord) merge(theirs membership.Entries) {
	r.update(func(record *membership.Record) { record.Merge(time.Now(), theirs) })
}

func (r *sharedRecord) mention(ids ...core.MemberID) {
	r.update(func(record *membership.Record) { record.Mention(ids) })
}

func (r *sharedRecord) leave(m core.Member) {
	r.update(func(record *membership.Record) { record.Leave(time.Now(), m) })
}

func (r *sharedRecord) forget(id core.MemberID) {
	r.update(func(record *membership.Record) { record.Forget(time.Now(), id) })
}

func (r *sharedRecord) counted() []core.MemberID {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.record.Counted()
}

func (r *sharedRecord) entries() membership.Entries {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.record.Entries()
}

// recordVoters adds the balancers of the manifest to the record. Those that went missing before this balancer joined
// may be in no peer's record.
func (p *Peers) recordVoters() {
	if m := p.o.Tables.InForce(); m != nil {
		p.known.mention(slices.Concat(m.Voters, m.Unreachable)...)
	}
}

// KnownBalancers returns all other balancers of the cluster, sorted. One that is stopped or unreachable counts until it
// leaves or is forgotten, however long that takes.
func (p *Peers) KnownBalancers() []core.MemberID {
	if p.Alone() {
		return nil
	}
	p.recordVoters()
	ids := slices.Concat(p.Balancers(), p.known.counted())
	slices.Sort(ids)
	return slices.Compact(ids)
}

// describeMissing lists the known balancers that s does not have among its members. They matter only to pools of data.
func (p *Peers) describeMissing(s *core.Status) {
	if !slices.ContainsFunc(s.Pools, func(pool core.PoolStatus) bool { return pool.Data != nil }) {
		return
	}
	s.Members.Missing = slices.DeleteFunc(p.KnownBalancers(), func(id core.MemberID) bool {
		return slices.ContainsFunc(s.Members.Members, func(m core.MemberStatus) bool { return m.ID == id })
	})
}
