package config

import (
	"iter"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

const (
	// maxMembers limits the JSON members of one match. Each is searched for separately.
	maxMembers = 16
	// maxMemberValues limits the alternatives for one member, which are compared one by one.
	maxMemberValues = 256
)

// readMember reads one entry of match.json.
func (r *routeDraft) readMember(d *decoder, key, v value) {
	if d.collect != nil {
		return
	}
	m := core.MemberMatch{Path: key.n.Value}
	if err := route.CheckMemberPath(m.Path); err != nil {
		d.failSyntax(key, CodeValue, err)
		return
	}
	d.advise(key, CodePattern, jsonPathAdvice(m.Path))
	v.kind = "the member's value, a list of values, empty for any, or false"
	before := d.found.count(Error)
	switch {
	case v.n.Kind == yaml.MappingNode:
		d.fail(v, CodeValue, "join the names with dots, as in "+m.Path+".NAME: VALUE", "a nested member is written as a path")
	case v.n.Kind == yaml.SequenceNode && len(v.n.Content) == 0:
		d.fail(v, CodeMissing, `write "" for any value`, "no value is given")
	case v.n.Kind == yaml.SequenceNode:
		d.eachItem(v, maxMemberValues, func(v value) { r.readMemberValue(d, v, &m) })
	default:
		r.readMemberValue(d, v, &m)
	}
	if d.found.count(Error) == before {
		r.rt.Match.JSON = append(r.rt.Match.JSON, m)
	}
}

// readMemberValue adds one alternative to m.
func (r *routeDraft) readMemberValue(d *decoder, v value, m *core.MemberMatch) {
	c, ok := d.condition(v, m.Path, v.kind)
	text := c.Exact
	tag := v.n.ShortTag()
	switch {
	case !ok:
		return
	case c.Absent:
		m.Absent = true
		return
	case text == "":
		m.Any = true
		return
	case len(text) > route.MaxMemberValue:
		d.fail(v, CodeTooLarge, "", "a member's value can have at most %d bytes", route.MaxMemberValue)
	case tag == "!!bool":
		text = lowerASCII(text) // YAML also has True and TRUE
		v.setEffective(text)
	case tag == "!!int" || tag == "!!float":
		d.warn(v, CodeValue, "put it in quotes to confirm this, or list each spelling", "a number is compared as text, so %s matches only that spelling", text)
	case strings.Contains(text, "*"):
		d.advise(v, CodePattern, doubt("this * is compared literally", `list the values, or write "" for any value`))
	default:
		d.advise(v, CodePattern, patternAdvice(typedText(v)))
	}
	if v.effective != nil && tag == "!!str" {
		v.effective.Tag = tag // keeps the quotes
	}
	if !slices.Contains(m.Values, text) {
		m.Values = append(m.Values, text)
	}
}

// matchPerValue yields each value of m's JSON members as a condition of its own, and a copy of m with
// that condition in place of the member's list.
func matchPerValue(m *core.Match) iter.Seq2[core.MemberMatch, *core.Match] {
	return func(yield func(core.MemberMatch, *core.Match) bool) {
		for i, member := range m.JSON {
			for _, v := range member.Values {
				part := *m
				part.JSON = slices.Clone(m.JSON)
				part.JSON[i] = core.MemberMatch{Path: member.Path, Values: []string{v}}
				if !yield(part.JSON[i], &part) {
					return
				}
			}
		}
	}
}
