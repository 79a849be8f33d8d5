package store

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"roost"
)

// manifestValue is a manifest as every store holds it. A field that a later version adds is refused by earlier ones.
type manifestValue struct {
	Epoch  epochValue                    `json:"epoch"`
	Voters []roost.MemberID              `json:"voters,omitempty"`
	Silent []roost.MemberID              `json:"silent,omitempty"`
	Tables map[roost.PoolID]roost.Digest `json:"tables,omitempty"`
}

type epochValue struct {
	Era    uint64            `json:"era,omitempty"`
	Term   uint64            `json:"term,omitempty"`
	Seq    uint64            `json:"seq,omitempty"`
	Leader roost.Incarnation `json:"leader"`
}

// EncodeManifest returns a manifest as a JSON object of at most MaxValue bytes, the same one for the same manifest. What
// [DecodeManifest] could not give back is an error; so is the zero epoch, which is never published.
func EncodeManifest(m *roost.Manifest) ([]byte, error) {
	v := manifestValue{epochValue(m.Epoch), m.Voters, m.Silent, m.Tables}
	if err := v.check(); err != nil {
		return nil, fmt.Errorf("encode the manifest of version %s: %w", m.Epoch, err)
	}
	encoded, err := json.Marshal(v)
	if err == nil && len(encoded) > MaxValue {
		err = fmt.Errorf("encode the manifest of version %s: it has %d bytes, at most %d can be stored", m.Epoch, len(encoded), MaxValue)
	}
	return encoded, err
}

// DecodeManifest reads what EncodeManifest wrote. One that this version does not know all of is an [*Error] of kind
// [Newer], a broken one of kind [Corrupt]. store is the store's name, for errors.
func DecodeManifest(store string, encoded []byte) (*roost.Manifest, error) {
	var v manifestValue
	kind, err := decodeStrict(string(encoded), &v)
	if err == nil {
		kind, err = Corrupt, v.check()
	}
	if err != nil {
		return nil, &Error{kind, store, fmt.Errorf("read the manifest: %w", err)}
	}
	return &roost.Manifest{Epoch: roost.Epoch(v.Epoch), Voters: v.Voters, Silent: v.Silent, Tables: v.Tables}, nil
}

func (v *manifestValue) check() error {
	if v.Epoch == (epochValue{}) {
		return errors.New("it has no epoch")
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

// EncodeEpoch returns an epoch as stores hold it beside the manifest, so that [Peek] need not read all of that.
func EncodeEpoch(e roost.Epoch) string {
	text, err := json.Marshal(epochValue(e))
	if err != nil {
		panic(err) // numbers and hexadecimal digits
	}
	return string(text)
}

// DecodeEpoch reads what EncodeEpoch wrote, as [DecodeManifest] does; "" is the zero epoch.
func DecodeEpoch(store, text string) (roost.Epoch, error) {
	if text == "" {
		return roost.Epoch{}, nil
	}
	var v epochValue
	if kind, err := decodeStrict(text, &v); err != nil {
		return roost.Epoch{}, &Error{kind, store, fmt.Errorf("read the table version: %w", err)}
	}
	return roost.Epoch(v), nil
}
