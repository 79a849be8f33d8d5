package control

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"reflect"
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/edits/intent"
	"roost/internal/plan/edits/replica"
)

// applyConfig applies a configuration and its accompanying listings atomically. Edits and other
// listings are kept.
func (w *World) applyConfig(now mono.Time, cfg *core.Config, listed []core.Listing) {
	listings := w.listings
	isNew := w.cfg == nil || cfg.Digest != w.cfg.Digest || len(cfg.Announced) == 0
	if len(listed) > 0 {
		listings, _ = replaceListings(listings, listed...)
	}
	err := checkConfig(cfg)
	if err == nil {
		err = w.rebuild(now, cfg, w.edits, listings)
	}
	if err != nil {
		w.do(Refuse{fmt.Errorf("apply configuration %v: %w", cfg.Digest, err)})
		return
	}
	if isNew { // otherwise only announced services have changed
		w.log(slog.LevelInfo, "configuration applied", slog.String("digest", cfg.Digest.String()),
			slog.Int("listeners", len(cfg.Listeners)), slog.Int("pools", len(cfg.Pools)))
	}
}

// checkConfig checks the invariants that snapshots rely on. Package config has already reported all
// user errors.
func checkConfig(cfg *core.Config) error {
	if len(cfg.Pools) > math.MaxUint16 {
		return fmt.Errorf("%d pools; at most %d", len(cfg.Pools), math.MaxUint16)
	}
	var errs []error
	given := map[core.PoolID]bool{}
	for i := range cfg.Pools {
		id := cfg.Pools[i].ID
		if given[id] {
			errs = append(errs, fmt.Errorf("pool %q is given twice", id))
		}
		given[id] = true
	}
	ids := map[core.ListenerID]string{}
	for i := range cfg.Listeners {
		l := &cfg.Listeners[i]
		if name, taken := ids[l.ID]; taken {
			errs = append(errs, fmt.Errorf("listener %s: id %d is already used by listener %s", l.Name, l.ID, name))
		}
		ids[l.ID] = l.Name
		for _, r := range l.Routes {
			if r.Reply == nil && (int(r.Pool) >= len(cfg.Pools) || cfg.Pools[r.Pool].ID != r.PoolID) {
				errs = append(errs, fmt.Errorf("listener %s: route %s: pool %d is not %q", l.Name, r.Name, r.Pool, r.PoolID))
			}
		}
	}
	return errors.Join(errs...)
}

// applyEdits applies the edits atomically.
func (w *World) applyEdits(now mono.Time, e *core.Edits) {
	if e == nil {
		e = &core.Edits{} // there are no edits
	}
	before := w.cluster.editsDigest
	if c := &w.cluster; c.self.ID != "" && !c.hasStore() {
		digest, _ := replica.Digest(e) // the code that sends the edits reports this error
		c.setEditsDigest(digest)
	}
	if w.cfg == nil {
		w.edits = e
		return
	}
	if err := w.rebuild(now, w.cfg, e, w.listings); err != nil {
		w.cluster.setEditsDigest(before)
		w.do(Refuse{fmt.Errorf("apply edits: %w", err)})
		return
	}
	// The code that accepted the change logs its content and author.
	w.log(slog.LevelDebug, "changes applied", slog.Uint64("revision", e.Rev))
}

// applyListing applies a node source's listing for one pool. Sources are polled repeatedly, so most
// listings are unchanged.
func (w *World) applyListing(now mono.Time, l core.Listing) {
	listings, was := replaceListings(w.listings, l)
	if l.Scope == "" {
		was.Source = l.Source // a new revision matters only for the order within a scope
	}
	if (was.IsEmpty() && l.IsEmpty()) || reflect.DeepEqual(was, l) {
		return
	}
	if w.cfg == nil {
		w.listings = listings
		return
	}
	if err := w.rebuild(now, w.cfg, w.edits, listings); err != nil {
		w.do(Refuse{fmt.Errorf("apply the node list from %s to pool %q: %w", l.Source.Kind, l.Pool, err)})
		return
	}
	level := slog.LevelInfo
	if len(was.Nodes)+len(l.Nodes) == 0 || reflect.DeepEqual(was.Nodes, l.Nodes) {
		level = slog.LevelDebug
	}
	w.log(level, "listing applied", slog.String("source", l.Source.Kind), slog.String("pool", string(l.Pool)),
		slog.Int("nodes", len(l.Nodes)), slog.Int("before", len(was.Nodes)))
}

