package render

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/traffic/pick/sticky"
	"roost/internal/traffic/route"
)

// cookieValues is a regular expression for the results of cookieValue.
const cookieValues = "roost-[0-9a-f]{12}"

// cookieValue returns the value by which HAProxy's cookie names a node. It does not show the node's
// name or address, and is the same on all machines of a cluster.
func (h *haproxy) cookieValue(id core.NodeID) string {
	sum := sha256.Sum256([]byte(h.cfg.Cluster + "\x00" + string(id)))
	return fmt.Sprintf("roost-%x", sum[:6])
}

// cookieRoute returns the route whose cookie the backend of a pool sets, or nil. A backend has only
// one cookie, so that is the first route with set_cookie that can be rendered.
func (h *haproxy) cookieRoute(pool int) *core.Route {
	if pool >= len(h.cfg.Pools) || !keepsSessions(&h.cfg.Pools[pool]) {
		return nil
	}
	if r, ok := h.cookieRoutes[pool]; ok {
		return r
	}
	h.cookieRoutes[pool] = nil
	for _, r := range h.cfg.Routes {
		if c := &r.Cookie; usesPool(r, pool) && r.OnMissing == core.MissingSetCookie && isPlain(route.StickyCookie(r), "._-") &&
			(c.Path == "" || isPlain(c.Path, "/._~-")) && (c.Domain == "" || isHost(c.Domain)) {
			h.cookieRoutes[pool] = r
			break
		}
	}
	return h.cookieRoutes[pool]
}

// markNewVisitors writes the rules that set txn.roost_new for the requests of a route that get a
// cookie. keyless is the condition for its requests without a key.
func (h *haproxy) markNewVisitors(r *core.Route, keyless string) {
	first := h.cookieRoute(int(r.Pool))
	if first == nil || route.StickyCookie(first) != route.StickyCookie(r) {
		noteIgnoredCookie(&h.writer, r, "\t")
		h.broken.dropKey(h.cfg, r, "HAProxy sets one cookie with a plain name for a pool of sessions")
		return
	}
	if r.Cookie != first.Cookie {
		h.note("\t", "route %s: its cookie gets the attributes of route %s, because HAProxy has one cookie for a pool", r.Name, first.Name)
	}
	h.line("\thttp-request set-var(txn.roost_new) bool(1) if %s", keyless)

	// A new cookie must not replace one that the browser has withheld; see sticky.Withheld.
	const (
		withheld  = "\thttp-request unset-var(txn.roost_new) if "
		crossSite = withheld + "{ req.fhdr(sec-fetch-site) -m str cross-site }"
	)
	sameSite := first.Cookie.SameSiteFor(false)
	if sameSite != core.SameSiteNone {
		h.note("\t", "route %s: HAProxy sets no spare cookie, so a visitor whose first request is a POST from another site may change nodes", r.Name)
	}
	if first.Cookie.Path != "" {
		h.note("\t", "route %s: HAProxy sets no spare cookie, so a request outside the cookie's path replaces the cookie", r.Name)
	}
	h.line("%s { req.fhdr(sec-fetch-dest) -m str image font style script audio video track } %s", crossSite, keyless)
	if sameSite != first.Cookie.SameSiteFor(true) { // under HTTPS, browsers withhold nothing
		keyless += " !{ ssl_fc } !{ req.fhdr(x-forwarded-proto) -i -m reg " + protoIsHTTPS + " }"
	}
	switch sameSite {
	case core.SameSiteNone:
		return
	case core.SameSiteStrict:
		h.line("%s %s", crossSite, keyless)
	case core.SameSiteUnset:
		h.line("%s !METH_GET { req.fhdr(sec-fetch-dest) -m str document } %s", crossSite, keyless)
	case core.SameSiteLax:
		h.line("%s !METH_GET %s", crossSite, keyless)
		h.line("%s !{ req.fhdr(sec-fetch-dest) -m str document } %s", crossSite, keyless)
	}
	h.line("\thttp-request set-var(txn.roost_origin) req.fhdr(origin),field(3,/),field(1,:),lower if %s", keyless)
	h.line("%s!METH_GET !{ req.fhdr(sec-fetch-site) -m found } { req.fhdr(origin) -m found } !{ req.hdr(host),field(1,:),lower,strcmp(txn.roost_origin) eq 0 } %s", withheld, keyless)
}

