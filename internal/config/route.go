package config

import (
	"roost/internal/core"
	"roost/internal/traffic/route"
)

// routeDraft holds a route before validation.
type routeDraft struct {
	cookie      value
	at          value // the route
	rt          core.Route
	name        value
	listeners   []reference // empty means all
	onListeners listenerSet // set once the listeners are resolved
	hosts       value       // one item per host of the match
	paths       value
	pool        value
	key         value
	clients     value
	onMissing   value
	port        value
	redirect    value
	rate        value
	auth        *authDraft  // nil without that setting
	http        []reference // conditions that require HTTP
	answer      string      // "respond" or "redirect", if the route has that setting and so no pool
	pathOK      bool        // match.path is valid, so its captures are known
	broken      bool        // the route has errors
}

// reference is a name that refers to something else, with its position in the file.
type reference struct {
	at   value
	name string
}

func (f *configDraft) readRoutes(d *decoder, v value) {
	f.routesAt = v
	r := new(routeDraft) // see declareOnce
	d.eachItem(v, maxRoutes, func(v value) {
		*r = routeDraft{at: v}
		v.kind = "a block of settings"
		before := d.found.count(Error)
		r.read(d, v)
		r.broken = d.found.count(Error) > before
		f.routes = append(f.routes, new(*r))
	})
	d.checkPrefixes(f.routes)
}

func (r *routeDraft) read(d *decoder, v value) {
	r.pathOK = true
	d.section(v, d.declareOnce(r, "route", r.settings)...)
	r.checkCookie(d)
	r.reportDoubts(d)
	route.ExtendCover(&r.rt)
}

// settings declares the settings of a route.
func (r *routeDraft) settings(d *decoder) []setting {
	forwarding := func(s setting) setting { return r.onlyWithPool(d, s) }
	keyed := func(s setting) setting { return forwarding(r.onlyToOneNode(d, s)) }
	http := func(s setting) setting { return r.needsHTTP(s) }
	return []setting{
		setting{name: "name", kind: "name", nested: true, read: func(v value) {
			r.name = v
			if text, ok := d.text(v); ok && d.isName(v, text) {
				r.rt.Name = text
			}
		}, doc: "The name of the route in logs and metrics. The default is the name of its pool, or `respond` or `redirect`, with a number if that is taken."},
		setting{name: "match", kind: "a block of settings", nested: true, read: func(v value) { d.section(v, d.declareOnce(r, "match", r.matchSettings)...) },
			doc: "Which requests the route matches. All conditions must hold. Without conditions it matches every request."},
		r.allow(d),
		http(r.authSetting(d)),
		http(setting{name: "respond", kind: "a status, or a block of settings", nested: true, ifWritten: true, read: func(v value) { r.readRespond(d, v) },
			doc: "A fixed response, in place of a pool. A status of 400 or more covers other spellings of the route's paths as `allow` does, and 401, 403 and 404 also cover a final extension and the paths below them. With `match.client`, a status of 400 or more also works for `protocol: tcp`, where the connection is closed."}),
		http(setting{name: "redirect", kind: "a path, a URL, or a block of settings", nested: true, ifWritten: true, read: func(v value) { r.readLocation(d, v, r.pathOK) },
			doc: "A redirect, in place of a pool. It is written like `rewrite`, or as a URL in which `{scheme}` and `{host}` are those of the request. `{scheme}://{host}/` keeps the port too."}),
		forwarding(http(r.sendTo(d,
			"`one` sends a request to a node of its key. `all` sends each request to all nodes of the pool in turn. The default is `all` for PURGE and BAN in a pool that keeps a cache, and otherwise `one`; see [Purging caches](../uses/functions-and-caches.md#purging-caches). The client gets a 200 if each node responded with a 2xx, 404 or 412, the nodes' error if all have the same, and otherwise a 502; see [Requests for all nodes](load.md#requests-for-all-nodes)."))),
		keyed(setting{name: "key", kind: "a key, a block of settings, a list of these, or none", def: "path", nested: true, read: func(v value) { r.key = v; r.readKeys(d, v, r.pathOK) },
			doc: "The part of a request that selects its node; see [Keys](keys.md#sources-of-keys). From a list, the first key that the request has is used. `none` means that no request has a key, so that `on_missing_key` applies to all. Beside routes with a key, the default is often [their key](keys.md#routes-without-a-key). Otherwise it is the whole path, as in fnlb, because every request has one. For a route whose listeners all have `protocol: tcp`, it is the client's address."}),
		keyed(choice(d, "on_missing_key", "balance", []string{"balance", "reject", "client_ip", "set_cookie"}, []core.OnMissing{core.MissingBalance, core.MissingReject, core.MissingClientIP, core.MissingSetCookie}, &r.rt.OnMissing,
			"What happens to a request without a key. `balance` sends it to the least busy of a few nodes. `reject` responds with 400. `client_ip` uses the client's address as the key. `set_cookie` sets the key's cookie to a value that names the node, which gives sticky sessions without the application's help. The default is `balance`, because a response from any node is better than none.").storeIn(&r.onMissing)),
		keyed(setting{name: "cookie", kind: "a block of settings", nested: true, read: func(v value) { r.readCookie(d, v) },
			doc: "The attributes of the cookie that `on_missing_key: set_cookie` sets. It is always `HttpOnly`, and `Secure` under HTTPS."}),
		forwarding(setting{name: "pool", kind: "name of a pool", nested: true, read: func(v value) {
			r.pool = v
			if text, ok := d.text(v); ok {
				r.rt.PoolID = core.PoolID(text)
			}
		}, doc: "The pool that the requests go to. You can leave it out if there is only one."}),
		forwarding(d.portName(&r.rt.Port, "Which of the nodes' `ports` the requests go to. You can leave it out if each node has a port in its address, or only one port.").storeIn(&r.port)),
		forwarding(setting{name: "redirect_to_node", kind: "off, auto, a text, or a block of settings", words: []string{off, "auto"}, nested: true, ifWritten: true, read: func(v value) { r.readRedirect(d, v) },
			doc: "How a client is redirected to its node, in a pool of rooms or data. `auto` uses the client's protocol: an MQTT 5 server reference, a WebSocket close, or HTTP 307. The address is the node's `public` host and the route's port. With TLS passthrough, no redirect can be sent. Off by default, because few clients follow: the connection is then closed when its group moves, and the next one goes to the new node."}.storeIn(&r.redirect)),
		r.rates(d).storeIn(&r.rate),
		forwarding(http(setting{name: "rewrite", kind: "path", read: func(v value) { r.readRewrite(d, v, r.pathOK) },
			doc: "The path that nodes get. `*` and captures stand for what they matched, byte for byte, and the query is kept. With `path: /push/*`, `/*` removes the prefix, and a GET for `/push` is redirected to `/push/`. Routes and keys still see the client's path, but the restrictions of the pool's other routes also apply to the new one."})),
		forwarding(http(d.headerRules("request_headers", &r.rt.Headers.Request, r, &r.pathOK, "Changes to the headers that nodes get, applied after those of the listener."))),
		http(d.headerRules("response_headers", &r.rt.Headers.Response, r, &r.pathOK, "Changes to the headers that clients get, applied after those of the listener.")),
		http(r.compress(d)),
	}
}