// replaceListings returns all with each listing in updates replacing the earlier one from the same
// source for the same pool. was is the last listing that was replaced, if any.
func replaceListings(all []core.Listing, updates ...core.Listing) (next []core.Listing, was core.Listing) {
	type place struct {
		pool core.PoolID
		kind string
		from core.MemberID
	}
	all = slices.Concat(all, updates)
	last := map[place]int{}
	for i, l := range all {
		last[place{l.Pool, l.Source.Kind, l.Source.From}] = i
	}
	for i, l := range all {
		if last[place{l.Pool, l.Source.Kind, l.Source.From}] != i {
			was = l
		} else if !l.IsEmpty() {
			next = append(next, l)
		}
	}
	return next, was
}

// rebuildWithSameInputs rebuilds with the current configuration, edits and listings after some
// other change, such as a member leaving.
func (w *World) rebuildWithSameInputs(now mono.Time) {
	w.reportAnnouncers(now)
	if w.cfg == nil {
		return
	}
	if err := w.rebuild(now, w.cfg, w.edits, w.listings); err != nil {
		w.log(slog.LevelError, "failed to rebuild tables; keeping the current ones", slog.Any("error", err))
	}
}

// rebuild computes tables, pools and listeners from the configuration, edits, listings and other
// members' lists. All steps that can fail come first, so that an error changes nothing.
func (w *World) rebuild(now mono.Time, cfg *core.Config, e *core.Edits, listings []core.Listing) error {
	w.cluster.trackVoters(now)
	w.noteInterim(now)
	w.cluster.updateCeded(now, w.cfg, cfg, w.listings)
	w.updateOwnHosts()
	all, sources, places := w.currentLists(cfg, listings)
	own := w.findOwnListeners(cfg, sources)
	sources, leftOut := w.cluster.withoutListeners(all, sources, own)
	sources = w.admitAgents(all, sources, leftOut)
	merged, notes := intent.Merge(all, e, sources, w.overdueAt(now))
	for id, lines := range leftOut {
		notes[id] = append(lines, notes[id]...)
	}
	wantedStrict := w.cluster.wantsStrict
	w.cluster.setWantsStrict(slices.ContainsFunc(merged, func(p core.Pool) bool { return p.Intent.Policy.Owner == core.Strict }))
	plans, err := w.planTables(now, cfg.Cluster, merged, len(cfg.Pools))
	if err != nil {
		w.cluster.setWantsStrict(wantedStrict)
		return err
	}

	if cfg != w.cfg {
		w.listeners = listenerViews(w.listeners, cfg)
		w.do(Listeners{w.listeners})
		tenants := tenantLists(cfg)
		w.dropReroutedConnections(tenants)
		w.tenantLists = tenants
	}
	newLists := cfg != w.cfg || len(listings) != len(w.listings) || (len(listings) > 0 && &listings[0] != &w.listings[0])
	asked := newLists || e != w.edits // the caller expects a snapshot, even an identical one
	newListeners := w.cluster.setOwnListeners(own)
	newAgentNodes := w.cluster.updateAgentNodes()
	w.listsPending = w.listsPending || newLists || newListeners || newAgentNodes
	w.cfg = cfg
	w.edits = e
	w.listings = listings
	w.places = places
	w.trackDrains(now, merged)
	w.trackAbsences(now, merged)
	w.overridden = intent.FindOverridden(all, e, sources)
	w.unknownPools = w.cluster.unknownPools(all)
	w.installOrPropose(now, plans)
	w.assignPools(now, merged[:len(cfg.Pools)])
	w.updatePools(now, plans, notes)
	w.clearReported()
	w.facts = nil
	if asked || !w.isPublished() {
		w.publish(now)
	} else {
		w.updateFacts()
	}
	w.do(Targets{w.probeTargets()})
	return nil
}
