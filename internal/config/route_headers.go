package config

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// maxHeaderRules limits the rules in one setting, because each is compared with every field of a
// head. The longest published configurations have about a dozen.
const maxHeaderRules = 64

// headerRules declares request_headers or response_headers. r is nil for a listener.
func (d *decoder) headerRules(name string, into *[]core.HeaderRule, r *routeDraft, pathOK *bool, doc string) setting {
	doc += " A text sets a header, an empty text removes it, and `+Name` adds one beside those with the same name. Values take the braces of [keys](keys.md#sources-of-keys), `{request_id}` and `{scheme}`. A list uses its first value that the request has. A rule for `X-Name` also removes `X_Name` and `X.Name`, because many servers treat them as one."
	return setting{name: name, kind: "values by name", doc: doc, read: func(v value) {
		d.eachEntry(v, "NAME", maxHeaderRules, func(key, v value) {
			rule, err := route.ParseHeaderRule(key.n.Value)
			if err != nil {
				d.failSyntax(key, CodeValue, err)
				return
			}
			if d.collect == nil {
				d.advise(key, CodeValue, headerNameAdvice(rule.Name, v.n))
			}
			before := d.found.count(Error)
			rule.Values = d.headerValues(v, rule.Name, name == "request_headers", r.scope(), *pathOK)
			sets := func(o core.HeaderRule) bool { return !o.Append && !rule.Append && route.SameField(o.Name, rule.Name) }
			switch {
			case d.found.count(Error) > before:
			case slices.ContainsFunc(*into, sets):
				d.fail(key, CodeDuplicate, fmt.Sprintf("write +%s to add a second one", rule.Name), "%s appears twice, in two spellings", quoted(rule.Name))
			case rule.Append && len(rule.Values) == 0:
				d.fail(v, CodeMissing, "leave the + out to remove the header", "there is no value to add")
			case strings.EqualFold(rule.Name, "host") && name == "request_headers" && (rule.Append || len(rule.Values) == 0):
				d.fail(key, CodeForbidden, "set it to another name, or leave it out", "a request must have exactly one Host")
			default:
				*into = append(*into, rule)
			}
		})
	}}
}

// scope returns what the route's header values may refer to: its captures, and the JWT of its keys.
// r may be nil.
func (r *routeDraft) scope() (sc route.Scope) {
	if r == nil {
		return route.Scope{User: true} // missing on routes without basic auth
	}
	sc.User = r.hasUser()
	sc.Captures = route.Captures(r.rt.Match.Paths)
	for _, k := range r.rt.Keys {
		for _, op := range k.Ops {
			if op.From == core.FromJWT && sc.Token == nil {
				sc.Token = &core.KeyOp{From: op.Token.From, Name: op.Token.Name, Field: op.Field}
				sc.Verify = op.Verify
			}
		}
	}
	return sc
}

func (d *decoder) headerValues(v value, name string, forNodes bool, sc route.Scope, pathOK bool) (values []core.Template) {
	v.kind = "the header's value, a list of values, or empty to remove it"
	if isNull(v.n) {
		v.setEffective("")
		return nil
	}
	inList := v.n.Kind == yaml.SequenceNode
	d.oneOrMore(v, maxKeys, func(v value) {
		text, ok := d.text(v)
		if text = strings.Trim(text, spaces); !ok || text == "" {
			return
		}
		t, err := route.ParseValue(text, sc)
		if err != nil {
			d.failTemplate(v, text, err, CodeValue, pathOK, sourceHint)
			return
		}
		switch program := (core.KeyProgram{Ops: t.Ops}); {
		case inList && len(values) > 0 && !slices.ContainsFunc(values[len(values)-1].Ops, isPlaceholder):
			d.fail(v, CodeUnreachable, "to send several values, write them in one text with commas", "this value is never used: a list uses its first value that is present")
		case program.Unverified() && forNodes:
			d.fail(v, CodeBypass, "set the header in a route whose jwt: key has verify or secret, or leave it out", "the JWT is not verified, so clients can choose this value")
		default:
			d.advise(v, CodeValue, headerValueAdvice(name, v))
		}
		values = append(values, t)
	})
	return values
}

func isPlaceholder(op core.KeyOp) bool { return op.From != core.FromLiteral }
