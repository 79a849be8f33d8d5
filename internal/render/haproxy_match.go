package render

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"roost/internal/core"
)

// haproxyMatch holds the conditions of a route, each with a leading space.
type haproxyMatch struct {
	ok                       bool // false if the route is left out
	acls                     string
	scheme, host, path, rest string
}

// match converts the conditions of a route. If strict is set, a host also matches with a
// trailing dot, as in Roost.
func (h *haproxy) match(l *core.Listener, number int, strict bool) (m haproxyMatch) {
	r := l.Routes[number-1]
	b := &writer{notes: h.notes}
	defer func() { m.acls = b.String() }()
	expr, ok := pathRegexp(&r.Match, func(_ int, what string) string { return what })
	for _, method := range r.Match.Methods {
		ok = ok && isPlain(method, "-")
	}
	for _, f := range r.Match.Fields {
		ok = ok && isPlain(f.Name, "-_") && (f.Exact == "" || isPlain(f.Exact, "/._:=@-"))
	}
	for _, p := range r.Match.Query {
		ok = ok && isPlain(p.Name, "._-") && (p.Exact == "" || isPlain(p.Exact, "/._:@-"))
	}
	if !ok {
		b.note("\t", "route %s is left out: its match cannot be rendered", r.Name)
		h.broken.leaveOut(h.cfg, r, "its match has unusual characters, or is too long")
		return m
	}
	b.comment("\t", "route %s", r.Name)
	if hasRoutesBeforeRedirect(l) && !r.NamesListener {
		m.scheme = isNotClear
	}
	if len(r.Match.Hosts) > 0 {
		if !h.hostACL(b, number, r, strict) {
			return m
		}
		m.host = fmt.Sprintf(" host_%d", number)
	}
	if expr != "" {
		m.path = " { path,url_dec -m reg -- " + expr + " }"
	}
	if len(r.Match.Methods) > 0 {
		for _, method := range r.Match.Methods {
			b.line("\tacl method_%d method -i -m str -- %s", number, method)
			if method == "GET" {
				b.line("\tacl method_%d method -i -m str HEAD", number)
			}
		}
		m.rest += fmt.Sprintf(" method_%d", number)
	}
	for _, f := range r.Match.Fields {
		switch {
		case f.Absent:
			m.rest += " !{ req.fhdr(" + f.Name + ") -m found }"
		case f.Exact == "":
			m.rest += " { req.fhdr(" + f.Name + ") -m found }"
		default:
			m.rest += " { req.fhdr(" + f.Name + ") -m str -- " + f.Exact + " }"
		}
	}
	for i, p := range r.Match.Query {
		b.line("\tacl query_%d_%d query -m reg '%s'", number, i+1, paramRegexp(p))
		m.rest += fmt.Sprintf(" %squery_%d_%d", map[bool]string{true: "!"}[p.Absent], number, i+1)
	}
	if r.Match.Clients != nil {
		h.clientACL(b, l, number)
		m.rest += fmt.Sprintf(" client_%d", number)
	}
	m.ok = true
	return m
}

// clientACL defines the ACL for the clients that a route matches.
func (h *haproxy) clientACL(b *writer, l *core.Listener, number int) {
	r := l.Routes[number-1]
	if why := unknownClient(l); why != "" {
		h.broken.add(l, r, matchClient, why)
	}
	allIPv4 := core.Networks{netip.PrefixFrom(netip.IPv4Unspecified(), 0)}
	if r.Match.Clients.Contains(netip.MustParseAddr("::ffff:0.0.0.0")) && !r.Match.Clients.Covers(allIPv4) {
		h.broken.add(l, r, matchClient, "HAProxy finds IPv4 clients in an IPv6 network such as ::/0; write 2000::/3 for all public IPv6 addresses")
	}
	networkACL(b, fmt.Sprintf("client_%d", number), clientVariable, r.Match.Clients)
}

// networkACL defines an ACL for the requests whose variable has an address in networks.
func networkACL(b *writer, name, variable string, networks core.Networks) {
	for some := range slices.Chunk(networks, 32) { // a line has at most 64 words
		b.line("\tacl %s var(%s) -m ip -- %s", name, variable, strings.Trim(fmt.Sprint(some), "[]"))
	}
}

// hostACL defines the ACL for a route's hosts, and reports whether it has any.
func (h *haproxy) hostACL(b *writer, number int, r *core.Route, strict bool) (defined bool) {
	fetch := "req.hdr(host),field(1,:),lower"
	if strict {
		fetch += ",rtrim(.)"
	}
	for _, host := range r.Match.Hosts {
		host = strings.ToLower(host)
		switch {
		case !isHost(host):
			b.note("\t", "route %s: its host %s cannot be rendered", r.Name, host)
			h.broken.leaveOut(h.cfg, r, unusualHost)
			continue
		case host[0] == '*':
			b.line("\tacl host_%d %s -m end -- %s", number, fetch, host[1:])
		default:
			b.line("\tacl host_%d %s -m str -- %s", number, fetch, host)
		}
		defined = true
	}
	return defined
}

// paramRegexp returns an expression for a query whose first parameter named p.Name has the value
// p.Exact, or any value if that is empty. HAProxy's url_param does not decode names, and misses a
// parameter without an equals sign.
func paramRegexp(p core.FieldMatch) string {
	name := encodings(p.Name, "%", false)
	if p.Exact == "" {
		return "(?:^|&)" + name + "(?:[=&]|$)"
	}
	return "^(?>.*?(?<![^&])" + name + "(?![^=&]))=" + encodings(p.Exact, "%", false) + "(?:&|$)"
}
