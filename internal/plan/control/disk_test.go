package control

import (
	"maps"
	"slices"

	"roost/internal/core"
)

// disk keeps what Keep asks to be kept, as the next process finds it.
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

// table is what is kept of a pool, or nil.
func (s *disk) table(id core.PoolID) *core.Table {
	if s.manifest == nil {
		return nil
	}
	return s.tables[s.manifest.Tables[id]]
}

// origin is where a process begins that finds what is kept.
func (s *disk) origin(incarnation byte) Origin {
	o := Origin{Self: core.Member{Incarnation: core.Incarnation{incarnation}}, Manifest: s.manifest}
	if s.manifest != nil {
		for _, id := range slices.Sorted(maps.Keys(s.manifest.Tables)) {
			o.Tables = append(o.Tables, s.table(id))
		}
	}
	return o
}

// newOrigin is where a first process begins that knows of no other.
func newOrigin(incarnation ...byte) Origin {
	var o Origin
	copy(o.Self.Incarnation[:], incarnation)
	return o
}
