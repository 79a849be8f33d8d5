package control

import (
	"maps"
	"slices"

	"roost/internal/core"
)

// disk stores the state of Keep actions for the next process.
type disk struct {
	manifest *core.Manifest
	tables   map[core.Digest]*core.Table
}

func (s *disk) keep(m *core.Manifest, tables []*core.Table) {
	if s.tables == nil {
		s.tables = map[core.Digest]*core.Table{}
	}
	for _, t := range tables {
		s.tables[t.Digest] = t
	}
	s.manifest = m
}

// table returns the stored table of a pool, or nil.
func (s *disk) table(id core.PoolID) *core.Table {
	if s.manifest == nil {
		return nil
	}
	return s.tables[s.manifest.Tables[id]]
}

// origin returns the Origin of a process that starts from this disk.
func (s *disk) origin(incarnation byte) Origin {
	o := Origin{Self: core.Member{Incarnation: core.Incarnation{incarnation}}, Manifest: s.manifest}
	if s.manifest != nil {
		for _, id := range slices.Sorted(maps.Keys(s.manifest.Tables)) {
			o.Tables = append(o.Tables, s.table(id))
		}
	}
	return o
}

// newOrigin returns the Origin of a process without stored state or peers.
func newOrigin(incarnation ...byte) Origin {
	var o Origin
	copy(o.Self.Incarnation[:], incarnation)
	return o
}
