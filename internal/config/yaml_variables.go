package config

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
)

// Any environment variable may hold a secret, so its value is hidden wherever it is used. The
// readers of settings need not know this: the effective configuration and the diagnostics are
// corrected here.

// expansion is a scalar that contains the values of variables.
type expansion struct {
	path      string // of the setting, without a list index at its end
	text      string // with the values
	shown     string // with ${NAME} for the values, in the syntax of the file
	variables core.Variables
}

// expansions records where the values of variables went.
type expansions struct {
	byNode   map[*yaml.Node]*expansion
	all      []*expansion
	settings []value // those that may contain an expansion, innermost first
}

func (e *expansions) add(v value, x *expansion) {
	if len(x.variables) == 0 {
		return
	}
	x.path = v.path
	if strings.HasSuffix(x.path, "]") { // splitList renumbers the items
		x.path = x.path[:max(0, strings.LastIndexByte(x.path, '['))]
	}
	if e.byNode == nil {
		e.byNode = map[*yaml.Node]*expansion{}
	}
	e.byNode[v.n] = x
	e.all = append(e.all, x)
}

// variables returns all uses of variables.
func (e *expansions) variables() (all core.Variables) {
	for _, x := range e.all {
		all = append(all, x.variables...)
	}
	return all
}

func (e *expansions) of(n *yaml.Node) *expansion { return e.byNode[cmp.Or(n.Alias, n)] }

// noteSetting records a setting that is a scalar with a variable, or a list with such a scalar. Its
// reader may expand it later.
func (e *expansions) noteSetting(v value) {
	hasVariable := func(n *yaml.Node) bool { return strings.Contains(cmp.Or(n.Alias, n).Value, "${") }
	if v.effective != nil && (hasVariable(v.n) || (v.n.Kind == yaml.SequenceNode && slices.ContainsFunc(v.n.Content, hasVariable))) {
		e.settings = append(e.settings, v)
	}
}

// hideInEffective puts the variables back into the effective configuration. Call it last, because
// checks may still change effective values.
func (e *expansions) hideInEffective() {
	for _, v := range slices.Backward(e.settings) {
		items := v.n.Content
		switch {
		case e.of(v.n) != nil:
			e.of(v.n).hideIn(v.effective)
		case !slices.ContainsFunc(items, func(n *yaml.Node) bool { return e.of(n) != nil }): // only defaults were used
		case v.effective.Kind == yaml.SequenceNode && len(v.effective.Content) == len(items):
			for i, item := range items {
				if x := e.of(item); x != nil {
					x.hideIn(v.effective.Content[i])
				}
			}
		case v.effective.Kind != yaml.MappingNode: // a service's environment is a mapping, and keeps its variables
			*v.effective = *e.asWritten(v.n)
		}
	}
}

// asWritten returns a copy of n without aliases and comments.
func (e *expansions) asWritten(n *yaml.Node) *yaml.Node {
	if x := e.of(n); x != nil {
		return textNode(x.shown)
	}
	n = cmp.Or(n.Alias, n)
	c := &yaml.Node{Kind: n.Kind, Tag: n.ShortTag(), Value: n.Value}
	for _, child := range n.Content {
		c.Content = append(c.Content, e.asWritten(child))
	}
	return c
}

// hideIn replaces n, the effective value of the expansion, with the text of the file. If the reader
// has hidden a secret, that text may contain the secret, so only the values in n are replaced.
func (x *expansion) hideIn(n *yaml.Node) {
	if x.shown == "${"+x.variables[0].Name+"}" || !hasPlaceholder(n) {
		*n = yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: x.shown, LineComment: n.LineComment}
		return
	}
	eachScalar(n, func(n *yaml.Node) {
		if n.Value == x.shown {
			return
		}
		var b strings.Builder
		done := 0
		for _, at := range placeholder.FindAllStringIndex(n.Value, -1) {
			b.WriteString(x.variables.Hide(n.Value[done:at[0]]) + n.Value[at[0]:at[1]])
			done = at[1]
		}
		if hidden := b.String() + x.variables.Hide(n.Value[done:]); hidden != n.Value {
			n.Value = hidden
			n.Tag = "!!str"
		}
	})
}

// placeholder matches a variable, or an escaped one.
var placeholder = regexp.MustCompile(`\$?\$\{[^}]*\}`)

// hasPlaceholder reports whether a value in n refers to a variable.
func hasPlaceholder(n *yaml.Node) (found bool) {
	eachScalar(n, func(n *yaml.Node) {
		found = found || strings.Contains(strings.ReplaceAll(n.Value, "$${", ""), "${")
	})
	return found
}

// eachScalar calls f for the scalars in n, except for the keys of mappings.
func eachScalar(n *yaml.Node, f func(*yaml.Node)) {
	if n.Kind == yaml.ScalarNode {
		f(n)
	}
	for i, child := range n.Content {
		if n.Kind != yaml.MappingNode || i%2 == 1 {
			eachScalar(child, f)
		}
	}
}

var (
	quotation = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)
	word      = regexp.MustCompile(`[\pL\pN]+`)
)

// hideInMessage removes the values of variables from a message about the setting at path. Messages
// also quote parts of that setting's value. format holds the words that are known to be constant.
func (e *expansions) hideInMessage(message, path, format string) string {
	if len(e.all) == 0 {
		return message
	}
	var related []*expansion
	for _, x := range e.all {
		if isWithin(path, x.path) || isWithin(x.path, path) {
			related = append(related, x)
		}
	}
	for _, x := range related {
		message = quotation.ReplaceAllStringFunc(message, x.hideQuotation)
	}
	message = e.variables().Distinct().Hide(message)
	constant := word.FindAllString(format, -1)
	return word.ReplaceAllStringFunc(message, func(w string) string {
		for _, x := range related {
			if slices.Contains(constant, w) || containsFold(x.shown, w) {
				continue
			}
			for _, v := range x.variables {
				value := string(v.Value)
				if strings.EqualFold(w, value) || (len(w) >= core.DistinctLength && containsFold(value, w)) {
					return "${" + v.Name + "}"
				}
			}
		}
		return w
	})
}

// hideQuotation returns the replacement for a quoted text in a message.
func (x *expansion) hideQuotation(q string) string {
	text, err := strconv.Unquote(q)
	text = strings.TrimSuffix(text, "...")
	switch {
	case err != nil || (!containsFold(x.text, text) && !containsFold(hidePasswords(x.text), text)) || containsFold(x.shown, text):
		return q
	case q == quoted(x.text):
		return quoted(x.shown)
	}
	return "a part of " + quoted(x.shown)
}

// isWithin reports whether the setting at path is the one at outer, or inside it.
func isWithin(path, outer string) bool {
	rest, ok := strings.CutPrefix(path, outer)
	return ok && (rest == "" || rest[0] == '.' || rest[0] == '[')
}

func containsFold(s, part string) bool {
	return strings.Contains(strings.ToLower(s), strings.ToLower(part))
}
