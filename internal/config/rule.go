package config

import (
	"fmt"
	"strings"

	"go.yaml.in/yaml/v4"

	"roost"
	"roost/internal/traffic/route"
)

// routeDraft holds a route before validation.
type routeDraft struct {
	at          value // the route
	rt          roost.Route
	name        value
	listeners   []reference // empty means all
	onListeners listenerSet // set once the listeners are resolved
	hosts       value       // one item per host of the match
	pool        value
	key         value
	port        value
	redirect    value
	http        []reference // conditions that require HTTP
	broken      bool        // the route has errors
}

// reference is a name that refers to something else, with its position in the file.
type reference struct {
	at   value
	name string
}

func (f *configDraft) readRoutes(d *decoder, v value) {
	f.routesAt = v
	d.eachItem(v, maxRoutes, func(v value) {
		r := &routeDraft{at: v}
		v.kind = "a block of settings"
		before := d.found.count(Error)
		r.read(d, v)
		r.broken = d.found.count(Error) > before
		f.routes = append(f.routes, r)
	})
}

// read declares the settings of a route.
func (r *routeDraft) read(d *decoder, v value) {
	pathOK := true
	d.section(v,
		setting{name: "name", kind: "name", nested: true, read: func(v value) {
			r.name = v
			if text, ok := d.text(v); ok && d.isName(v, text) {
				r.rt.Name = text
			}
		}, doc: "The name of the route in logs and metrics. The default is the name of its pool, with a number if that is taken."},
		setting{name: "match", kind: "a block of settings", nested: true, read: func(v value) { pathOK = r.readMatch(d, v) },
			doc: "Which requests the route matches. All conditions must hold. Without conditions it matches every request."},
		setting{name: "key", kind: "a key, a block of settings, a list of these, or none", def: "path", nested: true, read: func(v value) { r.key = v; r.readKeys(d, v, pathOK) },
			doc: "The part of a request that selects its node; see [Keys](#keys). From a list, the first key that the request has is used. `none` means that no request has a key, so that `on_missing_key` applies to all. The default is the whole path, as in fnlb, because every request has one. For a route whose listeners all have `protocol: tcp`, it is the client's address."},
		choice(d, "on_missing_key", "balance", []string{"balance", "reject", "client_ip"}, []roost.OnMissing{roost.MissingBalance, roost.MissingReject, roost.MissingClientIP}, &r.rt.OnMissing,
			"What happens to a request without a key. `balance` sends it to the less busy of two nodes. `reject` responds with 400. `client_ip` uses the client's address as the key. The default is `balance`, because a response from any node is better than none."),
		setting{name: "pool", kind: "name of a pool", nested: true, read: func(v value) {
			r.pool = v
			if text, ok := d.text(v); ok {
				r.rt.PoolID = roost.PoolID(text)
			}
		}, doc: "The pool that the requests go to. You can leave it out if there is only one."},
		d.portName(&r.rt.Port, "Which of the nodes' `ports` the requests go to. You can leave it out if each node has a port in its address, or only one port.").storeIn(&r.port),
		setting{name: "redirect_to_node", kind: "off, auto, a text, or a block of settings", words: []string{off, "auto"}, nested: true, read: func(v value) { r.readRedirect(d, v) },
			doc: "How a client is redirected to its node, in a pool with an `owner`. `auto` uses the client's protocol: an MQTT 5 server reference, a WebSocket close, or HTTP 307. Off by default, because few clients follow: the connection is then closed when its group moves, and the next one goes to the new node."}.storeIn(&r.redirect),
	)
}

// readMatch declares the settings of a match. ok is false if the path is invalid, in which case its
// captures are unknown.
func (r *routeDraft) readMatch(d *decoder, v value) (ok bool) {
	ok = true
	m := &r.rt.Match
	d.section(v,
		setting{name: "listener", kind: "name of a listener, or a list", read: func(v value) { r.listeners = d.listenerNames(v) },
			doc: "The listeners that the request may come in on. The default is all."},
		setting{name: "host", kind: "host or *.host, or a list", read: func(v value) { r.readHosts(d, v) },
			doc: "The host that the client asks for, without port. With a list, any of them matches; see [Hosts](#hosts). With `protocol: tcp` it is the name that a TLS client asks for (SNI). `*.example.com` matches every name below `example.com`, at any depth, but not `example.com` itself."},
		setting{name: "path", kind: "path pattern", read: func(v value) {
			r.http = append(r.http, reference{v, "path"})
			text, written := d.text(v)
			if !written || !d.checkLookalikes(v, text) {
				ok = false
				return
			}
			segs, err := route.ParsePattern(text)
			if err != nil {
				d.failSyntax(v, CodePattern, err)
				ok = false
			}
			m.Path, m.Text = segs, text
		}, doc: "A pattern for the path. In `/r/{app}/{fn...}`, `{app}` captures one segment, and `{fn...}` the rest. `/api/*` matches `/api` and everything below it. Letter case and trailing slashes matter. See [Paths](#paths)."},
		setting{name: "methods", kind: "methods", read: func(v value) {
			r.http = append(r.http, reference{v, "methods"})
			d.oneOrMore(d.splitList(v, maxList), maxList, func(v value) { r.readMethod(d, v) })
		}, doc: "The methods that the request may have. `GET` includes `HEAD`."},
		setting{name: "headers", kind: "values by name", nested: true, read: func(v value) {
			if v.written() {
				r.http = append(r.http, reference{v, "headers"})
			}
			d.eachEntry(v, "NAME", roost.MaxWant, func(key, v value) { r.readField(d, key, v) })
		}, doc: "Headers that the request must have, each with exactly this value. An empty value allows any. If a header occurs several times, the first one counts."},
	)
	return ok
}

