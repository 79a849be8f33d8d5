package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
)

// Event names in a stream of views.
const (
	EventView   = "view"
	EventChange = "change"
)

// ChangeTo returns the delta from v to next. ok is false if their screens, nodes or items differ.
func (v *View) ChangeTo(next *View) (c ViewChange, ok bool) {
	if v.Shows() != next.Shows() || !slices.EqualFunc(v.Nodes, next.Nodes, func(a, b ViewNode) bool { return a.ID == b.ID }) ||
		!slices.EqualFunc(v.Items, next.Items, func(a, b Item) bool { return a.Kind == b.Kind && a.Name == b.Name }) {
		return c, false
	}
	c.Set = map[string]any{}
	c.Nodes = map[int]ViewNode{}
	c.Items = map[int]Item{}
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
	for i, item := range next.Items {
		old := v.Items[i]
		if old == item {
			continue
		}
		old.Traffic = item.Traffic
		if old == item {
			c.Traffic = append(c.Traffic, trimZeros(float64(i), item.Rate, item.Errors, float64(item.Connections)))
		} else {
			c.Items[i] = item
		}
	}
	return c, true
}

// Shows returns the Screen that selects v.
func (v *View) Shows() Screen {
	if v.Service != nil {
		return Screen{Service: v.Service.ID}
	}
	return Screen{Pool: v.Pool, Overview: v.Screen == ScreenOverview}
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
	return errors.Join(
		replace("node", v.Nodes, c.Nodes),
		replace("item", v.Items, c.Items),
		applyRows("node", v.Nodes, c.Figures, func(n *ViewNode, r row) {
			n.Figures = Figures{Rate: r[1], Warm: int(r[2]), P50: r[3], P99: r[4], InFlight: int64(r[5]), MovedHere: int(r[6]),
				Connections: int64(r[7]), Errors: r[8], Left: int(r[9]), Open: int(r[10]), Share: int(r[11]), Groups: int(r[12])}
		}),
		applyRows("item", v.Items, c.Traffic, func(item *Item, r row) {
			item.Traffic = Traffic{Rate: r[1], Errors: r[2], Connections: int64(r[3])}
		}))
}

func replace[T any](what string, list []T, changed map[int]T) error {
	for i, value := range changed {
		if i < 0 || i >= len(list) {
			return fmt.Errorf("there is no %s at index %d", what, i)
		}
		list[i] = value
	}
	return nil
}

// row is an index followed by figures, with its trailing zeros restored.
type row [13]float64

func applyRows[T any](what string, list []T, rows [][]float64, set func(*T, row)) error {
	for i, sent := range rows {
		var r row
		if copy(r[:], sent) == 0 || r[0] < 0 || r[0] >= float64(len(list)) || r[0] != math.Trunc(r[0]) {
			return fmt.Errorf("row %d of the figures does not begin with the index of a listed %s", i, what)
		}
		set(&list[int(r[0])], r)
	}
	return nil
}

// settableFields returns the fields that ViewChange.Set may contain, keyed by JSON name.
func (v *View) settableFields() map[string]reflect.Value {
	fields := map[string]reflect.Value{}
	for field, value := range reflect.ValueOf(v).Elem().Fields() {
		fields[strings.TrimSuffix(field.Tag.Get("json"), ",omitempty")] = value
	}
	delete(fields, "nodes")
	delete(fields, "items")
	return fields
}

func (f Figures) row(place int) []float64 {
	return trimZeros(float64(place), f.Rate, float64(f.Warm), f.P50, f.P99, float64(f.InFlight), float64(f.MovedHere),
		float64(f.Connections), f.Errors, float64(f.Left), float64(f.Open), float64(f.Share), float64(f.Groups))
}

func trimZeros(row ...float64) []float64 {
	for len(row) > 1 && row[len(row)-1] == 0 {
		row = row[:len(row)-1]
	}
	return row
}

// Clone returns a deep copy of v.
func (v *View) Clone() *View {
	c := *v
	c.Pools = slices.Clone(v.Pools)
	c.Nodes = slices.Clone(v.Nodes)
	c.Keys = slices.Clone(v.Keys)
	c.Moves = slices.Clone(v.Moves)
	c.Events = slices.Clone(v.Events)
	c.Balancers = slices.Clone(v.Balancers)
	c.History.CameHome = slices.Clone(v.History.CameHome)
	c.History.Rate = slices.Clone(v.History.Rate)
	if v.Totals.FirstHome != nil {
		c.Totals.FirstHome = new(*v.Totals.FirstHome)
	}
	if v.Totals.CameHome != nil {
		c.Totals.CameHome = new(*v.Totals.CameHome)
	}
	c.Items = slices.Clone(v.Items)
	c.Problems = slices.Clone(v.Problems)
	c.Limited = slices.Clone(v.Limited)
	for i, p := range v.Problems {
		c.Problems[i].Details = slices.Clone(p.Details)
	}
	if s := v.Service; s != nil {
		c.Service = new(*s)
		c.Service.Facts = slices.Clone(s.Facts)
		c.Service.Output = slices.Clone(s.Output)
	}
	c.Remarks = slices.Clone(v.Remarks)
	c.Pins = slices.Clone(v.Pins)
	for i, p := range v.Pins {
		c.Pins[i].Homes = slices.Clone(p.Homes)
	}
	if t := v.Tenants; t != nil {
		c.Tenants = new(*t)
		c.Tenants.Held = slices.Clone(t.Held)
	}
	if g := v.Groups; g != nil {
		c.Groups = new(*g)
		c.Groups.Largest = slices.Clone(g.Largest)
		c.Groups.Progress = slices.Clone(g.Progress)
	}
	for i, k := range v.Keys {
		c.Keys[i].Homes = slices.Clone(k.Homes)
	}
	for i, m := range v.Moves {
		c.Moves[i].From = slices.Clone(m.From)
		c.Moves[i].To = slices.Clone(m.To)
	}
	return &c
}
