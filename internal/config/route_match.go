package config

import (
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

const (
	// maxPaths limits the patterns of one route, which some checks compare in pairs. Synapse lists about
	// 60 for its largest worker.
	maxPaths = 256
	// maxParams limits the query parameters of one match. Each is searched for separately.
	maxParams = 16
)

// matchSettings declares the settings of a match.
func (r *routeDraft) matchSettings(d *decoder) []setting {
	return []setting{
		setting{name: "listener", kind: "name of a listener, or a list", read: func(v value) { r.listeners = d.listenerNames(v) },
			doc: "The listeners that the request may come in on. The default is all."},
		r.matchClient(d),
		setting{name: "host", kind: "host or *.host, or a list", read: func(v value) { r.readHosts(d, v) },
			doc: "The host that the client asks for, without port. With a list, any of them matches. Letter case and a trailing dot are ignored. Write internationalized names in Punycode. With `protocol: tcp` it is the name that a TLS client asks for (SNI). `*.example.com` matches every name below `example.com`, at any depth, but not `example.com` itself."},
		setting{name: "path", kind: "path pattern, or a list", read: func(v value) { r.pathOK = r.readPaths(d, v) },
			doc: "A pattern for the path. In `/r/{app}/{fn...}`, `{app}` captures one segment, and `{fn...}` the rest. `/api/*` matches `/api` and everything below it, and the segment `(r0|v3)` either word. With a list, any pattern matches. Letter case and trailing slashes matter. `/:name` and `/<name>` mean `/{name}`. A route may have 256 patterns. See [Paths](../guide/routes.md#paths)."},
		r.matchPathRegexp(d),
		setting{name: "methods", kind: "methods", read: func(v value) { r.readMethods(d, v) },
			doc: "The methods that the request may have, in any letter case. `GET` includes `HEAD`."},
		setting{name: "headers", kind: "values by name", nested: true, ifWritten: true, read: func(v value) {
			r.http = append(r.http, reference{v, "headers"})
			d.eachEntry(v, "NAME", core.MaxRouteFields, func(key, v value) { r.readField(d, key, v) })
		}, doc: "Headers that the request must have, each with exactly this value. An empty value allows any, and `false` means that the header must be absent; quote it to match the word. If a header occurs several times, the first one counts, unless it [decides a restriction](../guide/routes.md#restrictions)."},
		setting{name: "query", kind: "values by name", nested: true, ifWritten: true, read: func(v value) {
			r.http = append(r.http, reference{v, "query"})
			d.eachEntry(v, "NAME", maxParams, func(key, v value) { r.readParam(d, key, v) })
		}, doc: "Query parameters that the request must have, written like `headers`. Names and values are compared after decoding."},
		setting{name: "json", kind: "values by path", nested: true, ifWritten: true, read: func(v value) {
			r.http = append(r.http, reference{v, "json"})
			d.eachEntry(v, "PATH", maxMembers, func(key, v value) { r.readMember(d, key, v) })
		}, doc: "Members that the request's JSON body must have, such as `model: big`. Paths are written as in the key `json:`. With a list, any of the values matches. An empty value allows any, and `false` matches a member that is absent, null or false. Values are compared as text, so `7` and `7.0` differ. Roost holds the whole body, and refuses one that is not JSON or repeats the member. See [Matching a JSON body](../guide/routes.md#matching-a-json-body)."},
	}
}

func (r *routeDraft) readPaths(d *decoder, v value) (ok bool) {
	r.http = append(r.http, reference{v, "path"})
	r.paths = v
	m := &r.rt.Match
	before := d.found.count(Error)
	ok = true
	read := func(v value) {
		text, written := d.text(v)
		if !written || !d.checkLookalikes(v, text) {
			ok = false
		} else if fix, foreign := pathHint(text); foreign {
			d.fail(v, CodePattern, fix, "a path pattern begins with a slash")
			ok = false
		} else if err := route.AddPattern(m, text); err != nil {
			d.failSyntax(v, CodePattern, err)
			ok = false
		} else if slices.ContainsFunc(m.Paths[len(m.Paths)-1].Segments, hasStrayBar) {
			d.advise(v.atOffset(strings.IndexByte(text, '|')), CodePattern,
				mistake("this | is compared literally, because its segment is not in parentheses as a whole", "write whole segments, as in /(v1|v2)/x, or a list of paths"))
		} else {
			d.advise(v, CodePattern, pathAdvice(typedText(v)))
			d.advise(v, CodePattern, pathSpellingAdvice(typedText(v)).covered())
		}
	}
	if isNull(v.n) {
		read(v) // reports the empty value
	} else {
		d.oneOrMore(v, maxPaths, read)
	}
	if len(m.Paths) == 0 && ok && d.found.count(Error) == before { // an empty list would match every request
		d.fail(v, CodeMissing, "leave the setting out for any path", "no path is given")
	}
	return ok && len(m.Paths) > 0
}

func hasStrayBar(seg core.Segment) bool { return !seg.Choice && strings.Contains(seg.Literal, "|") }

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
		if err != nil {
			d.failSyntax(v, CodePattern, err)
			return
		}
		d.advise(v, CodePattern, hostAdvice(host))
		m.Hosts = append(m.Hosts, host)
	})
	// An empty list would match every request.
	if v.written() && len(m.Hosts) == 0 && d.found.count(Error) == before {
		d.fail(v, CodeMissing, "leave the setting out for any host", "no host is given")
	}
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
	if m, ok := d.condition(v, name, "the header's value, empty for any, or false"); ok {
		d.advise(v, CodePattern, fieldConditionAdvice(name, m.Exact, v))
		r.rt.Match.Fields = append(r.rt.Match.Fields, m)
	}
}

func (r *routeDraft) readParam(d *decoder, key, v value) {
	if d.collect != nil {
		return
	}
	if key.n.Value == "" {
		d.fail(key, CodeMissing, "", "the query parameter has no name")
	} else if m, ok := d.condition(v, key.n.Value, "the parameter's value, empty for any, or false"); ok {
		d.advise(v, CodePattern, paramConditionAdvice(m.Name, v))
		r.rt.Match.Query = append(r.rt.Match.Query, m)
	}
}

// condition reads the required value of a header field or query parameter.
func (d *decoder) condition(v value, name, kind string) (m core.FieldMatch, ok bool) {
	m.Name = name
	v.kind = kind
	if isNull(v.n) {
		v.setEffectiveNull()
		return m, true
	}
	m.Exact, ok = d.text(v)
	switch {
	case !ok || lowerASCII(m.Exact) != "false":
	case v.n.ShortTag() == "!!bool":
		m.Exact = ""
		m.Absent = true
		v.setEffective("false")
	case v.effective != nil:
		v.effective.Tag = "!!str" // keeps the quotes
	}
	return m, ok
}