func (r *routeDraft) sendTo(d *decoder, doc string) setting {
	s := choice(d, "send_to", "", []string{"one", "all"}, []bool{false, true}, &r.rt.SendToAll, doc)
	read := s.reader()
	s.read = func(v value) {
		read(v)
		r.rt.SendToOne = v.isExplicit() && !r.rt.SendToAll
	}
	return s
}

func (r *routeDraft) compress(d *decoder) setting {
	return setting{name: "compress", kind: toggleKind, readPlain: func(v value) {
		if on, ok := d.boolean(v); ok && on {
			r.rt.Compress = core.OverrideOn
		} else if ok {
			r.rt.Compress = core.OverrideOff
		}
	}, doc: "Whether responses are compressed; see [Compression](../guide/configuration.md#compression). The default is the listener's `compress`."}
}

// onlyWithPool marks a setting that a route with respond or redirect cannot have.
func (r *routeDraft) onlyWithPool(d *decoder, s setting) setting {
	read := s.reader()
	s.read = func(v value) {
		if r.answer == "" {
			read(v)
		} else if v.isExplicit() {
			d.fail(v, CodeConflict, "leave it out", "%s has no effect, because a route with %s sends nothing to a pool", s.name, r.answer)
		}
	}
	return s
}

// onlyToOneNode marks a setting that a route with send_to: all cannot have.
func (r *routeDraft) onlyToOneNode(d *decoder, s setting) setting {
	read := s.reader()
	s.read = func(v value) {
		if !r.rt.SendToAll {
			read(v)
		} else if v.isExplicit() {
			d.fail(v, CodeConflict, "leave it out", "%s has no effect, because the route sends requests to all nodes", s.name)
		}
	}
	return s
}

// needsHTTP marks a setting that a route of a TCP listener cannot have.
func (r *routeDraft) needsHTTP(s setting) setting {
	read := s.reader()
	s.read = func(v value) {
		if v.written() {
			r.http = append(r.http, reference{v, s.name})
		}
		read(v)
	}
	return s
}
