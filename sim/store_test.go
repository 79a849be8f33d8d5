package sim

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/control"
	"roost/internal/store"
)

// sharedStore models a linearizable shared database, with the logic of package store. Its faults are failed
// connections and restored backups.
type sharedStore struct {
	sim         *simulation
	id          core.StoreID
	site        int
	down        bool
	full        bool          // like a full etcd, it only reads, and renews a lease
	lostAnswers float64       // how often a call is carried out and its answer is lost
	slow        time.Duration // of each call
	lease       store.Lease
	until       mono.Time
	manifest    *core.Manifest
	tables      map[core.Digest]*core.Table
	edits       *core.Edits
	delaysWrite bool   // the next proposal is held up in the network
	lateWrite   func() // that proposal; it arrives just after the lease has changed hands
	maxWritten  uint64 // highest term that was written
}

const (
	leaseFor     = 6 * time.Second // by the store's clock
	leaseUse     = 4 * time.Second // by the holder's clock, from before its request
	storeTimeout = 2 * time.Second // for an answer
)

// callStore runs do in the store, and then calls then with whether a response arrived in time.
func (b *balancer) callStore(do func(), then func(ok bool)) {
	s := b.store
	sim := b.sim
	answered := false
	b.after(storeTimeout, func() {
		if !answered {
			answered = true
			b.callFailed = true
			then(false)
		}
	})
	sim.after(sim.latency()+s.slow, func() {
		if s.down || !sim.connected(b.site, s.site) {
			return
		}
		do()
		if sim.chance(s.lostAnswers) {
			return
		}
		b.after(sim.latency(), func() {
			if !answered {
				answered = true
				b.callFailed = false
				then(true)
			}
		})
	})
}

// renewLease acquires or renews the lease.
func (b *balancer) renewLease() {
	s := b.store
	sent := b.sim.now
	var got store.Lease
	var err error
	var epoch core.Epoch
	bid := store.LeaseRequest{By: b.member.Incarnation, SeenTerm: b.maxTerm(), TTL: leaseFor}
	b.callStore(func() {
		got, err = bid.Grant("store", s.lease, b.sim.now >= s.until)
		if err == nil && s.full && got != s.lease {
			err = errStoreDown
		}
		if err == nil {
			changed := got != s.lease
			s.lease = got
			s.until = b.sim.now.Add(leaseFor)
			if late := s.lateWrite; late != nil && changed {
				s.lateWrite = nil
				late()
			}
		}
		if s.manifest != nil {
			epoch = s.manifest.Epoch
		}
	}, func(ok bool) {
		if !ok || !b.ready {
			return
		}
		b.leaseFailed = err == errStoreDown
		if err != nil {
			b.leaseChanged(store.Lease{}, epoch)
			return
		}
		b.leaseUntil = sent.Add(leaseUse)
		if b.sim.now < b.leaseUntil {
			b.leaseChanged(got, epoch)
		}
	})
}

// maxTerm returns the highest term that this balancer knows of.
func (b *balancer) maxTerm() (term uint64) {
	if m := b.disk.manifest; m != nil {
		term = m.Epoch.Term
	}
	for _, o := range b.sim.balancers {
		if s, ok := b.topics[topic{o.id, "state"}].body.(control.State); ok && s.Store == b.store.id {
			term = max(term, s.Epoch.Term)
		}
	}
	return term
}

// leaseChanged reports a lease to the world, if the lease has changed or the store's epoch has decreased.
func (b *balancer) leaseChanged(l store.Lease, epoch core.Epoch) {
	back := epoch.Compare(b.storeEpoch) < 0
	b.storeEpoch = epoch
	if l == b.lease && !(back && l.Term > 0) {
		return
	}
	b.lease = l
	b.sim.logf("%s has the lease of term %d, the store %s", b.id, l.Term, epoch)
	b.step(control.LeaseChanged{Term: l.Term, Epoch: epoch})
}

// expireLease gives up a lease that was not renewed in time.
func (b *balancer) expireLease() {
	if b.lease.Term > 0 && b.sim.now >= b.leaseUntil {
		b.leaseChanged(store.Lease{}, b.storeEpoch)
	}
}

// readStore polls the store for a newer manifest and edits.
func (b *balancer) readStore() {
	s := b.store
	var offer *control.ManifestReceived
	var rev uint64
	at := core.Epoch{}
	if b.disk.manifest != nil {
		at = b.disk.manifest.Epoch
	}
	b.callStore(func() {
		if s.manifest != nil && s.manifest.Epoch.Compare(at) > 0 {
			offer = &control.ManifestReceived{Manifest: s.manifest}
			for _, id := range b.sim.pools() {
				if t := s.tables[s.manifest.Tables[id]]; t != nil {
					offer.Tables = append(offer.Tables, t)
				}
			}
		}
		rev = s.edits.Rev
	}, func(ok bool) {
		if !ok {
			return
		}
		b.writeFailed = b.writeFailed && s.full // stands for the retry in package persist
		b.ledger.Check(rev)
		if offer != nil {
			b.step(*offer)
		}
	})
}

// propose writes the leader's manifest to the store, under the lease of the manifest's term.
func (b *balancer) propose(p control.Propose) {
	s := b.store
	var err error
	by := store.Lease{Holder: b.member.Incarnation, Term: p.Manifest.Epoch.Term}
	b.callStore(func() {
		if !s.delaysWrite {
			err = s.publish(by, p)
			return
		}
		s.delaysWrite = false
		s.lateWrite = func() { s.publish(by, p) }
		err = errStoreDown
	}, func(ok bool) {
		if ok && err == nil {
			b.storeEpoch = p.Manifest.Epoch
			b.step(control.ManifestReceived(p))
			return
		}
		b.sim.logf("%s: epoch %s is not written: %v", b.id, p.Manifest.Epoch, err)
		if !ok || err == errStoreDown {
			b.writeFailed = true
			b.reportedFault = true
			b.step(control.ProposalUnconfirmed{Epoch: p.Manifest.Epoch})
			return
		}
		b.step(control.ProposalFailed{Epoch: p.Manifest.Epoch})
	})
}

func (s *sharedStore) publish(by store.Lease, p control.Propose) error {
	if s.full {
		return errStoreDown
	}
	given := map[core.Digest][]byte{}
	for _, t := range p.Tables {
		given[t.Digest] = []byte{}
	}
	todo, err := store.Publishing("store", s.lease, by, s.manifest, p.Manifest, given)
	if err != nil || todo.Manifest == nil {
		return err
	}
	s.sim.check.checkWrite(s, by, p.Manifest)
	for _, d := range todo.Gone {
		delete(s.tables, d)
	}
	for _, t := range p.Tables {
		s.tables[t.Digest] = t
	}
	s.manifest = p.Manifest
	return nil
}

// backup takes a backup, and returns a function that restores it.
func (s *sharedStore) backup() func() {
	was := *s
	was.tables = make(map[core.Digest]*core.Table, len(s.tables))
	for d, t := range s.tables {
		was.tables[d] = t
	}
	return func() {
		s.sim.logf("the store is restored")
		s.lease = was.lease
		s.until = was.until
		s.manifest = was.manifest
		s.tables = was.tables
		s.edits = was.edits
		s.maxWritten = 0
		s.sim.check.storeRestored = true
		s.sim.check.excuseChanges(nil)
	}
}
