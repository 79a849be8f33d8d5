package sim

import (
	"errors"
	"maps"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/plan/catchup"
	"roost/internal/plan/control"
)

// Package catchup schedules the fetches, as in production. The requests are a model of package peers.

// requestTimeout matches the timeout in package peers.
const requestTimeout = 5 * time.Second

var errNoResponse = errors.New("no response")

// fetchDue starts the fetches that are due, and schedules itself for the next one.
func (b *balancer) fetchDue() {
	due, next := b.schedule.Due(b.clock())
	for _, f := range due {
		b.sim.check.notAtRest(b, "fetches", f.Kind)
		b.fetch(f)
	}
	if next != catchup.Never && next != b.fetchAt {
		b.fetchAt = next
		b.after(next.Sub(b.clock()), b.fetchDue)
	}
}

func (b *balancer) fetch(f catchup.Fetch) {
	ended := false
	life := b.life
	end := func(take func() error) {
		if !ended {
			ended = true
			b.schedule.Done(f, take(), b.clock())
			b.fetchDue()
		}
	}
	b.after(requestTimeout, func() { end(func() error { return errNoResponse }) })
	peer := b.sim.balancer(f.From)
	respond := b.request(f)
	b.callPeer(peer, func() {
		if take := respond(peer); b.life == life {
			peer.callPeer(b, func() { b.after(b.fetchDelay, func() { end(take) }) })
		}
	})
}

// request prepares a fetch. The returned function runs on the peer, and returns another that applies the response.
func (b *balancer) request(f catchup.Fetch) func(peer *balancer) (take func() error) {
	deliver := func(e control.Event) func() error {
		return func() error {
			b.step(e)
			return nil
		}
	}
	have := maps.Clone(b.disk.tables)
	unknown := b.world.UnknownNodes()
	return func(peer *balancer) func() error {
		switch f.Kind {
		case catchup.Edits:
			theirs := peer.ledger.Edits()
			return func() error { return b.ledger.Merge(theirs) }
		case catchup.Addresses:
			lent := peer.world.Lend(unknown)
			b.sim.check.noteLoan(unknown, lent)
			return deliver(control.AddressesReceived{From: f.From, Version: f.Version, Nodes: lent})
		case catchup.GroupHistory:
			return deliver(control.HistoriesReceived{From: f.From, Pools: peer.world.Histories(peer.clock())})
		}
		if peer.disk.manifest == nil {
			return func() error { return errNoResponse }
		}
		return deliver(peer.offerTables(have))
	}
}

// offerTables returns the manifest in effect, with the tables that a peer lacks.
func (b *balancer) offerTables(have map[core.PoolID]*core.Table) control.ManifestReceived {
	offer := control.ManifestReceived{Manifest: b.disk.manifest}
	for _, id := range slices.Sorted(maps.Keys(b.disk.tables)) {
		if t := b.disk.tables[id]; have[id] == nil || have[id].Digest != t.Digest {
			offer.Tables = append(offer.Tables, t)
		}
	}
	return offer
}
