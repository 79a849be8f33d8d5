package control

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

const (
	// The log names up to moveLogBurst small groups at once, and then moveLogRate a second, for all pools together.
	moveLogBurst = 500
	moveLogRate  = 50
	// omittedEvery is the least interval between the lines that count the other groups.
	omittedEvery = 30 * time.Second
)

// moveLog limits the rate of the lines about small groups.
type moveLog struct {
	paidUntil mono.Time // when the lines so far would have been written at moveLogRate
	omitted   map[core.PoolID]int
	countsAt  mono.Time // earliest time for the next counts of omitted groups
}

const moveLogGap = time.Second / moveLogRate

// allowance returns the number of lines that may be written now.
func (l *moveLog) allowance(now mono.Time) int {
	l.paidUntil = max(l.paidUntil, now)
	return moveLogBurst - int(l.paidUntil.Sub(now)/moveLogGap)
}

// logSmallMoves logs the groups that have a new owner and are not large.
func (w *World) logSmallMoves(now mono.Time, p *pool) {
	l := &w.moveLog
	moved, omitted := p.mover.TakeSmallMoves(l.allowance(now), w.groupNames)
	l.paidUntil = l.paidUntil.Add(time.Duration(len(moved)) * moveLogGap)
	for _, m := range moved {
		attrs := w.groupAttrs(p, m.GroupName)
		switch {
		case m.Connections == 0:
			attrs = append(attrs, slog.Bool("sleeping", true))
		case m.About:
			attrs = append(attrs, slog.Int("connections", m.Connections), slog.Bool("estimated", true))
		default:
			attrs = append(attrs, slog.Int("connections", m.Connections))
		}
		attrs = append(attrs, slog.String("from", string(m.From)), slog.String("to", string(m.Node)), slog.String("cause", string(m.Cause)))
		w.log(slog.LevelInfo, core.GroupMovedMessage, attrs...)
	}
	if omitted == 0 {
		return
	}
	if l.omitted == nil {
		l.omitted = map[core.PoolID]int{}
	}
	l.omitted[p.conf.ID] += omitted
}

// logOmittedMoves logs how many moves each pool has left out of the log, if that is due.
func (w *World) logOmittedMoves(now mono.Time) {
	l := &w.moveLog
	if len(l.omitted) == 0 || now < l.countsAt {
		return
	}
	for _, pool := range slices.Sorted(maps.Keys(l.omitted)) {
		w.log(slog.LevelInfo, "more groups moved than the log can name", slog.String("pool", string(pool)), slog.Int("omitted", l.omitted[pool]))
	}
	l.omitted = nil
	l.countsAt = now.Add(omittedEvery)
}

// logLargeMoves logs the large groups that have a new owner, so that operators can migrate their
// state. These lines have no limit.
func (w *World) logLargeMoves(p *pool) {
	for _, m := range p.mover.TakeLargeMoves() {
		name := core.GroupName{Hash: m.Key, Key: m.Name}
		if name.Key == "" {
			name = w.nameOf(p, m.Key)
		}
		w.log(slog.LevelInfo, "large group moves to another node", append(w.groupAttrs(p, name), slog.Int("connections", m.Connections),
			slog.String("from", string(m.From)), slog.String("to", string(m.To)), slog.String("cause", string(m.Cause)))...)
	}
}

// nameOf returns the name of a group, which may lack the key.
func (w *World) nameOf(p *pool, k core.KeyHash) core.GroupName {
	if w.groupNames != nil {
		for _, name := range w.groupNames(nil, p.conf.ID, core.FineRange(k).Coarse()) {
			if name.Hash == k {
				return name
			}
		}
	}
	return core.GroupName{Hash: k}
}

// groupAttrs returns the attributes that identify a group in the log.
func (w *World) groupAttrs(p *pool, name core.GroupName) []slog.Attr {
	attrs := []slog.Attr{slog.String("pool", string(p.conf.ID))}
	switch name = name.Shown(w.cfg.Admin.ShowKeys); {
	case name.Cut:
		attrs = append(attrs, slog.String("key_prefix", name.Key))
	case name.Key != "":
		attrs = append(attrs, slog.String("key", name.Key))
	}
	return append(attrs, slog.String("key_hash", fmt.Sprintf("%016x", uint64(name.Hash))))
}
