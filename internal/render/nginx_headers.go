package render

import (
	"fmt"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

const forwardedPort = "X-Forwarded-Port"

// nginxHeaders holds the header directives of a server or location. A block that has one directive
// of a kind inherits none of that kind, so a route with rules repeats those of its listener.
type nginxHeaders struct {
	set  []headerEdit // proxy_set_header
	hide []string     // proxy_hide_header
	add  []headerEdit // add_header

	// sentPort is the value of X-Forwarded-Port without the port of the client's host, for rules that replace that host.
	// It is empty once a rule has settled that header.
	sentPort string
}

func withoutField(edits []headerEdit, name string) []headerEdit {
	return slices.DeleteFunc(slices.Clone(edits), func(e headerEdit) bool { return route.SameField(e.name, name) })
}

// withRules returns h with the rules of route r or, if r is nil, of the current listener.
func (n *nginx) withRules(h nginxHeaders, w *writer, indent string, r *core.Route) nginxHeaders {
	h = nginxHeaders{slices.Clone(h.set), slices.Clone(h.hide), slices.Clone(h.add), h.sentPort}
	if h.sentPort != "" && route.ReplacesHost(n.values.rules(r)) {
		port := slices.IndexFunc(h.set, func(e headerEdit) bool { return e.name == forwardedPort })
		h.set[port].value = h.sentPort
	}
	for _, e := range replacingFirst(n.values.edits(w, indent, r, requestHeaders)) {
		switch {
		case !e.appends:
			h.set = withoutField(h.set, e.name)
			if route.SameField(e.name, forwardedPort) {
				h.sentPort = ""
			}
			if strings.Contains(e.name, "_") { // nginx itself drops fields with underscores
				h.set = append(h.set, headerEdit{name: dashed(e.name)})
			}
		case len(withoutField(h.set, e.name)) == len(h.set): // keep the client's value
			h.set = append(h.set, headerEdit{name: e.name, value: "$http_" + strings.ReplaceAll(dashed(e.name), "-", "_")})
		}
		h.set = append(h.set, e)
	}
	for _, e := range replacingFirst(n.values.edits(w, indent, r, responseHeaders)) {
		name := dashed(e.name)
		switch {
		case e.appends:
		case name == "server" && e.value == "":
			w.note(indent, "nginx removes the Server header of nodes, but sends its own")
		case name == "server" || name == "date" || (name == "location" && r != nil && r.Reply != nil && r.Reply.Location != nil):
			n.broken.add(n.values.listener, r, responseHeaders+"."+e.name, "nginx writes this header itself")
		default:
			h.add = withoutField(h.add, name)
			h.hide = append(h.hide, name, strings.ReplaceAll(name, "-", "_"), strings.ToLower(e.name))
		}
		if e.value != "" {
			h.add = append(h.add, e)
		}
	}
	slices.Sort(h.hide)
	h.hide = slices.Compact(h.hide)
	return h
}

// replacingFirst orders edits as route.EditFields applies them: no rule removes a field that the
// same setting appends.
func replacingFirst(edits []headerEdit) []headerEdit {
	appends := func(e headerEdit) bool { return e.appends }
	replaces := func(e headerEdit) bool { return !e.appends }
	return append(slices.DeleteFunc(slices.Clone(edits), appends), slices.DeleteFunc(edits, replaces)...)
}

func (h *nginxHeaders) requestDirectives(indent string) string {
	var b strings.Builder
	for _, e := range h.set {
		if e.value == "" {
			e.value = `""`
		}
		fmt.Fprintf(&b, "%sproxy_set_header %s %s;\n", indent, e.name, e.value)
	}
	return b.String()
}

func (h *nginxHeaders) responseDirectives(indent string) string {
	var b strings.Builder
	for _, name := range h.hide {
		fmt.Fprintf(&b, "%sproxy_hide_header %s;\n", indent, name)
	}
	for _, e := range h.add {
		always := " always"
		if e.allowsCaching {
			always = "" // nginx then skips errors
		}
		fmt.Fprintf(&b, "%sadd_header %s %s%s;\n", indent, e.name, e.value, always)
	}
	if len(h.hide) > 0 && len(h.add) == 0 { // an empty value adds nothing, but ends the inheritance
		fmt.Fprintf(&b, "%sadd_header %s \"\";\n", indent, h.hide[0])
	}
	return b.String()
}

// valuePart returns one part of a header value in terms of nginx variables.
func (n *nginx) valuePart(op *core.KeyOp) (text string, ok bool) {
	switch op.From {
	case core.FromLiteral:
		return n.escape(op.Name)
	case core.FromScheme:
		return n.scheme, true
	case core.FromRequestID:
		return "${request_id}", true
	case core.FromClientIP, core.FromHost, core.FromMethod, core.FromURL, core.FromUser:
		return n.keyPart(op)
	}
	return "", false
}

// escape returns text for use between double quotes. nginx has no escapes for dollar signs and most
// control characters.
func (n *nginx) escape(text string) (escaped string, ok bool) {
	if strings.ContainsFunc(text, func(c rune) bool { return c < ' ' && !strings.ContainsRune("\t\r\n", c) }) {
		return "", false
	}
	escaped = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\t", `\t`, "\r", `\r`, "\n", `\n`,
		"$", "${roost_dollar}", markPlaceholder, "${roost_less}"+markPlaceholder[1:]).Replace(text)
	n.escapes = n.escapes || strings.Contains(escaped, "$")
	return escaped, true
}
