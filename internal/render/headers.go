package render

import (
	"fmt"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

const (
	requestHeaders  = "request_headers"
	responseHeaders = "response_headers"
)

// headerEdit is a header rule whose value is in a program's syntax.
type headerEdit struct {
	name    string
	value   string // quoted; "" to remove the field
	appends bool
	// allowsCaching marks a response rule that must not apply to errors.
	allowsCaching bool
}

// headerWriter converts the header rules of a listener and its routes.
type headerWriter struct {
	listener *core.Listener
	broken   *RuleErrors
	// part returns the syntax for a part of a value, for use between double quotes.
	part func(op *core.KeyOp) (text string, ok bool)
}

// rules returns the header rules of route r or, if r is nil, of the listener.
func (h *headerWriter) rules(r *core.Route) *core.HeaderRules {
	if r != nil {
		return &r.Headers
	}
	return &h.listener.Settings.Headers
}

// edits converts one setting of route r or, if r is nil, of the listener. A rule that cannot be
// converted is an error, unless it only appends a field.
func (h *headerWriter) edits(w *writer, indent string, r *core.Route, setting string) (edits []headerEdit) {
	all := h.rules(r)
	owner := "listener " + h.listener.Name
	if r != nil {
		owner = "route " + r.Name
	}
	rules := all.Request
	if setting == responseHeaders {
		rules = all.Response
	}
	for _, rule := range rules {
		value, why := h.value(&rule, r)
		switch {
		case why == "":
			edits = append(edits, headerEdit{rule.Name, value, rule.Append, setting == responseHeaders && route.LessCaching.Skips(&rule)})
		case rule.Append:
			w.note(indent, "%s: %s does not add %s: %s", owner, setting, rule.Name, why)
		default:
			h.broken.add(h.listener, r, setting+"."+rule.Name, why)
		}
	}
	return edits
}

// value returns the quoted value of a rule, or the reason why it cannot be rendered. The supported
// parts are never missing, so the first value of a list is the one that applies.
func (h *headerWriter) value(rule *core.HeaderRule, r *core.Route) (text, why string) {
	if !isPlain(rule.Name, "-_") || rule.Name[0] == '-' {
		return "", "its name has unusual characters"
	}
	if len(rule.Values) == 0 {
		return "", ""
	}
	for _, op := range rule.Values[0].Ops {
		part, ok := h.part(&op)
		if !ok {
			return "", "a value may use only text, client_ip, host, method, url, scheme and request_id"
		}
		if op.From == core.FromUser && r == nil { // without a check, the name is only the client's claim
			return "", "user can be used only in the rules of a route"
		}
		if why := unknownClient(h.listener); why != "" && op.From == core.FromClientIP {
			return "", why
		}
		text += part
	}
	if len(text) > maxToken {
		return "", fmt.Sprintf("its value is longer than %d bytes", maxToken)
	}
	return `"` + text + `"`, ""
}

// valuesUse reports whether a header rule or a redirect of l has a part from the given source.
func valuesUse(l *core.Listener, from core.KeySource) (uses bool) {
	visit := func(t *core.Template) {
		for _, op := range t.Ops {
			uses = uses || op.From == from
		}
	}
	all := []core.HeaderRules{l.Settings.Headers}
	for _, r := range l.Routes {
		all = append(all, r.Headers)
		if r.Reply != nil && r.Reply.Location != nil {
			visit(r.Reply.Location)
		}
	}
	for _, h := range all {
		for _, rules := range [][]core.HeaderRule{h.Request, h.Response} {
			for _, rule := range rules {
				for i := range rule.Values {
					visit(&rule.Values[i])
				}
			}
		}
	}
	return uses
}

// dashed returns a field name in lower case, with dashes for underscores.
func dashed(name string) string { return strings.ToLower(strings.ReplaceAll(name, "_", "-")) }