func (d *decoder) listenerNames(v value) (names []reference) {
	d.oneOrMore(d.splitList(v, maxListeners), maxListeners, func(v value) {
		if name, ok := d.text(v); ok {
			names = append(names, reference{v, name})
		}
	})
	return names
}

func (r *routeDraft) readHosts(d *decoder, v value) {
	m := &r.rt.Match
	before := d.found.count(Error)
	r.hosts = d.splitList(v, maxHosts)
	d.oneOrMore(r.hosts, maxHosts, func(v value) {
		text, ok := d.text(v)
		if !ok || !d.checkLookalikes(v, text) {
			return
		}
		host, err := route.ParseHost(strings.Trim(text, spaces))
		switch {
		case err != nil:
			d.failSyntax(v, CodePattern, err)
		case m.Host == "":
			m.Host = host
		default:
			m.Hosts = append(m.Hosts, host)
		}
	})
	// An empty list would match every request.
	if v.written() && m.Host == "" && d.found.count(Error) == before {
		d.fail(v, CodeMissing, "leave the setting out for any host", "no host is given")
	}
}

func (r *routeDraft) readMethod(d *decoder, v value) {
	text, ok := d.text(v)
	switch {
	case !ok:
	case text == "*" || strings.EqualFold(text, "any") || strings.EqualFold(text, "all"):
		d.fail(v, CodeValue, "leave methods out to match all methods", "%s is not a method", quoted(text))
	case !isToken(text):
		d.fail(v, CodeValue, "", "%s is not a method", quoted(text))
	case strings.EqualFold(text, "CONNECT"):
		d.fail(v, CodeForbidden, "", "CONNECT is never forwarded")
	// Methods are case-sensitive, so correct the case of a standard method.
	case text != strings.ToUpper(text) && isStandard(strings.ToUpper(text)):
		r.rt.Match.Methods = append(r.rt.Match.Methods, strings.ToUpper(text))
		v.setEffective(strings.ToUpper(text))
	default:
		r.rt.Match.Methods = append(r.rt.Match.Methods, text)
	}
}

func isStandard(method string) bool {
	switch method {
	case "GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS", "TRACE", "PATCH", "CONNECT":
		return true
	}
	return false
}

func (r *routeDraft) readField(d *decoder, key, v value) {
	if d.collect != nil {
		return
	}
	name, err := route.ParseField(key.n.Value)
	if err != nil {
		d.failSyntax(key, CodeValue, err)
		return
	}
	m := roost.FieldMatch{Name: name}
	v.setEffectiveNull()
	if !isNull(v.n) {
		v.kind = "the header's value, or empty for any"
		var ok bool
		m.Exact, ok = d.text(v)
		if !ok {
			return
		}
	}
	r.rt.Match.Fields = append(r.rt.Match.Fields, m)
}

// maxKeys limits the keys of a route, because each is tried on every request that lacks the earlier
// ones.
const maxKeys = 8

// noKey is the keyword for a route without a key. on_missing_key then applies to all its requests.
const noKey = "none"

func (r *routeDraft) readKeys(d *decoder, v value, pathOK bool) {
	if d.collect != nil {
		r.readKey(d, v, pathOK)
		return
	}
	if v.written() && v.n.Kind == yaml.ScalarNode {
		if _, ok := findWord([]string{noKey}, v.n.Value); ok {
			v.setEffective(noKey)
			return
		}
	}
	before := d.found.count(Error)
	d.oneOrMore(v, maxKeys, func(v value) { r.readKey(d, v, pathOK) })
	if len(r.rt.Keys) == 0 && d.found.count(Error) == before && pathOK {
		d.fail(v, CodeMissing, "write none, or leave the setting out for the whole path", "no key is given")
	}
}

