package tenantfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"time"

	"roost/internal/config/layout"
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/format/human"
	"roost/internal/machine/atomicfile"
	"roost/internal/plan/tenants"
)

// A configuration takes effect in these steps:
//
//	Prepare    read the files that are new, or must be read by other rules
//	Pause      make the tenants of those pools wait, while control applies the rest of the configuration
//	Commit     use the files; or Resume, if control has refused the configuration

const (
	// maxListedChanges is the number of tenants that a departure names.
	maxListedChanges = 20
	// defaultMoveWait applies to a pool for which only other balancers have a file.
	defaultMoveWait = 30 * time.Second
)

// New returns a Keeper with the records of the previous process. It must be called before Peers.Open.
func New(o Options) (*Keeper, error) {
	k := &Keeper{o: o, wake: make(chan struct{}, 1), unsaved: make(chan struct{}, 1), heard: inbox{arrived: make(chan struct{}, 1)}}
	if o.Inherited == nil {
		k.records, _ = atomicfile.LoadJSON[map[core.PoolID]*record](o.File)
	} else if err := json.Unmarshal(o.Inherited, &k.records); err != nil {
		return nil, fmt.Errorf("read what the running process knows of its tenants files: %w", err)
	}
	maps.DeleteFunc(k.records, func(_ core.PoolID, r *record) bool { return r == nil })
	for _, r := range k.records {
		maps.DeleteFunc(r.Peers, func(_ core.MemberID, p *tenants.Peer) bool { return p == nil })
	}
	if len(k.records) == 0 {
		k.saved = k.encode()
	}
	k.topic = o.Peers.Register(k.newTopic())
	return k, nil
}

// Plan is the result of Prepare.
type Plan struct {
	// Departures has the files that do not continue the accepted ones.
	Departures []layout.Departure
	// Unreadable has the files that cannot be read, in the same form.
	Unreadable []layout.Departure
	// Unheld has those of Departures that ignore all lines of a tenant which has a node without them. A move may have lost
	// its hold when the file was shortened, so they cannot be confirmed.
	Unheld []layout.Departure
	// Unnamed has those of Departures that give tenants other nodes, unless the last Plan had the same changes. So an
	// operator has been shown the tenants before a confirmation can move them.
	Unnamed []layout.Departure
	// IsConfirmed makes Commit accept the departures. It also drops the claims of the balancers that are gone.
	IsConfirmed bool

	pools map[core.PoolID]*planned
	held  []core.PoolID // the pools whose layouts await a confirmation
}

// Holds reports whether the plan leaves a pool's file unread, because the pool's layout awaits a confirmation.
func (p *Plan) Holds(id core.PoolID) bool { return slices.Contains(p.held, id) }

type planned struct {
	settings Settings
	moveWait time.Duration
	isRead   bool // otherwise the pool goes on as it is
	reader   *Reader
	err      error
}

// Prepare reads the files that cfg needs.
func (k *Keeper) Prepare(cfg *core.Config) *Plan {
	k.Poll()
	plan := &Plan{pools: map[core.PoolID]*planned{}}
	edits := k.o.Edits()
	for i := range cfg.Pools {
		switch conf := &cfg.Pools[i]; {
		case conf.Held:
			plan.held = append(plan.held, conf.ID)
		case conf.KeepsData():
			next := &planned{settings: SettingsOf(conf, edits.Pools[conf.ID].Pins), moveWait: defaultMoveWait}
			if conf.Tenants != nil {
				next.moveWait = conf.Tenants.MoveWait
			}
			plan.pools[conf.ID] = next
			k.prepare(plan, conf.ID, next)
		}
	}
	return plan
}

func (k *Keeper) prepare(plan *Plan, id core.PoolID, next *planned) {
	k.mu.Lock()
	p := k.pools[id]
	next.isRead = p == nil || p.fault != "" || !p.settings.Equal(next.settings)
	isStalled := p != nil && p.read.isStalled() && p.settings.Path == next.settings.Path
	k.mu.Unlock()
	switch {
	case !next.isRead:
		return
	case isStalled: // another read would block all changes
		next.err = errors.New("an earlier read has not ended")
	default:
		next.reader, next.err = Read(next.settings, mono.Now())
	}
	if next.err != nil {
		plan.Unreadable = append(plan.Unreadable, departure(id, "the tenants file of pool %s cannot be read: %v", id, next.err))
		return
	}
	accepted, hasRecord := k.acceptedOf(id)
	if !hasRecord {
		return
	}
	// The running reader may have got further meanwhile. Any other error shows at the next poll.
	if _, err := next.reader.Update(mono.Now(), unshared()); errors.Is(err, ErrRewritten) {
		plan.Unreadable = append(plan.Unreadable, departure(id, "the tenants file of pool %s is being rewritten", id))
		return
	}
	if next.reader.List.BeginsWith(accepted) {
		return
	}
	changes, isNamed := k.nameChanges(p, next.reader.List)
	d := departure(id, "the tenants of pool %s no longer begin with the %s that this balancer has accepted%s", id, human.Count(accepted.Count, "valid line"), changes)
	plan.Departures = append(plan.Departures, d)
	if !isNamed {
		plan.Unnamed = append(plan.Unnamed, d)
	}
	if tenant, node, ok := next.reader.List.FirstUnheld(); ok {
		plan.Unheld = append(plan.Unheld, departure(id,
			"the tenants file of pool %s is rewritten, and its line that gives %q node %s is ignored, because no hold comes before it", id, tenant, node))
	}
}

