package route

// Routes and keys read the first value of a parameter, header field or cookie, but PHP, Rails and Django read the last. Some servers
// also accept other spellings of a name. If such an input decides a restriction or a tenant, a request must have only one reading of it.

import (
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h1"
)

const (
	// usualInputs is the number of inputs of one route or request that can be compared without an allocation.
	usualInputs = 8
	// maxSearches limits the inputs with several readings for which the routes are searched. A request with more is refused.
	maxSearches = 8
)

// inputUse is a route's use of an input.
type inputUse struct {
	core.Input
	matters disagreement
	isSet   bool // the route's rewrite sets the input
}

// appendInputs appends the inputs that select rt, that its rewrite sets, or that name its tenant.
func appendInputs(dst []inputUse, rt *core.Route) []inputUse {
	dst = appendConditions(dst, core.FromQuery, rt.Match.Query)
	dst = appendConditions(dst, core.FromField, rt.Match.Fields)
	if rt.Rewrite != nil {
		_, query, _ := strings.Cut(rt.Rewrite.Text, "?")
		for query != "" {
			var name string
			name, _, query = cutParam(query)
			dst = append(dst, inputUse{core.Input{From: core.FromQuery, Name: name}, onValue, true})
		}
	}
	if rt.HasTenants {
		dst = appendKeyInputs(dst, rt)
	}
	return dst
}

func appendConditions(dst []inputUse, from core.KeySource, conditions []core.FieldMatch) []inputUse {
	for i := range conditions {
		matters := onPresence
		if conditions[i].Exact != "" {
			matters |= onValue
		}
		dst = append(dst, inputUse{core.Input{From: from, Name: conditions[i].Name}, matters, false})
	}
	return dst
}

func appendKeyInputs(dst []inputUse, rt *core.Route) []inputUse {
	matters := onValue
	if len(rt.Keys) > 1 || rt.OnMissing != core.MissingReject { // otherwise the request is refused for its missing key
		matters |= onPresence
	}
	for i := range rt.Keys {
		for j := range rt.Keys[i].Ops {
			if in, ok := inputOf(&rt.Keys[i].Ops[j]); ok {
				dst = append(dst, inputUse{in, matters, false})
			}
		}
	}
	return dst
}

// inputOf returns the input that a part of a key reads. ok is false if the part has another source.
func inputOf(op *core.KeyOp) (in core.Input, ok bool) {
	in = core.Input{From: op.From, Name: op.Name}
	if op.From == core.FromJWT {
		in = core.Input(op.Token)
	}
	if in.From == core.FromField {
		in.Name = op.Field
	}
	return in, in.From == core.FromQuery || in.From == core.FromField || in.From == core.FromCookie
}

// IndexInputs returns the inputs of a listener's routes, or nil if there are none.
func IndexInputs(routes []*core.Route) *core.Inputs {
	x := &core.Inputs{Params: map[string][]core.Input{}}
	listed := map[core.Input]bool{}
	for _, rt := range routes {
		for _, use := range appendInputs(nil, rt) {
			in := use.Input
			x.HasTenants = x.HasTenants || rt.HasTenants
			switch {
			case listed[in]:
			case in.From == core.FromQuery:
				name := string(firstWord(appendFolded(nil, in.Name)))
				x.Params[name] = append(x.Params[name], in)
			default:
				x.Fields = append(x.Fields, in)
			}
			listed[in] = true
		}
	}
	if len(listed) == 0 {
		return nil
	}
	return x
}

// FindAmbiguousInput returns an input that decides a restriction or a tenant for r, and that a node may read differently. own is
// the route of r, and h is its head, which was parsed from text.
func FindAmbiguousInput(lv *core.ListenerView, own *core.Route, r *core.Request, h *h1.Head, text string) (_ core.Input, found bool) {
	x := lv.Settings.Inputs
	if x == nil || own.Reply != nil || !(lv.Settings.Restricted || x.HasTenants) {
		return core.Input{}, false
	}
	s := inputSearch{lv: lv, sent: r}
	query := r.Query
	if own.Rewrite != nil {
		rewritten := Rewritten(own, r)
		splitTarget(&rewritten)
		s.rewritten = &rewritten
		query = rewritten.Query
	}
	for _, in := range x.Fields {
		if s.decides(in, compareFields(in, h, text)) {
			return in, true
		}
	}
	if len(x.Params) == 0 {
		return core.Input{}, false
	}
	for _, v := range appendParamReadings(make([]readings, 0, usualInputs), x.Params, query) {
		if in := (core.Input{From: core.FromQuery, Name: v.name}); s.decides(in, v.disagreement()) {
			return in, true
		}
	}
	return core.Input{}, false
}

// inputSearch finds the routes for which an input of one request matters.
type inputSearch struct {
	lv        *core.ListenerView
	sent      *core.Request
	rewritten *core.Request // nil if the request's route has no rewrite
	searches  int
}

// decides reports whether nodes may disagree on an input that matters for the request, before or after its rewrite.
func (s *inputSearch) decides(in core.Input, d disagreement) bool {
	if d == agreed {
		return false
	}
	s.searches++
	return s.searches > maxSearches || s.decidesFor(s.sent, in, d) || (s.rewritten != nil && s.decidesFor(s.rewritten, in, d))
}

// decidesFor follows the routes that r could reach with any parameters and headers. It reports whether one of them depends on
// the input, and that route or a later one has a restriction or tenants. A rate limit does not depend on what a rewrite sets.
func (s *inputSearch) decidesFor(r *core.Request, in core.Input, d disagreement) bool {
	anyValue := *s.lv
	anyValue.ByValue = nil
	other := *r
	var search matcher
	var isRead, isSet bool // by some route so far
	for rt, c := range search.candidates(&anyValue, r, 0) {
		m := &rt.Match
		if !MatchesMethod(m.Methods, r.Method) || !MatchesClient(m, r.Client) {
			continue
		}
		if len(m.Paths) > 0 && !resemblesAny(c.patterns(m), r.Path, search.formOf(r)) {
			continue
		}
		depends := false
		for _, use := range appendInputs(make([]inputUse, 0, usualInputs), rt) {
			if use.Input == in && use.matters&d != 0 {
				depends = true
				isRead = isRead || !use.isSet
				isSet = isSet || use.isSet
			}
		}
		if (isRead && Restricts(rt)) || ((isRead || isSet) && (Conceals(rt) || rt.HasTenants)) {
			return true
		}
		hasPath := len(m.Paths) == 0 || (search.formOf(r) == plainPath && matchesPaths(m, c, &other))
		hasConditions := len(m.Query)+len(m.Fields)+len(m.JSON) > 0
		mayBeSkipped := r == s.rewritten || (s.lv.Settings.RedirectPort != 0 && !rt.NamesListener)
		if hasPath && !depends && !hasConditions && !mayBeSkipped {
			return false
		}
	}
	return false
}
