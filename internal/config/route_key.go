package config

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
	"roost/internal/format/jwt"
	"roost/internal/traffic/route"
)

// maxKeys limits the keys of a route, because each is tried on every request that lacks the earlier
// ones.
const maxKeys = 8

// noKey is the keyword for a route without a key. on_missing_key then applies to all its requests.
const noKey = "none"

func (r *routeDraft) readKeys(d *decoder, v value, pathOK bool) {
	if d.collect != nil {
		d.collect.shape(v).repeated = true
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
	sc := route.Scope{Captures: route.Captures(r.rt.Match.Paths), User: r.hasUser()}
	if d.collect == nil && v.n.Kind == yaml.ScalarNode {
		r.addKey(d, v, sc, nil, pathOK)
		return
	}
	var from value
	var regex core.Matcher
	var verify []jwt.VerifyKey
	var token value
	var lookup *core.Lookup
	var decode, lower bool
	var decodeAt value
	if v.written() && v.n.Kind == yaml.MappingNode && v.n.Style&yaml.FlowStyle != 0 && len(v.n.Content) == 2 && isNull(v.n.Content[1]) {
		d.fail(v, CodeKind, fmt.Sprintf(`write "{%s}"`, clip(v.n.Content[0].Value)), "YAML reads unquoted braces as a block of settings")
		return
	}
	before := d.found.count(Error)
	d.section(v,
		setting{name: "from", kind: "key", required: true, read: func(v value) { from = v },
			doc: "The key itself, written as it would be without the block."},
		d.toggle("decode", "", &decode, "Percent-decode the value, so that `my%20pad` in a path gives the same key as in a query, which is always decoded. It applies before `regex`. By default only the segments and captures of the path are decoded. In a pool that keeps data, a key from the path that has an escape is refused unless you write this setting. A change moves the keys that have escapes.").storeIn(&decodeAt),
		setting{name: "regex", kind: "regular expression (RE2)", read: func(v value) {
			if text, ok := d.text(v); ok {
				re, err := route.ParseRegexp(text)
				if err != nil {
					d.failSyntax(v, CodeValue, err)
				}
				d.advise(v, CodeValue, regexpAdvice(text))
				regex = re
			}
		}, doc: "A regular expression that extracts a part of the value: its first group, or the whole match if it has no group. If it does not match, the key is missing."},
		d.toggle("lower", "", &lower, "Convert the value to lower case, for applications in which `Team` and `team` are the same room. It applies after `regex`. Off by default."),
		setting{name: "look_up", kind: "a file, a URL, or a block of settings", nested: true, read: func(v value) { lookup = d.readLookup(v) },
			doc: "Maps a value from the client, such as a serial number, to its group, which is then the key. It applies last. See [Files of groups](../guide/keys.md#files-of-groups). A file may be UTF-8, or UTF-16 with a byte order mark, and have up to 5 million lines and 512 MiB. Its columns are separated by tabs, semicolons, commas or spaces, and the header line is optional. Letter case and leading zeros matter."},
		setting{name: "token", kind: "header:NAME, cookie:NAME or query:NAME", read: func(v value) {
			if text, ok := d.text(v); ok {
				op, err := route.ParseToken(text)
				if err != nil {
					d.failSyntax(v, CodeKey, err)
				}
				sc.Token = op
				token = v
			}
		}, doc: "Where the JWT for `jwt:CLAIM` is. The default is `Authorization: Bearer`."},
		setting{name: "verify", kind: "files", read: func(v value) {
			d.oneOrMore(v, maxList, func(v value) { verify = append(verify, d.publicKeys(v)...) })
		}, doc: "Public keys that verify the JWT: PEM or DER (keys or certificates), or JWKS. The algorithms are RS, PS, ES, and Ed25519 under both its names. `nbf` and `exp` are checked with a minute of leeway. If the token is not valid, the key is missing. Without `verify` and `secret` the claim is used unverified, so clients can choose their key."},
		setting{name: "secret", kind: "file", read: func(v value) { verify = append(verify, d.secret(v)...) },
			doc: "A file with the HMAC secret that verifies the JWT, at least 32 bytes (RFC 7518, 3.2). Spaces and line ends around the secret are removed; tokens that were signed with them are accepted, too."},
	)
	if d.collect != nil || d.found.count(Error) > before || !from.written() {
		return
	}
	if len(verify) > 0 {
		ks, err := jwt.NewKeys(verify)
		if err != nil {
			d.fail(v, CodeFile, "", "the JWT cannot be checked: %v", err)
			return
		}
		sc.Verify = d.tokens().Attach(ks)
	}
	k := r.addKey(d, from, sc, regex, pathOK)
	if k == nil {
		return
	}
	k.Lookup = lookup
	k.Decode = decode
	k.DecodeWritten = decodeAt.isExplicit()
	k.DecodeNames = k.DecodeNames && !k.DecodeWritten
	k.Lower = lower
	if hasPart(k, core.FromConversation) && (regex != nil || lookup != nil || decode || lower) {
		d.fail(from, CodeConflict, "remove regex, look_up, decode and lower", "conversation yields a hash, not the text of the message, so it cannot be transformed or looked up")
	}
	if (len(verify) > 0 || token.written()) && !hasPart(k, core.FromJWT) {
		d.fail(from, CodeConflict, "write jwt:CLAIM", "JWT settings are given, but the key does not use a JWT")
	}
}

// addKey compiles a key and adds it to the route. It returns nil if the key is invalid or uses
// captures of an invalid path.
func (r *routeDraft) addKey(d *decoder, v value, sc route.Scope, regex core.Matcher, pathOK bool) *core.KeyProgram {
	text, ok := d.text(v)
	if !ok {
		return nil
	}
	k, err := route.ParseKey(text, sc)
	if err != nil {
		d.failTemplate(v, text, err, CodeKey, pathOK, keyHint)
		return nil
	}
	d.checkKeyNames(v, &k)
	k.Regexp = regex
	k.DecodeNames = hasPart(&k, core.FromSegment, core.FromCapture)
	if regex != nil {
		k.Text += " by regex"
	}
	r.rt.Keys = append(r.rt.Keys, k)
	return &r.rt.Keys[len(r.rt.Keys)-1]
}

// keepStoredSpelling withdraws the default of decode in a pool that keeps data. Without decoding, one tenant could have two
// keys. With it, tenants that were stored with escapes would get other nodes. So the file must decide, or escapes are refused.
func (r *routeDraft) keepStoredSpelling(p *core.Pool) {
	for i := 0; i < len(r.rt.Keys) && p.KeepsData(); i++ {
		k := &r.rt.Keys[i]
		k.DecodeNames = false
		k.RefusesEscapes = k.ReadsPath() && !k.DecodeWritten
	}
}

// failTemplate reports an error in a text with braces. If the path is invalid, an unknown name in
// braces is not reported, because it may be one of the path's captures. hint suggests a spelling
// for an unknown name, or returns "". The name keeps its braces, because {uri} and uri differ.
func (d *decoder) failTemplate(v value, text string, err error, code Code, pathOK bool, hint func(name string) string) {
	se, isSyntax := err.(*route.SyntaxError)
	if !isSyntax || se.Got == "" {
		d.failSyntax(v, code, err)
		return
	}
	written := se.Got
	if se.Off > 0 && text[se.Off-1] == '{' {
		if !pathOK {
			return
		}
		code = CodeCapture
		written = "{" + written + "}"
	}
	fix := cmp.Or(hint(written), didYouMean(se.Got, se.Known))
	if fix == "" && code == CodeKey && text == se.Got {
		fix = bareNameHint(text)
	}
	d.fail(v.atOffset(se.Off), code, fix, "%s", hidePasswords(se.Msg))
}

// bareName matches the usual names of headers, cookies and parameters.
var bareName = regexp.MustCompile(`^[A-Za-z_][\w.-]{0,39}$`)

// bareNameHint returns the remedy for a key that is a name without its source, or "".
func bareNameHint(name string) string {
	switch {
	case !bareName.MatchString(name):
		return ""
	case strings.HasPrefix(lowerASCII(name), "x-"):
		return "write header:" + name
	}
	return fmt.Sprintf("write header:%[1]s, cookie:%[1]s or query:%[1]s", name)
}

// checkKeyNames warns about a name that looks like an expression, as in {query:room|lower}. Such a
// name is legal, but requests are unlikely to have it.
func (d *decoder) checkKeyNames(v value, k *core.KeyProgram) {
	for _, op := range k.Ops {
		d.advise(v, CodeKey, keyPartAdvice(op))
		operators := "|{("
		switch op.From {
		case core.FromQuery:
			operators += " =&?,"
		case core.FromField, core.FromCookie, core.FromJWT, core.FromJSON, core.FromMQTT:
		default:
			continue
		}
		if i := strings.IndexAny(op.Name, operators); i >= 0 {
			d.warn(v.atOffset(max(0, strings.Index(k.Text, op.Name))+i), CodeKey, "write only the name; regex can select a part of its value",
				"%q has no special meaning here, so only requests with the literal name %s have a key", op.Name[i], quoted(op.Name))
		}
	}
}

// checkCookie checks that a route with on_missing_key: set_cookie has a cookie to set.
func (r *routeDraft) checkCookie(d *decoder) {
	if r.rt.OnMissing != core.MissingSetCookie {
		return
	}
	r.http = append(r.http, reference{r.onMissing, "set_cookie"})
	r.obeyCookiePrefix(d)
	if route.StickyCookie(&r.rt) == "" && !d.hasErrorIn(r.at) {
		d.fail(r.onMissing, CodeConflict, `write key: "cookie:NAME"`, "set_cookie needs a key that is a whole cookie, without regex or look_up")
	}
}

// checkChangingKeys refuses the header fields that do not stay the same for a client.
func (d *decoder) checkChangingKeys(f *configDraft) {
	for _, r := range f.routes {
		for _, k := range r.rt.Keys {
			if !r.key.isExplicit() || k.Regexp != nil || len(k.Ops) != 1 || k.Ops[0].From != core.FromField {
				continue
			}
			switch k.Ops[0].Field {
			case "cookie":
				d.fail(r.keyValue(), CodeKey, `write cookie:NAME, or { from: "header:Cookie", regex: ".+" } for all cookies`, "the key is all cookies together, so it changes whenever any of them does")
			case "sec-websocket-key":
				d.fail(r.keyValue(), CodeKey, "write the part of the request that names the room or the user, such as query:room, or key: none",
					"Sec-WebSocket-Key is random, so each connection has another key")
			}
		}
	}
}

// checkSpellings warns if a name in the path and the same name in the query would give different
// keys in a pool with an owner. A query is always decoded, but a path not always.
func (d *decoder) checkSpellings(f *configDraft) {
	queries := map[core.PoolID]string{}
	for _, r := range f.routes {
		for i := range r.rt.Keys {
			if k := &r.rt.Keys[i]; hasPart(k, core.FromQuery) && queries[r.rt.PoolID] == "" {
				queries[r.rt.PoolID] = k.Text
			}
		}
	}
	for _, r := range f.routes {
		query := queries[r.rt.PoolID]
		if query == "" || f.pools[r.rt.Pool].conf.Intent.Policy.Owner == core.Shared {
			continue
		}
		raw := func(k core.KeyProgram) bool {
			return !k.Decode && !k.DecodeNames && hasPart(&k, core.FromCapture, core.FromSegment)
		}
		if i := slices.IndexFunc(r.rt.Keys, raw); i >= 0 {
			text := strings.TrimSuffix(r.rt.Keys[i].Text, " by regex")
			d.warn(r.keyValue(), CodeKey, fmt.Sprintf("write { from: %q, decode: true }", text),
				"%s is not decoded, but %s for the same pool is, so a name with spaces or accents can have two owners", quoted(text), quoted(query))
		}
	}
}

func hasPart(k *core.KeyProgram, from ...core.KeySource) bool {
	return slices.ContainsFunc(k.Ops, func(op core.KeyOp) bool { return slices.Contains(from, op.From) })
}

// tokens returns the cache that all verified keys of the configuration share.
func (d *decoder) tokens() *jwt.Cache {
	if d.tokenCache == nil {
		d.tokenCache = &jwt.Cache{}
	}
	return d.tokenCache
}
