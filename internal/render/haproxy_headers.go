package render

import (
	"fmt"
	"slices"
	"strings"

	"roost"
)

// saveFacts stores the parts of a request that rules need after its headers have been changed, or
// in the response.
func (h *haproxy) saveFacts(l *roost.Listener) {
	if valuesUse(l, roost.FromClientIP) || slices.ContainsFunc(l.Routes, func(r *roost.Route) bool { return r.Allow != nil }) {
		h.findClient(l)
	}
	if valuesUse(l, roost.FromScheme) || hasRoutesBeforeRedirect(l) {
		h.line("\thttp-request set-var(txn.roost_scheme) ssl_fc,iif(https,http)")
		if len(l.Settings.Trust) > 0 {
			h.httpsACL("says_https")
			h.line("\thttp-request set-var(txn.roost_scheme) str(https) if trusted says_https")
		}
	}
	if valuesUse(l, roost.FromHost) {
		h.line("\thttp-request set-var(txn.roost_name) req.hdr(host),regsub(:[0-9]*$,),lower")
	}
	if valuesUse(l, roost.FromMethod) {
		h.line("\thttp-request set-var(txn.roost_method) method")
	}
	if valuesUse(l, roost.FromRequestID) {
		h.line("\thttp-request set-var(txn.roost_id) uuid")
	}
}

// headers writes the header rules of route r or, if r is nil, of the listener. when is the condition
// for the route's requests.
func (h *haproxy) headers(l *roost.Listener, r *roost.Route, when string) {
	values := headerWriter{listener: l, broken: &h.broken, part: haproxyValuePart}
	for _, side := range [][2]string{{requestHeaders, "http-request"}, {responseHeaders, "http-after-response"}} {
		edits := values.edits(&h.writer, "\t", r, side[0])
		for _, e := range edits {
			if !e.appends {
				h.line("\t%s del-header ^%s$ -m reg%s", side[1], strings.ReplaceAll(dashed(e.name), "-", "[-_]"), when)
			}
		}
		for _, e := range edits {
			if e.value != "" && !e.appends {
				h.line("\t%s set-header %s %s%s", side[1], e.name, e.value, when)
			}
		}
		for _, e := range edits {
			if e.value != "" && e.appends {
				h.line("\t%s add-header %s %s%s", side[1], e.name, e.value, when)
			}
		}
	}
}

// haproxyValuePart returns one part of a header value in HAProxy's format string syntax.
func haproxyValuePart(op *roost.KeyOp) (text string, ok bool) {
	if op.From == roost.FromLiteral {
		return haproxyEscape(strings.ReplaceAll(op.Name, "%", "%%")), !strings.ContainsAny(op.Name, "\x00\r\n")
	}
	variable, ok := map[roost.KeySource]string{roost.FromClientIP: "from", roost.FromScheme: "scheme", roost.FromHost: "name",
		roost.FromMethod: "method", roost.FromRequestID: "id"}[op.From]
	return "%[var(txn.roost_" + variable + ")]", ok
}

// haproxyEscape returns text for use between double quotes.
func haproxyEscape(text string) string {
	var b strings.Builder
	for _, c := range []byte(text) {
		if isAlnum(rune(c)) || strings.IndexByte(" !%&()*+,-./:;=?@[]^_{|}~", c) >= 0 {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, `\x%02x`, c)
		}
	}
	return b.String()
}
