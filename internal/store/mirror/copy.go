package mirror

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/machine/atomicfile"
	"roost/internal/store"
)

// storeCopy is the format of the mirror file: the contents of the store when it was last read.
type storeCopy struct {
	Version  int                    `json:"Version"`
	At       time.Time              `json:"At"`
	ID       core.StoreID           `json:"ID"`
	Secret   [32]byte               `json:"Secret"`
	Kind     string                 `json:"Kind"`
	Address  string                 `json:"Address,omitempty"` // digest of the address at which the store was last reached
	Rev      uint64                 `json:"Rev"`
	Edits    []store.Record         `json:"Edits"`
	Manifest *core.Manifest         `json:"-"`
	Encoded  json.RawMessage        `json:"Encoded,omitempty"` // Manifest in its stored form
	Tables   map[core.Digest][]byte `json:"Tables,omitempty"`
}

// version is the version of the file format. Files of other versions are not read, since the store
// has all the data.
const version = 1

func newCopy(s store.Store) storeCopy {
	return storeCopy{Version: version, ID: s.ID(), Secret: s.Secret(), Kind: s.Kind()}
}

// addressDigest hashes an address, which may contain a password.
func addressDigest(address string) string { return core.Secret(address).Fingerprint() }

// readCopy reads the copy in file. It returns nil if the file is missing or unusable.
func readCopy(file *atomicfile.State) *storeCopy {
	var c storeCopy
	if !file.Load(func(text []byte) error { return c.decode(file.Path(), text) }) {
		return nil
	}
	return &c
}

func (c *storeCopy) decode(file string, text []byte) (err error) {
	if err := json.Unmarshal(text, c); err != nil {
		return err
	}
	if c.Version != version {
		return fmt.Errorf("format is version %d, but this binary supports %d", c.Version, version)
	}
	if c.Encoded != nil {
		c.Manifest, err = store.DecodeManifest(file, c.Encoded)
	}
	return err
}

func (c *storeCopy) isAheadOf(stored *core.Manifest) bool {
	return c.Manifest != nil && (stored == nil || c.Manifest.Epoch.Compare(stored.Epoch) > 0)
}

func (c *storeCopy) tablesWithout(have func(core.Digest) bool) map[core.Digest][]byte {
	tables := maps.Clone(c.Tables)
	maps.DeleteFunc(tables, func(d core.Digest, _ []byte) bool { return have(d) })
	return tables
}

// differs reports whether c and d have different contents.
func (c *storeCopy) differs(d *storeCopy) bool {
	epoch := func(m *core.Manifest) core.Epoch {
		if m == nil {
			return core.Epoch{}
		}
		return m.Epoch
	}
	return c.Address != d.Address || c.Rev != d.Rev || !slices.Equal(c.Edits, d.Edits) || epoch(c.Manifest) != epoch(d.Manifest) || len(c.Tables) != len(d.Tables)
}

// write replaces the file atomically. Only the owner can read the file, because it contains the
// store's secret.
func (c *storeCopy) write(file *atomicfile.State) error {
	if c.Manifest != nil {
		encoded, err := store.EncodeManifest(c.Manifest)
		if err != nil {
			return err
		}
		c.Encoded = encoded
	}
	text, err := json.Marshal(c)
	if err != nil {
		return err
	}
	return file.Write(text)
}
