package store

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"roost/internal/core"
)

// Record is one edit in a form that every store can hold. Only this package interprets records.
type Record struct {
	Key
	Value string `json:"Value"` // a JSON object, at most MaxValue bytes
}

// Key identifies a record. Its parts are UTF-8 without NUL.
type Key struct {
	// Kind is node, weight, hold, pin or homes, one of those prefixed with markOf, or met.
	Kind string      `json:"Kind"`
	Pool core.PoolID `json:"Pool"` // at most MaxName bytes
	// Name is the node's ID, the hex SHA-256 of a pin's key, or empty for homes. It has at most
	// MaxName bytes.
	Name string `json:"Name"`
}

func (k Key) String() string { return fmt.Sprintf("%s %q of pool %q", k.Kind, k.Name, k.Pool) }

const (
	// MaxName is the maximum length in bytes of a record's name and of its pool. Together they fit
	// in MySQL's 3,072-byte index limit. It exceeds the length of any address.
	MaxName = 512
	// MaxValue is the maximum size of a value in bytes. etcd limits requests to 1.5 MiB.
	MaxValue = 1 << 20
)

// The values of each kind of record. Older versions of Roost reject fields that newer versions add,
// rather than dropping them.
type (
	nodeValue struct {
		Addr   string        `json:"addr"`
		Zone   string        `json:"zone,omitempty"`
		Weight uint32        `json:"weight"` // thousandths
		Host   core.MemberID `json:"host,omitempty"`
		Sleeps bool          `json:"sleeps,omitempty"`

		Ports  map[string]uint16 `json:"ports,omitempty"`
		Public string            `json:"public,omitempty"`
	}
	weightValue struct {
		Weight uint32 `json:"weight"` // thousandths
	}
	holdValue struct {
		Kind     string        `json:"kind"` // draining, down
		Cause    string        `json:"cause"`
		Wall     uint64        `json:"wall"` // Wall, Count and By form the hold's timestamp
		Count    uint64        `json:"count,omitempty"`
		By       core.MemberID `json:"by,omitempty"`
		Deadline time.Duration `json:"deadline,omitempty"` // nanoseconds
	}
	pinValue struct {
		Key   string        `json:"key"`
		Nodes []core.NodeID `json:"nodes,omitempty"`
		Homes uint8         `json:"homes,omitempty"`
	}
	homesValue struct {
		Homes uint8 `json:"homes"`
	}
	markValue struct {
		Wall  uint64        `json:"wall"`
		Count uint64        `json:"count,omitempty"`
		By    core.MemberID `json:"by,omitempty"`
	}
	lastMergeValue struct {
		Wall uint64 `json:"wall"`
	}
)

// markOf is the prefix that turns an edit's kind into the kind of its mark, which records when and
// by whom the edit was made. A mark has the same pool and name as its edit.
const markOf = "mark_"

// isEdit reports whether records of a kind can have a mark.
func isEdit(kind string) bool {
	return slices.Contains([]string{"node", "weight", "hold", "pin", "homes"}, kind)
}

// Encode converts edits to sorted records, which do not include the revision. It returns an error
// if [Decode] could not restore the edits.
func Encode(e *core.Edits) ([]Record, error) {
	var enc encoder
	for pool, edits := range e.Pools {
		for _, n := range edits.Nodes {
			if len(n.Sources)+len(n.Holds) > 0 {
				return nil, fmt.Errorf("encode node %q of pool %q: sources and holds must not be set, because they are stored separately", n.ID, pool)
			}
			texts := slices.AppendSeq([]string{n.Addr, n.Zone, string(n.Host), n.Public}, maps.Keys(n.Ports))
			enc.add(Key{"node", pool, string(n.ID)}, nodeValue{n.Addr, n.Zone, n.Weight, n.Host, n.Sleeps, n.Ports, n.Public}, texts...)
		}
		for id, w := range edits.Weights {
			enc.add(Key{"weight", pool, string(id)}, weightValue{w})
		}
		for id, h := range edits.Holds {
			v := holdValue{"", h.Cause, h.Since.Wall, h.Since.Count, h.Since.By, h.Deadline}
			switch h.Kind {
			case core.Draining:
				v.Kind = "draining"
			case core.Down:
				v.Kind = "down"
			default:
				return nil, fmt.Errorf("encode hold of node %q of pool %q: kind %d is unknown", id, pool, h.Kind)
			}
			enc.add(Key{"hold", pool, string(id)}, v, h.Cause, string(h.Since.By))
		}
		for _, p := range edits.Pins {
			texts := []string{p.Key}
			for _, id := range p.Nodes {
				texts = append(texts, string(id))
			}
			enc.add(Key{"pin", pool, PinName(p.Key)}, pinValue{p.Key, p.Nodes, p.Homes}, texts...)
		}
		if edits.Homes > 0 {
			enc.add(Key{"homes", pool, ""}, homesValue{edits.Homes})
		}
	}
	for k, s := range e.Stamps {
		if !isEdit(k.Kind) {
			return nil, fmt.Errorf("encode mark of %s: unknown record kind", Key(k))
		}
		enc.add(Key{markOf + k.Kind, k.Pool, k.Name}, markValue{s.Wall, s.Count, s.By}, string(s.By))
	}
	if e.LastMerge > 0 {
		enc.add(Key{Kind: "met"}, lastMergeValue{e.LastMerge})
	}
	slices.SortFunc(enc.records, func(a, b Record) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Pool, b.Pool), cmp.Compare(a.Name, b.Name))
	})
	for i := 1; i < len(enc.records); i++ {
		if k := enc.records[i].Key; k == enc.records[i-1].Key {
			return nil, fmt.Errorf("encode %s: duplicate record", k)
		}
	}
	return enc.records, enc.err
}

