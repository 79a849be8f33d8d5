package render

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// saveFacts stores the parts of a request that rules need after its headers have been changed, or
// in the response.
func (h *haproxy) saveFacts(l *core.Listener) {
	checksClients := slices.ContainsFunc(l.Routes, func(r *core.Route) bool { return r.Allow != nil || r.Match.Clients != nil })
	if checksClients || valuesUse(l, core.FromClientIP) {
		h.findClient(l)
	}
	if checksClients {
		h.findNames()
	}
	if valuesUse(l, core.FromScheme) || hasRoutesBeforeRedirect(l) {
		h.line("\thttp-request set-var(txn.roost_scheme) ssl_fc,iif(https,http)")
		if len(l.Settings.Trust) > 0 {
			h.httpsACL("says_https")
			h.line("\thttp-request set-var(txn.roost_scheme) str(https) if trusted says_https")
		}
	}
	if valuesUse(l, core.FromHost) {
		h.line("\thttp-request set-var(txn.roost_name) req.hdr(host),regsub(:[0-9]*$,),lower")
	}
	if valuesUse(l, core.FromMethod) {
		h.line("\thttp-request set-var(txn.roost_method) method")
	}
	if valuesUse(l, core.FromURL) {
		h.line("\thttp-request set-var(txn.roost_url) pathq")
	}
	if valuesUse(l, core.FromRequestID) {
		h.line("\thttp-request set-var(txn.roost_id) uuid")
	}
}

// forwardedPort writes the rule that derives X-Forwarded-Port from the client's host, for the routes that keep that host. A trusted
// proxy's host often has another port than the public one.
func (h *haproxy) forwardedPort(l *core.Listener) {
	if route.ReplacesHost(&l.Settings.Headers) {
		return
	}
	keepsHost := ""
	for i, r := range l.Routes {
		if route.ReplacesHost(&r.Headers) {
			h.line("\thttp-request set-var(txn.roost_new_host) bool(true) if%s", routedTo(i+1))
			keepsHost = " !{ var(txn.roost_new_host) -m found }"
		}
	}
	if len(l.Settings.Trust) > 0 {
		keepsHost += " !trusted"
	}
	h.line("\thttp-request set-header X-Forwarded-Port %%[req.hdr(x-forwarded-host,1),field(-1,:)] if { req.hdr(x-forwarded-host,1) -m reg :[0-9]+$ } !{ req.fhdr(x-forwarded-port) -m found }%s", keepsHost)
}

// headers writes the header rules of route r or, if r is nil, of the listener. when is the condition
// for the route's requests.
func (h *haproxy) headers(l *core.Listener, r *core.Route, when string) {
	values := headerWriter{listener: l, broken: &h.broken, part: haproxyValuePart}
	for _, side := range [][2]string{{requestHeaders, "http-request"}, {responseHeaders, "http-after-response"}} {
		edits := values.edits(&h.writer, "\t", r, side[0])
		for _, e := range edits {
			if !e.appends {
				h.line("\t%s del-header ^%s$ -m reg%s", side[1], strings.ReplaceAll(dashed(e.name), "-", "[^a-z0-9]"), e.condition(when))
			}
		}
		for _, e := range edits {
			if e.value != "" && !e.appends {
				h.line("\t%s set-header %s %s%s", side[1], e.name, e.value, e.condition(when))
			}
		}
		for _, e := range edits {
			if e.value != "" && e.appends {
				h.line("\t%s add-header %s %s%s", side[1], e.name, e.value, e.condition(when))
			}
		}
	}
}

// condition extends the HAProxy condition when, which may be empty, by that of the edit.
func (e headerEdit) condition(when string) string {
	if !e.allowsCaching {
		return when
	}
	return cmp.Or(when, " if") + " { status lt 400 }"
}

// haproxyValuePart returns one part of a header value in HAProxy's format string syntax.
func haproxyValuePart(op *core.KeyOp) (text string, ok bool) {
	if op.From == core.FromLiteral {
		return haproxyEscape(strings.ReplaceAll(op.Name, "%", "%%")), !strings.ContainsAny(op.Name, "\x00\r\n")
	}
	variable, ok := map[core.KeySource]string{core.FromClientIP: "from", core.FromScheme: "scheme", core.FromHost: "name",
		core.FromMethod: "method", core.FromURL: "url", core.FromRequestID: "id"}[op.From]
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
