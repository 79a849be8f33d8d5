package route

import (
	"fmt"
	"slices"

	"roost"
)

// Bind returns a copy of rt whose header fields refer to slots in want, a listener's list of field
// names. It also returns want, extended by any names that were missing. Call it for each of a
// listener's routes in turn. If the slots run out, the error names a field that did not fit.
func Bind(rt *roost.Route, want []string) (*roost.Route, []string, error) {
	var err error
	slot := func(name string) int {
		i := slices.Index(want, name)
		if i >= 0 {
			return i
		}
		if len(want) == roost.MaxWant {
			err = fmt.Errorf("cannot use field %q: the routes of one listener can use at most %d header fields", name, roost.MaxWant)
			return 0
		}
		want = append(want, name)
		return len(want) - 1
	}
	bound := *rt
	bound.Match.Fields = slices.Clone(rt.Match.Fields)
	for i := range bound.Match.Fields {
		bound.Match.Fields[i].Want = slot(bound.Match.Fields[i].Name)
	}
	bound.Keys = slices.Clone(rt.Keys)
	for i := range bound.Keys {
		ops := slices.Clone(bound.Keys[i].Ops)
		for j := range ops {
			if ops[j].Field != "" {
				ops[j].Index = slot(ops[j].Field)
			}
		}
		bound.Keys[i].Ops = ops
	}
	return &bound, want, err
}
