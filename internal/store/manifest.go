package store

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"roost/internal/core"
)

// maxManifest is the maximum size of a manifest in bytes. It has room for the tables of 10,000
// pools and of a few hundred removed ones, all with the longest names, and fits in an etcd request
// of 1.5 MiB.
const maxManifest = 1_400_000

// manifestValue is the stored form of a manifest. Older versions of Roost reject fields that newer
// versions add.
type manifestValue struct {
	Epoch  epochValue                  `json:"epoch"`
	Voters []core.MemberID             `json:"voters,omitempty"`
	Silent []core.MemberID             `json:"silent,omitempty"`
	Tables map[core.PoolID]core.Digest `json:"tables,omitempty"`
}

type epochValue struct {
	Era    uint64           `json:"era,omitempty"`
	Term   uint64           `json:"term,omitempty"`
	Seq    uint64           `json:"seq,omitempty"`
	Leader core.Incarnation `json:"leader"`
}

// EncodeManifest encodes a manifest deterministically as a JSON object of at most maxManifest
// bytes. It returns an error if [DecodeManifest] could not restore the manifest, or if the epoch is
// zero, which is never published.
func EncodeManifest(m *core.Manifest) ([]byte, error) {
	v := manifestValue{epochValue(m.Epoch), m.Voters, m.Unreachable, m.Tables}
	if err := v.check(); err != nil {
		return nil, fmt.Errorf("encode the manifest of version %s: %w", m.Epoch, err)
	}
	encoded, err := json.Marshal(v)
	if err == nil && len(encoded) > maxManifest {
		err = fmt.Errorf("encode the manifest of version %s: it has %d bytes, at most %d can be stored", m.Epoch, len(encoded), maxManifest)
	}
	return encoded, err
}

// DecodeManifest decodes the output of EncodeManifest. It returns an [*Error] of kind [Newer] if
// the manifest has unknown fields, or of kind [Corrupt] if it is malformed. store is the store's
// name, for errors.
func DecodeManifest(store string, encoded []byte) (*core.Manifest, error) {
	var v manifestValue
	kind, err := decodeStrict(string(encoded), &v)
	if err == nil {
		kind = Corrupt
		err = v.check()
	}
	if err != nil {
		return nil, &Error{kind, store, fmt.Errorf("read the manifest: %w", err)}
	}
	return &core.Manifest{Epoch: core.Epoch(v.Epoch), Voters: v.Voters, Unreachable: v.Silent, Tables: v.Tables}, nil
}

func (v *manifestValue) check() error {
	if v.Epoch == (epochValue{}) {
		return errors.New("missing table version")
	}
	for _, id := range slices.Concat(v.Voters, v.Silent) {
		if err := checkName(string(id)); err != nil {
			return fmt.Errorf("voter %q: %w", id, err)
		}
	}
	for pool := range v.Tables {
		if err := checkName(string(pool)); err != nil {
			return fmt.Errorf("pool %q: %w", pool, err)
		}
	}
	return nil
}

// EncodeEpoch returns the stored form of an epoch. Stores keep the epoch separately, so that
// [Store.Peek] need not read the whole manifest.
func EncodeEpoch(e core.Epoch) string {
	text, err := json.Marshal(epochValue(e))
	if err != nil {
		panic(err) // cannot happen: only numbers and hex digits
	}
	return string(text)
}

// DecodeEpoch decodes the output of EncodeEpoch, with the same errors as [DecodeManifest]. The
// empty string is the zero epoch.
func DecodeEpoch(store, text string) (core.Epoch, error) {
	if text == "" {
		return core.Epoch{}, nil
	}
	var v epochValue
	if kind, err := decodeStrict(text, &v); err != nil {
		return core.Epoch{}, &Error{kind, store, fmt.Errorf("read the table version: %w", err)}
	}
	return core.Epoch(v), nil
}