// readKey reads a key, written either as a string or as a block with options.
func (r *routeDraft) readKey(d *decoder, v value, pathOK bool) {
	sc := route.Scope{Captures: route.Captures(r.rt.Match.Path)}
	if d.collect == nil && v.n.Kind == yaml.ScalarNode {
		r.addKey(d, v, sc, nil, pathOK)
		return
	}
	var from value
	var regex roost.Matcher
	var verify []route.VerifyKey
	var token value
	var lookup *roost.Lookup
	if v.written() && v.n.Kind == yaml.MappingNode && v.n.Style&yaml.FlowStyle != 0 && len(v.n.Content) == 2 && isNull(v.n.Content[1]) {
		d.fail(v, CodeKind, fmt.Sprintf(`write "{%s}"`, clip(v.n.Content[0].Value)), "YAML reads unquoted braces as a block of settings")
		return
	}
	before := d.found.count(Error)
	d.section(v,
		setting{name: "from", kind: "key", required: true, read: func(v value) { from = v },
			doc: "The key itself, written as it would be without the block."},
		setting{name: "regex", kind: "regular expression (RE2)", read: func(v value) {
			if text, ok := d.text(v); ok {
				re, err := route.ParseRegexp(text)
				if err != nil {
					d.failSyntax(v, CodeValue, err)
				}
				regex = re
			}
		}, doc: "A regular expression that extracts a part of the value: its first group, or the whole match if it has no group. If it does not match, the key is missing."},
		setting{name: "look_up", kind: "a file, a URL, or a block of settings", nested: true, read: func(v value) { lookup = d.readLookup(v) },
			doc: "Maps a value from the client, such as a serial number, to its group, which is then the key. It applies after `regex`. See [Files of groups](#files-of-groups)."},
		setting{name: "token", kind: "header:NAME, cookie:NAME or query:NAME", read: func(v value) {
			if text, ok := d.text(v); ok {
				op, err := route.ParseToken(text)
				if err != nil {
					d.failSyntax(v, CodeKey, err)
				}
				sc.Token, token = op, v
			}
		}, doc: "Where the JWT for `jwt:CLAIM` is. The default is `Authorization: Bearer`."},
		setting{name: "verify", kind: "files", read: func(v value) {
			d.oneOrMore(v, maxList, func(v value) { verify = append(verify, d.publicKeys(v)...) })
		}, doc: "Public keys that verify the JWT: PEM or DER (keys or certificates), or JWKS. If the token is not valid, the key is missing. Without `verify` and `secret` the claim is used unverified, so clients can choose their key."},
		setting{name: "secret", kind: "file", read: func(v value) { verify = append(verify, d.secret(v)...) },
			doc: "A file with the HMAC secret that verifies the JWT, at least 32 bytes (RFC 7518, 3.2). Spaces and line ends around the secret are removed; tokens that were signed with them are accepted, too."},
	)
	if d.collect != nil || d.found.count(Error) > before || !from.written() {
		return
	}
	if len(verify) > 0 {
		ks, err := route.NewKeys(verify)
		if err != nil {
			d.fail(v, CodeFile, "", "the JWT cannot be checked: %v", err)
			return
		}
		sc.Verify = ks
	}
	k := r.addKey(d, from, sc, regex, pathOK)
	if k == nil {
		return
	}
	k.Lookup = lookup
	if (len(verify) > 0 || token.written()) && !usesToken(k) {
		d.fail(from, CodeConflict, "write jwt:CLAIM", "JWT settings are given, but the key does not use a JWT")
	}
}

func usesToken(k *roost.KeyProgram) bool {
	for i := range k.Ops {
		if k.Ops[i].From == roost.FromJWT {
			return true
		}
	}
	return false
}

// addKey compiles a key and adds it to the route. It returns nil if the key is invalid or uses
// captures of an invalid path.
func (r *routeDraft) addKey(d *decoder, v value, sc route.Scope, regex roost.Matcher, pathOK bool) *roost.KeyProgram {
	text, ok := d.text(v)
	if !ok {
		return nil
	}
	k, err := route.ParseKey(text, sc)
	if se, isSyntax := err.(*route.SyntaxError); isSyntax && se.Got != "" && se.Off > 0 && text[se.Off-1] == '{' {
		if pathOK {
			d.failSyntax(v, CodeCapture, err)
		}
		return nil
	}
	if err != nil {
		d.failSyntax(v, CodeKey, err)
		return nil
	}
	d.checkKeyNames(v, &k)
	k.Regexp = regex
	if regex != nil {
		k.Text += " by regex"
	}
	r.rt.Keys = append(r.rt.Keys, k)
	return &r.rt.Keys[len(r.rt.Keys)-1]
}

// checkKeyNames warns about a name that looks like an expression, as in {query:room|lower}. Such a
// name is legal, but requests are unlikely to have it.
func (d *decoder) checkKeyNames(v value, k *roost.KeyProgram) {
	for _, op := range k.Ops {
		operators := "|{("
		switch op.From {
		case roost.FromQuery:
			operators += " =&?,"
		case roost.FromField, roost.FromCookie, roost.FromJWT, roost.FromJSON, roost.FromMQTT:
		default:
			continue
		}
		if i := strings.IndexAny(op.Name, operators); i >= 0 {
			d.warn(v.atOffset(max(0, strings.Index(k.Text, op.Name))+i), CodeKey, "write only the name; regex can select a part of its value",
				"%q has no special meaning here, so only requests with the literal name %s have a key", op.Name[i], quoted(op.Name))
		}
	}
}
