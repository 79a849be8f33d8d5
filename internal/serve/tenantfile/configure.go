package tenantfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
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
	k := &Keeper{o: o, wake: make(chan struct{}, 1), heard: inbox{arrived: make(chan struct{}, 1)}}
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

// State returns the records for the process that is to replace this one.
func (k *Keeper) State() []byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.encode()
}

// encode returns the records that are not empty.
func (k *Keeper) encode() []byte {
	all := map[core.PoolID]*record{}
	for id, r := range k.records {
		if r.Accepted.Count > 0 || r.Remaps > 0 || len(r.Peers) > 0 {
			all[id] = r
		}
	}
	text, _ := json.Marshal(all) // cannot fail for this type
	return text
}

// share saves the records and publishes the summaries, if they have changed.
func (k *Keeper) share() {
	if !k.mayWrite {
		return
	}
	if text := k.encode(); !bytes.Equal(text, k.saved) {
		k.saved = text
		k.o.File.Save(text)
	}
	summaries := k.summaries()
	if text, _ := json.Marshal(summaries); !bytes.Equal(text, k.published) && (len(summaries) > 0 || k.published != nil) {
		k.published = text
		k.topic.Publish(text)
	}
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
	k.mu.Unlock()
	if !next.isRead {
		return
	}
	next.reader, next.err = Read(next.settings, mono.Now())
	if next.err != nil {
		plan.Unreadable = append(plan.Unreadable, layout.Departure{Pool: id, Setting: "tenants", Text: fmt.Sprintf("the tenants file of pool %s cannot be read: %v", id, next.err)})
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.records[id] == nil {
		return
	}
	// The running reader may have got further meanwhile. Any other error shows at the next poll.
	if _, err := next.reader.Update(mono.Now()); errors.Is(err, ErrRewritten) {
		plan.Unreadable = append(plan.Unreadable, layout.Departure{Pool: id, Setting: "tenants", Text: fmt.Sprintf("the tenants file of pool %s is being rewritten", id)})
		return
	}
	if accepted := k.records[id].Accepted; !next.reader.List.BeginsWith(accepted) {
		text := fmt.Sprintf("the tenants of pool %s no longer begin with the %s that this balancer has accepted", id, human.Count(accepted.Count, "valid line"))
		if p != nil && p.list != nil {
			text += describeChanges(p.list, next.reader.List)
		}
		plan.Departures = append(plan.Departures, layout.Departure{Pool: id, Setting: "tenants", Text: text})
		if tenant, node, ok := next.reader.List.FirstUnheld(); ok {
			text := fmt.Sprintf("the tenants file of pool %s is rewritten, and its line that gives %q node %s is ignored, because no hold comes before it", id, tenant, node)
			plan.Unheld = append(plan.Unheld, layout.Departure{Pool: id, Setting: "tenants", Text: text})
		}
	}
}

func describeChanges(was, now *tenants.List) string {
	count, first := was.ChangesTo(now, maxListedChanges)
	if count == 0 {
		return ", although each of those tenants keeps its node"
	}
	var parts []string
	for _, c := range first {
		change := fmt.Sprintf(" from %s to %s", c.From, c.To)
		if c.To == "" {
			change = fmt.Sprintf(" on %s is no longer listed", c.From)
		}
		parts = append(parts, strconv.Quote(c.Tenant)+change)
	}
	if count > len(first) {
		parts = append(parts, "and "+human.Thousands(count-len(first))+" more")
	}
	return fmt.Sprintf(", which changes %s (%s)", human.Count(count, "tenant"), strings.Join(parts, ", "))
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
		if next.err == nil {
			p.reader.Update(mono.Now()) // an error shows at the next poll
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