type encoder struct {
	records []Record
	err     error // first error
}

// add appends a record. texts are the strings in value, which must be valid UTF-8.
func (enc *encoder) add(k Key, value any, texts ...string) {
	text, err := json.Marshal(value)
	r := Record{k, string(text)}
	if err == nil {
		err = r.check()
	}
	for _, s := range texts {
		if err == nil && !utf8.ValidString(s) {
			err = fmt.Errorf("%q is not UTF-8", s)
		}
	}
	if err != nil && enc.err == nil {
		enc.err = fmt.Errorf("encode %s: %w", k, err)
	}
	enc.records = append(enc.records, r)
}

// check returns an error unless every store can hold the record.
func (r *Record) check() error {
	for _, s := range []string{string(r.Pool), r.Name} {
		if err := checkName(s); err != nil {
			return err
		}
	}
	switch {
	case len(r.Value) > MaxValue:
		return fmt.Errorf("value has %d bytes, at most %d can be stored", len(r.Value), MaxValue)
	case !utf8.ValidString(r.Value):
		return errors.New("value is not valid text")
	}
	return nil
}

func checkName(s string) error {
	switch {
	case len(s) > MaxName:
		return fmt.Errorf("name has %d bytes, at most %d can be stored", len(s), MaxName)
	case !utf8.ValidString(s) || strings.ContainsRune(s, 0):
		return fmt.Errorf("name %q is not valid text", s)
	}
	return nil
}

// PinName returns the name of the record of a key's pin.
func PinName(key string) string {
	sum := sha256.Sum256([]byte(key))
	return hex.EncodeToString(sum[:])
}

// Decode converts records, in any order, to edits. It never skips a record: it returns an [*Error]
// of kind [Newer] for an unknown kind or field, and of kind [Corrupt] for a malformed record. name
// is the store's name, for errors.
func Decode(name string, rev uint64, records []Record) (*core.Edits, error) {
	e := &core.Edits{Rev: rev, Pools: map[core.PoolID]core.PoolEdits{}}
	seen := make(map[Key]bool, len(records))
	for _, r := range records {
		kind, err := r.decodeInto(e)
		if err == nil && seen[r.Key] {
			kind = Corrupt
			err = errors.New("duplicate record")
		}
		if err != nil {
			return nil, &Error{kind, name, fmt.Errorf("read %s: %w", r.Key, err)}
		}
		seen[r.Key] = true
	}
	for _, p := range e.Pools {
		slices.SortFunc(p.Nodes, func(a, b core.Node) int { return cmp.Compare(a.ID, b.ID) })
		slices.SortFunc(p.Pins, func(a, b core.PinIntent) int { return cmp.Compare(a.Key, b.Key) })
	}
	return e, nil
}

// decodeInto adds the record to e. On failure, the Kind classifies the error.
func (r *Record) decodeInto(e *core.Edits) (Kind, error) {
	if edit, ok := strings.CutPrefix(r.Kind, markOf); ok && isEdit(edit) {
		var v markValue
		kind, err := r.checkAndDecode(&v)
		if e.Stamps == nil {
			e.Stamps = map[core.EditKey]core.Stamp{}
		}
		e.Stamps[core.EditKey{Kind: edit, Pool: r.Pool, Name: r.Name}] = core.Stamp{Wall: v.Wall, Count: v.Count, By: v.By}
		return kind, err
	}
	if r.Key == (Key{Kind: "met"}) {
		var v lastMergeValue
		kind, err := r.checkAndDecode(&v)
		if err == nil && v.Wall == 0 {
			return Corrupt, errors.New("timestamp is zero")
		}
		e.LastMerge = v.Wall
		return kind, err
	}
	pool := e.Pools[r.Pool]
	kind, err := r.decode(&pool)
	if err == nil {
		e.Pools[r.Pool] = pool
	}
	return kind, err
}

