package api

import (
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"slices"
)

// Event names in a stream of views.
const (
	EventView   = "view"
	EventChange = "change"
)

// ChangeTo returns the delta from v to next. ok is false if their pools or node lists differ.
func (v *View) ChangeTo(next *View) (c ViewChange, ok bool) {
	if v.Pool != next.Pool || !slices.EqualFunc(v.Nodes, next.Nodes, func(a, b ViewNode) bool { return a.ID == b.ID }) {
		return c, false
	}
	c.Set, c.Nodes = map[string]any{}, map[int]ViewNode{}
	before := v.settableFields()
	for name, field := range next.settableFields() {
		if value := field.Interface(); !reflect.DeepEqual(value, before[name].Interface()) {
			c.Set[name] = value
		}
	}
	for i, n := range next.Nodes {
		old := v.Nodes[i]
		if old == n {
			continue
		}
		old.Figures = n.Figures
		if old == n {
			c.Figures = append(c.Figures, n.row(i))
		} else {
			c.Nodes[i] = n
		}
	}
	return c, true
}

// Apply applies a JSON-encoded ViewChange to v. It ignores fields and figures added by later
// releases. After an error, v must be discarded.
func (v *View) Apply(change []byte) error {
	var c struct {
		ViewChange
		Set map[string]json.RawMessage `json:"set"`
	}
	if err := json.Unmarshal(change, &c); err != nil {
		return err
	}
	for name, field := range v.settableFields() {
		if text, ok := c.Set[name]; ok {
			field.SetZero() // otherwise omitted fields would keep their old values
			if err := json.Unmarshal(text, field.Addr().Interface()); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	for i, n := range c.Nodes {
		if i < 0 || i >= len(v.Nodes) {
			return fmt.Errorf("there is no node at index %d", i)
		}
		v.Nodes[i] = n
	}
	for i, row := range c.Figures {
		if len(row) == 0 || row[0] < 0 || row[0] >= float64(len(v.Nodes)) || row[0] != math.Trunc(row[0]) {
			return fmt.Errorf("row %d of the figures does not begin with a node index", i)
		}
		v.Nodes[int(row[0])].Figures = figuresOf(row)
	}
	return nil
}

// settableFields returns the fields that ViewChange.Set may contain, keyed by JSON name.
func (v *View) settableFields() map[string]reflect.Value {
	fields := map[string]reflect.Value{}
	for field, value := range reflect.ValueOf(v).Elem().Fields() {
		fields[field.Tag.Get("json")] = value
	}
	delete(fields, "nodes")
	return fields
}

func (f Figures) row(place int) []float64 {
	row := []float64{float64(place), f.Rate, float64(f.Warm), f.P50, f.P99, float64(f.InFlight), float64(f.MovedHere),
		float64(f.Connections), f.Errors, float64(f.Left)}
	for len(row) > 1 && row[len(row)-1] == 0 {
		row = row[:len(row)-1]
	}
	return row
}

func figuresOf(row []float64) Figures {
	var r [10]float64
	copy(r[:], row)
	return Figures{Rate: r[1], Warm: int(r[2]), P50: r[3], P99: r[4], InFlight: int64(r[5]), MovedHere: int(r[6]),
		Connections: int64(r[7]), Errors: r[8], Left: int(r[9])}
}

// Clone returns a deep copy of v.
func (v *View) Clone() *View {
	c := *v
	c.Pools, c.Nodes, c.Keys = slices.Clone(v.Pools), slices.Clone(v.Nodes), slices.Clone(v.Keys)
	c.Moves, c.Events, c.Balancers = slices.Clone(v.Moves), slices.Clone(v.Events), slices.Clone(v.Balancers)
	c.History.CameHome, c.History.Rate = slices.Clone(v.History.CameHome), slices.Clone(v.History.Rate)
	if v.Totals.CameHome != nil {
		c.Totals.CameHome = new(*v.Totals.CameHome)
	}
	for i, k := range v.Keys {
		c.Keys[i].Homes = slices.Clone(k.Homes)
	}
	for i, m := range v.Moves {
		c.Moves[i].From, c.Moves[i].To = slices.Clone(m.From), slices.Clone(m.To)
	}
	return &c
}