// insertCookie writes the directives of a backend that sets the cookie of route r.
func (h *haproxy) insertCookie(p *core.Pool, r *core.Route) {
	name := route.StickyCookie(r)
	if r.Cookie.MaxAge > 0 {
		h.note("\t", "pool %s: HAProxy does not renew the cookie %s, so it expires after max_age even if it is in use", p.ID, name)
	}
	if p.Settings.PoolCookie != 0 {
		h.note("\t", "pool %s: another pool overwrites the cookie %s; give each its own name", p.ID, name)
	}
	h.line("\tcookie %s insert preserve", name)
	h.line("\tacl names_node var(txn.roost_key) -m reg ^%s$", cookieValues)
	h.line("\tignore-persist unless names_node || { var(txn.roost_new) -m found }")
	// All sessions of a node have the same value. Hashed, they would all fail over to one node.
	h.line("\thttp-request unset-var(txn.roost_key) if names_node")

	// The directive cookie has a fixed path, and cannot make Secure depend on the request.
	h.line("\thttp-request set-var(txn.roost_secure) bool(1) if { ssl_fc } || { req.fhdr(x-forwarded-proto) -i -m reg %s }", protoIsHTTPS)
	for _, https := range []bool{false, true} {
		when := "unless"
		if https {
			when = "if"
		}
		h.line(`	http-after-response replace-header Set-Cookie ^(%s=%s);.* '\1%s' %s { var(txn.roost_secure) -m found }`,
			strings.ReplaceAll(name, ".", "[.]"), cookieValues, sticky.AppendAttributes(nil, &r.Cookie, https), when)
	}
}

// rememberSessions writes the directives that keep a key on the server that has served it, or that
// has set it as a cookie.
func (h *haproxy) rememberSessions(pool int) {
	p := &h.cfg.Pools[pool]
	i := slices.IndexFunc(h.cfg.Routes, func(r *core.Route) bool { return usesPool(r, pool) })
	if i < 0 || p.Settings.Remember <= 0 {
		return
	}
	r := h.cfg.Routes[i]
	h.note("\t", "pool %s: HAProxy remembers the nodes of the cookies that an application sets, and of other keys, on each machine separately, and across a reload but not a restart", p.ID)

	// The backends for the ports of a pool share one table.
	id := string(p.ID)
	if r.Port != "" {
		id = strings.TrimSuffix(id, "."+r.Port)
	}
	table := ""
	if owner, ok := h.stickTables[id]; ok {
		table = " table " + owner
	} else {
		h.stickTables[id] = h.names[pool]
		h.line("\tstick-table type binary len 20 size 200k expire %s%s", duration(max(p.Settings.Remember, keymemory.KeepIdleSessions)), h.peersOption())
	}

	// After a reload, the new process serves before it has the table, and so hashes some known keys. The directive "stick on"
	// would store that guess over the entry that arrives before the response. So a known key is stored, which records
	// a failover, and an unknown one only if it is still unknown at its response.
	const key = "var(txn.roost_key),sha1" // a digest has a fixed length, and is no credential
	isKnown := fmt.Sprintf("{ %s,in_table(%s) -m bool }", key, h.stickTables[id])
	h.line("\tstick store-request %s%s if %s", key, table, isKnown) // first, because the entry may arrive between two rules
	h.line("\tstick match %s%s", key, table)
	for i := range r.Learns {
		k := &r.Learns[i]
		if name := route.CookieOf(k); k.Regexp == nil && isPlain(name, "._-") {
			value := h.converted("%[res.cook("+name+")]", r, k, &k.Ops[0])
			h.line("\tstick store-response %s,sha1%s", strings.TrimSuffix(value[2:], "]"), table)
		} else if name == "" {
			h.note("\t", "pool %s: the key %q is not learned from responses, so an ID that a node issues may miss that node", p.ID, k.Text)
		}
	}
	h.line("\tstick store-response %s%s unless %s", key, table, isKnown) // last, because a response stores only one key
}

const peersSection = "roost_sessions"

func (h *haproxy) hasPeers() bool { return !h.machine.NotLinux && len(h.cfg.Listeners) > 0 }

func (h *haproxy) peersOption() string {
	if !h.hasPeers() {
		return ""
	}
	return " peers " + peersSection
}

// peers writes the section by which a reload hands the stick tables to the new process. An abstract socket is reachable
// from a chroot. Its name follows from a listener's address, which no other HAProxy of the machine has.
func (h *haproxy) peers() {
	if len(h.stickTables) == 0 || !h.hasPeers() {
		return
	}
	first := slices.MinFunc(h.cfg.Listeners, func(a, b core.Listener) int { return strings.Compare(a.Name, b.Name) })
	digest := sha256.Sum256([]byte(first.Address))
	h.line("\npeers %s\n\tpeer \"${HAPROXY_LOCALPEER}\" abns@roost-%x", peersSection, digest[:8])
}

// retriesOf returns the number of retries of a failed connect. HAProxy pauses for a second before each, except for the last,
// which goes to another server. A session therefore needs enough of them to outlast a restart of its server.
func retriesOf(p *core.Pool, setsCookie bool) int {
	retries := max(p.Settings.MaxTries-1, 0)
	bindsSessions := setsCookie || (keepsSessions(p) && p.Settings.Remember > 0)
	if retries == 0 || !bindsSessions {
		return retries
	}
	return max(retries, int(core.RefusalGrace/time.Second)+1)
}