func departure(id core.PoolID, format string, args ...any) layout.Departure {
	return layout.Departure{Pool: id, Setting: "tenants", Text: fmt.Sprintf(format, args...)}
}

func (k *Keeper) acceptedOf(id core.PoolID) (accepted tenants.Mark, hasRecord bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if r := k.records[id]; r != nil {
		return r.Accepted, true
	}
	return tenants.Mark{}, false
}

// nameChanges returns a clause with the tenants of p that have another node in next. isNamed is false if there are
// some, and the last call had other ones. p may be nil.
func (k *Keeper) nameChanges(p *pool, next *tenants.List) (clause string, isNamed bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if p == nil || p.list == nil {
		return "", true
	}
	var parts []string
	count := 0
	sum := crc32.NewIEEE()
	for c := range p.list.ChangesTo(next) {
		count++
		text := describeChange(c)
		sum.Write([]byte(text))
		if count <= maxListedChanges {
			parts = append(parts, text)
		}
	}
	if count == 0 {
		return ", although each of those tenants keeps its node", true
	}
	if count > len(parts) {
		parts = append(parts, "and "+human.Thousands(count-len(parts))+" more")
	}
	isNamed = p.namedSum == sum.Sum32()
	p.namedSum = sum.Sum32()
	return fmt.Sprintf(", which changes %s (%s)", human.Count(count, "tenant"), strings.Join(parts, ", ")), isNamed
}

func describeChange(c tenants.Change) string {
	switch {
	case c.To == "":
		return fmt.Sprintf("%q on %s is no longer listed", c.Tenant, c.From)
	case c.From == "":
		return fmt.Sprintf("%q from its pin or shard to %s", c.Tenant, c.To)
	}
	return fmt.Sprintf("%q from %s to %s", c.Tenant, c.From, c.To)
}

// Pause makes the tenants wait whose lists plan replaces. Otherwise the old list could meet the new shards.
func (k *Keeper) Pause(plan *Plan) {
	k.setPaused(func(id core.PoolID) bool { return plan.pools[id] != nil && plan.pools[id].isRead })
}

// Resume undoes Pause.
func (k *Keeper) Resume() { k.setPaused(func(core.PoolID) bool { return false }) }

func (k *Keeper) setPaused(isPaused func(core.PoolID) bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for id, p := range k.pools {
		if p.paused != isPaused(id) {
			p.paused = !p.paused
			k.apply(p, mono.Now())
		}
	}
}

// Commit puts plan into effect. The snapshot must have its configuration.
func (k *Keeper) Commit(plan *Plan) {
	for _, next := range plan.pools {
		if next.isRead && next.err == nil {
			next.reader.Update(mono.Now(), unshared()) // an error shows at the next poll
		}
	}
	k.replacePools(plan)
	if plan.IsConfirmed && len(plan.pools) > 0 { // a restart must not ask for the confirmation again
		k.save()
	}
}

func (k *Keeper) replacePools(plan *Plan) {
	k.mu.Lock()
	defer k.mu.Unlock()
	records := map[core.PoolID]*record{}
	for _, id := range plan.held {
		if r := k.records[id]; r != nil {
			records[id] = r
		}
	}
	pools := map[core.PoolID]*pool{}
	for id, next := range plan.pools {
		p := k.commit(id, next, plan.IsConfirmed)
		pools[id] = p
		records[id] = p.record
		k.apply(p, mono.Now())
	}
	k.pools = pools
	k.records = records
	k.share()
	signal(k.wake)
	signal(k.heard.arrived)
}

func (k *Keeper) commit(id core.PoolID, next *planned, isConfirmed bool) *pool {
	p := k.pools[id]
	if next.isRead {
		p = &pool{record: k.records[id], id: id, settings: next.settings, reader: next.reader,
			aheadSince: map[core.MemberID]time.Time{}, asking: map[core.MemberID]bool{}}
		if p.record == nil {
			p.record = &record{}
		}
		if isConfirmed && next.err == nil && !p.reader.List.BeginsWith(p.Accepted) {
			p.Accepted = tenants.Mark{}
			p.Remaps++
		}
		k.accept(p, next.err)
	}
	p.moveWait = next.moveWait
	if isConfirmed && p.list != nil {
		reachable := k.o.Peers.Balancers()
		for member, peer := range p.Peers {
			peer.Excuse(p.list, slices.Contains(reachable, member))
		}
	}
	return p
}

// signal wakes the goroutine that receives from c, which has room for one value.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
