package serve

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync/atomic"

	"roost/internal/config/layout"
	"roost/internal/core"
	"roost/internal/machine/atomicfile"
	"roost/internal/serve/persist"
)

// layouts holds the accepted layouts of the pools that keep data; see package layout. changeLock guards its fields, except held.
type layouts struct {
	accepted *layout.Set
	file     atomicfile.State
	stored   []byte // the JSON in file; empty if there is no file, and nil if that is unknown

	// After a start with departures, control gets served in place of mistaken, until a reload succeeds.
	mistaken, served *core.Config
	held             atomic.Pointer[[]core.HeldPool]
}

// openLayouts compares cfg with the layouts that the previous process has accepted. A departure fails an upgrade, and
// holds its pool at a start. In an upgrade, inherited has the layouts of the running process.
func (b *Balancer) openLayouts(cfg *core.Config, stored []*core.Table, inherited []byte) error {
	l := &b.layouts
	l.file = atomicfile.State{Name: persist.OwnName(cfg, "layouts"), Backlog: b.unsaved, Log: b.log,
		LoadFailed: "cannot read the accepted layouts; comparing the pools that keep data only with their stored tables",
		SaveFailed: "cannot save the accepted layouts"}
	if b.o.Load != nil && !b.o.FromFlags { // flags define no such pool, and are no mistake in its file
		l.file.Dir = cfg.State
	}
	var accepted layout.Set
	if b.o.Parent == nil {
		accepted, _ = atomicfile.LoadJSON[layout.Set](&l.file)
	} else if err := json.Unmarshal(inherited, &accepted); err != nil {
		return fmt.Errorf("read the layouts of the running process: %w; if its release is older than the previous one, restart Roost instead", err)
	}
	byPool := make(map[core.PoolID]*core.Table, len(stored))
	for _, t := range stored {
		byPool[t.Pool] = t
	}
	tables := func(id core.PoolID) *core.Table { return byPool[id] }
	l.accepted = accepted.WithTables(cfg, tables)
	departures := l.accepted.Departures(layout.Of(cfg, b.ledger.Edits()), b.ledger.Edits(), tables)
	if len(departures) > 0 && b.o.Parent != nil {
		return refuseUpgrade(departures[0].Text)
	}
	served := cfg
	if len(departures) > 0 {
		served = l.accepted.Hold(cfg, departures)
		l.mistaken = cfg
		l.served = served
	}
	if mistakes := unfreezable(served, tables); len(mistakes) > 0 {
		return errors.New(mistakes[0].Message + "; " + mistakes[0].Fix)
	}
	b.holdPools(departures)
	l.accepted = l.accepted.Accept(layout.Of(cfg, b.ledger.Edits()), departures)
	return nil
}

// holdPools reports departures in the log and in the status.
func (b *Balancer) holdPools(departures []layout.Departure) {
	var held []core.HeldPool
	if before := b.layouts.held.Load(); before != nil {
		held = *before
	}
	for _, d := range departures {
		b.log.Error("requests of a pool's tenants are refused, because the file differs from the accepted one", "pool", string(d.Pool), "change", d.Text,
			"fix", "correct the file, or confirm it with 'roost reload --remap'")
		i := slices.IndexFunc(held, func(p core.HeldPool) bool { return p.Pool == d.Pool })
		if i < 0 {
			i = len(held)
			held = append(held, core.HeldPool{Pool: d.Pool, Partly: layout.OnlyRoutes(departures, d.Pool)})
		}
		held[i].Changes = append(held[i].Changes, d.Text)
	}
	b.layouts.held.Store(&held)
}

// unfreezable returns an error for each frozen pool of cfg whose tenants no table shows.
func unfreezable(cfg *core.Config, tables layout.Tables) (mistakes []core.Mistake) {
	for i := range cfg.Pools {
		if p := &cfg.Pools[i]; p.Intent.Frozen && !tables(p.ID).CanFreeze() {
			mistakes = append(mistakes, poolMistake(cfg, p.ID, "moves", codeUnusable,
				fmt.Sprintf("pool %s has rooms that move only when idle and are remembered for a day or more, which can lose stored data, and it has no stored table to freeze", p.ID),
				"if it has tenants, restore the state directory, or list them on a balancer that has the table; in a new pool, write keeps: data and tenants in place of keeps and moves; if the nodes store nothing, write a remember below 24h"))
		}
	}
	return mistakes
}

// toServe returns the configuration that control gets for cfg.
func (l *layouts) toServe(cfg *core.Config) *core.Config {
	if cfg == l.mistaken {
		return l.served
	}
	return cfg
}

// acceptLayouts records that a reload has applied cfg.
func (b *Balancer) acceptLayouts(cfg *core.Config) {
	l := &b.layouts
	l.accepted = l.accepted.Accept(layout.Of(cfg, b.ledger.Edits()), nil)
	l.mistaken = nil
	l.served = nil
	for _, p := range *l.held.Swap(new([]core.HeldPool)) {
		b.log.Info("the tenants of a pool are no longer refused", "pool", string(p.Pool))
	}
	l.save()
}

// save stores the accepted layouts for the next start. Without a pool that keeps data, there is no file.
// It uses the disk only if they have changed, because a stalled disk would block the reload.
func (l *layouts) save() {
	if l.file.Dir == "" {
		return
	}
	text := []byte{}
	var err error
	if len(l.accepted.Pools) > 0 {
		text, err = json.Marshal(l.accepted)
	}
	switch {
	case err != nil:
		l.file.Report(err)
	case l.stored != nil && bytes.Equal(text, l.stored):
	case len(text) > 0:
		l.file.Save(text) // after a failure, the backlog writes it again
		l.stored = text
	default:
		l.stored = nil
		if err := l.file.Remove(); err == nil || errors.Is(err, fs.ErrNotExist) {
			l.stored = text
		}
	}
}

func (l *layouts) describe(s *core.Status) {
	if held := l.held.Load(); held != nil {
		s.HeldPools = slices.Clone(*held)
	}
}
