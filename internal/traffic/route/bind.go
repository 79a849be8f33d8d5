package route

import (
	"fmt"
	"slices"

	"roost/internal/core"
)

// Bind returns a copy of rt whose header fields refer to slots in want, a listener's list of field
// names. It also returns want, extended by any names that were missing. Call it for each of a
// listener's routes in turn. If the slots run out, the error names a field that did not fit.
func Bind(rt *core.Route, want []string) (*core.Route, []string, error) {
	b := binder{want: want}
	bound := *rt
	bound.Match.Fields = slices.Clone(rt.Match.Fields)
	for i := range bound.Match.Fields {
		bound.Match.Fields[i].Slot = b.slot(bound.Match.Fields[i].Name)
	}
	bound.Keys = slices.Clone(rt.Keys)
	for i := range bound.Keys {
		bound.Keys[i].Ops = b.ops(bound.Keys[i].Ops)
	}
	bound.Headers = b.headers(rt.Headers)
	return &bound, b.want, b.err
}

// BindHeaders is like Bind, for the header rules of a listener.
func BindHeaders(h core.HeaderRules, want []string) (core.HeaderRules, []string, error) {
	b := binder{want: want}
	h = b.headers(h)
	return h, b.want, b.err
}

type binder struct {
	want []string
	err  error
}

func (b *binder) slot(name string) int {
	if i := slices.Index(b.want, name); i >= 0 {
		return i
	}
	if len(b.want) == core.MaxRouteFields {
		b.err = fmt.Errorf("cannot use field %q: the routes of one listener can use at most %d header fields", name, core.MaxRouteFields)
		return 0
	}
	b.want = append(b.want, name)
	return len(b.want) - 1
}

func (b *binder) ops(ops []core.KeyOp) []core.KeyOp {
	ops = slices.Clone(ops)
	for i := range ops {
		if ops[i].Field != "" {
			ops[i].Index = b.slot(ops[i].Field)
		}
	}
	return ops
}

func (b *binder) headers(h core.HeaderRules) core.HeaderRules {
	return core.HeaderRules{Request: b.rules(h.Request), Response: b.rules(h.Response)}
}

func (b *binder) rules(rules []core.HeaderRule) []core.HeaderRule {
	rules = slices.Clone(rules)
	for i := range rules {
		values := slices.Clone(rules[i].Values)
		for j := range values {
			values[j].Ops = b.ops(values[j].Ops)
		}
		rules[i].Values = values
	}
	return rules
}

// Index builds the indexes of a listener's routes.
func Index(l *core.Listener) {
	l.ByHost = IndexHosts(l.Routes)
	l.ByPath = IndexPaths(l.Routes)
	l.ByValue = IndexValues(l.Routes)
}
