package persist

import (
	"encoding/json"
	"io"

	"roost/internal/core"
	"roost/internal/plan/tables/tablecache"
	"roost/internal/store"
)

// handedTables is the format in which tables go to a new process without the store.
type handedTables struct {
	Store    core.StoreID           `json:"store"`
	Manifest json.RawMessage        `json:"manifest"`
	Tables   map[core.Digest][]byte `json:"tables"`
}

// WriteTables writes the manifest in effect, which must exist, and its tables.
func WriteTables(w io.Writer, of core.StoreID, cache *tablecache.Cache) error {
	m := cache.InForce()
	encoded, err := store.EncodeManifest(m)
	if err != nil {
		return err
	}
	return json.NewEncoder(w).Encode(handedTables{of, encoded, cache.Missing(m, func(core.Digest) bool { return false })})
}

// ReadTables decodes the output of WriteTables.
func ReadTables(text []byte, cache *tablecache.Cache) (of core.StoreID, m *core.Manifest, tables []*core.Table, err error) {
	var handed handedTables
	if err := json.Unmarshal(text, &handed); err != nil {
		return of, nil, nil, err
	}
	m, err = store.DecodeManifest("upgrade", handed.Manifest)
	if err != nil {
		return of, nil, nil, err
	}
	for pool, digest := range m.Tables {
		t, err := cache.Decode(pool, handed.Tables[digest])
		if err != nil {
			return of, nil, nil, err
		}
		tables = append(tables, t)
	}
	return handed.Store, m, tables, nil
}
