package explain

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// withGiven returns a copy of rt in which key parts are replaced by the given values, each written
// as SOURCE=value.
func withGiven(rt *core.Route, given []string) (*core.Route, error) {
	own := *rt
	own.Keys = slices.Clone(rt.Keys)
	for _, g := range given {
		source, value, ok := strings.Cut(g, "=")
		if !ok {
			return nil, badRequest("invalid key part %q: expected SOURCE=value, such as mqtt:username=acme", g)
		}
		part, err := route.ParseKey(source, route.Scope{User: true})
		if err != nil {
			return nil, badRequest("invalid key part %q: %v", g, err)
		}
		if len(part.Ops) != 1 || !replacePart(own.Keys, &part.Ops[0], value) {
			return nil, badRequest("%s is given twice, or is not part of a key of route %s", source, rt.Name)
		}
	}
	return &own, nil
}

func replacePart(keys []core.KeyProgram, part *core.KeyOp, value string) (found bool) {
	for i := range keys {
		keys[i].Ops = slices.Clone(keys[i].Ops)
		for j, op := range keys[i].Ops {
			// For a header field, Index is a slot assigned by the listener, so it is not compared.
			if op.From == part.From && op.Name == part.Name && op.End == part.End && (op.Field != "" || op.Index == part.Index) {
				keys[i].Ops[j] = core.KeyOp{From: core.FromLiteral, Name: value}
				found = true
				if decoded, err := url.PathUnescape(value); err == nil && keys[i].Decodes(op.From) {
					keys[i].Ops[j].Name = decoded // ExtractValue does not decode literals
				}
			}
		}
	}
	return found
}

// describeKey records the key and how it was derived. rt is the result of withGiven. It returns the
// subject of the route's limits by key.
func (s *report) describeKey(rt *core.Route) (subject string) {
	a := s.a
	r := &s.x.Request
	now := s.x.Record.Offset.Unix(s.now)
	if route.KeyNeedsAuth(rt) {
		s.note("the key comes from authentication, so it and its node are an example; pass the real one with --given user=NAME or --given header:NAME=value")
	}
	value, index, ok := route.ExtractValue(rt, r, nil, now)
	a.Key = string(s.x.Key.Bytes)
	a.HasKey = a.Key != ""
	if a.HasKey {
		s.x.Key.Hash = s.x.Pool.Table.Hash.Sum(s.x.Key.Bytes)
		a.Slot = s.x.Pool.Table.SlotOf(s.x.Key.Hash)
	}
	a.BodyParts = bodyParts(rt, r, now)
	switch {
	case a.BodyParts != nil:
		s.note("the key is read from the client's first message or body, which is not available here; pass it with --body FILE or --given SOURCE=value")
	case !route.NeedsMoreBytes(rt, r, nil, now):
	case rt.ReadsMessage():
		s.note("the key is read from the client's first message, which is not available here; pass it with --given SOURCE=value")
	case !ok:
		s.note("the key is read from the connection's first bytes, which are not available here")
	}
	switch {
	case index >= 0:
		p := &rt.Keys[index]
		a.KeyProgram = p.Text
		a.Unverified = p.Unverified()
		a.KeyDecoded = p.Decode || p.DecodeNames
		a.KeyLowered = p.Lower
		if p.Lookup != nil {
			s.note("%s", lookupNote(p.Lookup, string(value)))
		}
		return "the key"
	case ok:
		a.KeyProgram = "client_ip (on_missing_key)"
	case rt.Reads(core.FromCert):
		s.note("the key is read from the client's certificate, which is not available here")
	}
	if !ok && rt.OnMissing == core.MissingSetCookie && s.x.Reply.Status == 0 {
		s.noteNewCookie(s.x.Record.Route)
	}
	return s.rateClient() + ", because the request has no key"
}

// lookupNote describes a group lookup. It never includes the URL, which may contain a secret.
func lookupNote(lookup *core.Lookup, value string) string {
	if lookup.URL != "" {
		return fmt.Sprintf("the group of %q is looked up by HTTP, which explain does not do; the result shown applies if the value is not listed", value)
	}
	if group := lookup.Groups[value]; group != "" {
		return fmt.Sprintf("%s maps %q to the group %q", lookup.File, value, group)
	}
	return fmt.Sprintf("%s does not list %q, so the value itself is the key", lookup.File, value)
}
