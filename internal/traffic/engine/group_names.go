package engine

import (
	"roost/internal/core"
	"roost/internal/traffic/route"
)

// noteGroup reports the key of a group to Options.NoteGroup. It does nothing in a pool without moves.
func (l *loop) noteGroup(id core.PoolID, rt *core.Route, key string) {
	note := l.engine.opts.NoteGroup
	if note == nil || key == "" {
		return
	}
	if pool := l.engine.opts.Snapshot.Load().Pool(id); pool != nil && pool.Settings.Moves.Rate > 0 {
		note(pool.ID, pool.Table.Hash.Sum([]byte(key)), key, route.IsSecretKey(rt, key))
	}
}
