package mirror

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"roost"
	"roost/internal/machine/atomicfile"
	"roost/internal/store"
)

// storeCopy is what the file holds: the contents of the store when it was last read.
type storeCopy struct {
	Version  int                     `json:"Version"`
	At       time.Time               `json:"At"`
	ID       roost.StoreID           `json:"ID"`
	Secret   [32]byte                `json:"Secret"`
	Kind     string                  `json:"Kind"`
	Rev      uint64                  `json:"Rev"`
	Edits    []store.Record          `json:"Edits"`
	Manifest *roost.Manifest         `json:"-"`
	Encoded  json.RawMessage         `json:"Encoded,omitempty"` // the manifest, as stores have it
	Tables   map[roost.Digest][]byte `json:"Tables,omitempty"`
}

// version of the file's format. Another one is not read: the store has it all.
const version = 1

func newCopy(s store.Store) storeCopy {
	return storeCopy{Version: version, ID: s.ID(), Secret: s.Secret(), Kind: s.Kind()}
}

// readCopy gives the copy in a file, nil when there is none.
func readCopy(file string) (*storeCopy, error) {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var c storeCopy
	if err := json.Unmarshal(text, &c); err != nil {
		return nil, err
	}
	if c.Version != version {
		return nil, fmt.Errorf("its format is %d, this binary knows %d", c.Version, version)
	}
	if c.Encoded != nil {
		if c.Manifest, err = store.DecodeManifest(file, c.Encoded); err != nil {
			return nil, err
		}
	}
	return &c, nil
}

// differs reports whether c holds other contents than d.
func (c *storeCopy) differs(d *storeCopy) bool {
	epoch := func(m *roost.Manifest) roost.Epoch {
		if m == nil {
			return roost.Epoch{}
		}
		return m.Epoch
	}
	return c.Rev != d.Rev || !slices.Equal(c.Edits, d.Edits) || epoch(c.Manifest) != epoch(d.Manifest) || len(c.Tables) != len(d.Tables)
}

// write replaces the file as a whole: a crash leaves the old one or the new one. It holds the secret, and is its owner's alone.
func (c *storeCopy) write(file string) error {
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
	return atomicfile.Replace(file, text)
}