// decode adds the record to its pool's edits. On failure, the Kind classifies the error.
func (r *Record) decode(p *core.PoolEdits) (Kind, error) {
	var (
		node   nodeValue
		weight weightValue
		hold   holdValue
		pin    pinValue
		homes  homesValue
	)
	value, known := map[string]any{"node": &node, "weight": &weight, "hold": &hold, "pin": &pin, "homes": &homes}[r.Kind]
	if !known {
		return Newer, errors.New("unknown record kind")
	}
	if kind, err := r.checkAndDecode(value); err != nil {
		return kind, err
	}
	id := core.NodeID(r.Name)
	switch r.Kind {
	case "node":
		if len(node.Ports) == 0 {
			node.Ports = nil
		}
		p.Nodes = append(p.Nodes, core.Node{ID: id, Addr: node.Addr, Zone: node.Zone, Weight: node.Weight, Host: node.Host, Sleeps: node.Sleeps,
			Ports: node.Ports, Public: node.Public})
	case "weight":
		setNode(&p.Weights, id, weight.Weight)
	case "hold":
		h := core.Hold{Cause: hold.Cause, Since: core.Stamp{Wall: hold.Wall, Count: hold.Count, By: hold.By}, Deadline: hold.Deadline}
		switch hold.Kind {
		case "draining":
			h.Kind = core.Draining
		case "down":
			h.Kind = core.Down
		default:
			return Newer, fmt.Errorf("unknown hold kind %q", hold.Kind)
		}
		setNode(&p.Holds, id, h)
	case "pin":
		if r.Name != PinName(pin.Key) {
			return Corrupt, fmt.Errorf("record name does not match the pin's key %q", pin.Key)
		}
		p.Pins = append(p.Pins, core.PinIntent{Key: pin.Key, Nodes: append([]core.NodeID(nil), pin.Nodes...), Homes: pin.Homes})
	case "homes":
		if homes.Homes == 0 || r.Name != "" {
			return Corrupt, errors.New("invalid homes record: count is 0 or name is set")
		}
		p.Homes = homes.Homes
	}
	return "", nil
}

func setNode[V any](m *map[core.NodeID]V, id core.NodeID, v V) {
	if *m == nil {
		*m = map[core.NodeID]V{}
	}
	(*m)[id] = v
}

func (r *Record) checkAndDecode(v any) (Kind, error) {
	if err := r.check(); err != nil {
		return Corrupt, err
	}
	return decodeStrict(r.Value, v)
}

// decodeStrict decodes a JSON object into v, rejecting unknown fields. On failure, the Kind
// classifies the error.
func decodeStrict(text string, v any) (Kind, error) {
	if !strings.HasPrefix(text, "{") {
		return Corrupt, errors.New("value is not a JSON object")
	}
	d := json.NewDecoder(strings.NewReader(text))
	d.DisallowUnknownFields()
	err := d.Decode(v)
	switch {
	// encoding/json has no type for this error.
	case err != nil && strings.HasPrefix(err.Error(), "json: unknown field"):
		return Newer, err
	case err != nil:
		return Corrupt, err
	}
	if _, err := d.Token(); err != io.EOF {
		return Corrupt, errors.New("trailing data after the value")
	}
	return "", nil
}

// Delta describes the changes that a save makes.
type Delta struct {
	From, To uint64   // revisions
	Gone     []Key    // records to delete
	New      []Record // records to insert or replace
}

// Moved returns the error for a save to a store that is at revision at instead of d.From.
func (d *Delta) Moved(store string, at uint64) error {
	return &Error{Conflict, store, fmt.Errorf("save change %d after %d: the store is at change %d", d.To, d.From, at)}
}

// Between is like [Diff], but sets only From and To. It is for stores that do not need the changed
// records.
func Between(prev, next *core.Edits) (Delta, error) {
	d := Delta{To: next.Rev}
	if prev != nil {
		d.From = prev.Rev
	}
	if d.To <= d.From || d.To > 1<<63-1 { // database integers are signed
		return d, fmt.Errorf("save change %d after %d: the new number must be higher, and below 2^63", d.To, d.From)
	}
	return d, nil
}

// Diff returns the changes from prev to next. A nil prev means empty edits.
func Diff(prev, next *core.Edits) (Delta, error) {
	d, err := Between(prev, next)
	if err != nil {
		return d, err
	}
	if prev == nil {
		prev = &core.Edits{}
	}
	before, err := Encode(prev)
	if err != nil {
		return d, err
	}
	after, err := Encode(next)
	if err != nil {
		return d, err
	}
	old := make(map[Key]string, len(before))
	for _, r := range before {
		old[r.Key] = r.Value
	}
	for _, r := range after {
		if v, ok := old[r.Key]; !ok || v != r.Value {
			d.New = append(d.New, r)
		}
		delete(old, r.Key)
	}
	d.Gone = slices.Collect(maps.Keys(old))
	return d, nil
}
