package route

import (
	"errors"
	"fmt"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"roost/internal/core"
)

const (
	// maxParts limits the parts of one key, because each adds work to every request of the route.
	maxParts = 16
	// maxSegment limits n in path[n]. No realistic route uses a deeper segment.
	maxSegment = 63
)

// sources returns the syntax of each key source. The word after a colon is a placeholder for an
// argument.
func sources() []string {
	return []string{"path", "url", "host", "method", "client_ip", "sni", "header:name", "query:name", "cookie:name", "jwt:claim", "cert:name",
		"bytes_until:delimiter", "proxy_tlv:type", "mqtt:field", "json:path", "conversation"}
}

// isSource reports whether name is reserved for a key source and so cannot name a capture.
// Otherwise {host} would be ambiguous. Captures may be named mqtt or json, because those are
// sources only when followed by a colon. A capture may also be named conversation or url, and then
// hides that source, which was added later.
func isSource(name string) bool {
	return name != "mqtt" && name != "json" && name != "conversation" && name != "url" && slices.ContainsFunc(sources(), func(w string) bool {
		w, _, _ = strings.Cut(w, ":")
		return w == name
	})
}

// Scope holds the context that a key's text may refer to, apart from the request itself.
type Scope struct {
	Captures []string      // capture names of the route's path pattern, by slot
	Token    *core.KeyOp   // location of the JWT, from ParseToken; nil for the Authorization field
	Verify   core.Verifier // verifies the JWT; if nil, it is used unverified
	User     bool          // requests may have an authenticated user
}

// ParseKey compiles the text of a key. Text without braces names a single source:
//
//	path            the whole path
//	path[0]         the first segment of the path
//	path[-1]        the last segment of the path
//	url             the path and the query, as sent
//	host            the host, in lower case and without the port
//	method          the method, as sent
//	client_ip       the client's address
//	sni             the TLS server name
//	header:NAME     the first header field with that name
//	query:NAME      the first query parameter with that name, decoded
//	cookie:NAME     the first cookie with that name, without quotes
//	jwt:CLAIM       a string, number or boolean; dots descend into objects
//	cert:NAME       from the client's verified certificate: cn, spiffe, or the first
//	                o, ou, dns, uri or email
//	bytes[4:12]     bytes 4 to 11 of a raw connection
//	bytes_until:\n  the bytes before a delimiter; escapes are \r \n \t \0 \\ and \xHH
//	proxy_tlv:T     a TLV of the PROXY header: alpn, authority, unique_id, ssl_cn, aws,
//	                or a number such as 0xE0
//	mqtt:FIELD      from a CONNECT, raw or in a WebSocket: client_id, username,
//	                will_topic or user_property:NAME
//	json:PATH       a string, number or boolean in the body or first message; dots
//	                descend into objects and arrays
//	user            the name that basic auth has verified
//	conversation    a hash of the first user message in a request to a language model
//
// Text with braces is a template: {SOURCE} and {CAPTURE} are substituted, {{ and }} are literal
// braces, and the rest is literal text. Source names are case-insensitive.
//
// The program refers to header fields by name until Bind assigns them slots. Errors are of type
// *SyntaxError.
func ParseKey(text string, sc Scope) (core.KeyProgram, error) {
	p := core.KeyProgram{Text: text}
	if len(text) > MaxText {
		return p, errorAt(MaxText, "a key expression can have at most %d bytes", MaxText)
	}
	if !strings.ContainsAny(text, "{}") {
		op, err := sc.source(text, 0, false)
		p.Ops = []core.KeyOp{op}
		return p, err
	}
	var err error
	p.Ops, err = parseBraces(text, 0, "key", func(name string, off int) (core.KeyOp, error) { return sc.source(name, off, true) })
	if err == nil && !slices.ContainsFunc(p.Ops, func(op core.KeyOp) bool { return op.From != core.FromLiteral }) {
		err = errorAt(0, "the key uses no part of the request, so every request would have the same key")
	}
	return p, err
}

// parseBraces compiles a text with placeholders in braces. The text starts at offset off, and what
// names it in errors. source compiles one placeholder.
func parseBraces(text string, off int, what string, source func(name string, off int) (core.KeyOp, error)) (ops []core.KeyOp, _ error) {
	var literal strings.Builder
	flush := func() {
		if literal.Len() > 0 {
			ops = append(ops, core.KeyOp{From: core.FromLiteral, Name: literal.String()})
			literal.Reset()
		}
	}
	parts := 0
	for i := 0; i < len(text); i++ {
		c := text[i]
		if c != '{' && c != '}' {
			literal.WriteByte(c)
			continue
		}
		if i+1 < len(text) && text[i+1] == c {
			literal.WriteByte(c)
			i++
			continue
		}
		if c == '}' {
			return ops, errorAt(off+i, "unmatched closing brace; write }} for a brace in the %s", what)
		}
		name, _, ok := strings.Cut(text[i+1:], "}")
		if !ok {
			return ops, errorAt(off+i, "this brace is never closed; write {{ for a brace in the %s", what)
		}
		op, err := source(name, off+i+1)
		if err != nil {
			return ops, err
		}
		parts++
		if parts > maxParts {
			return ops, errorAt(off+i, "a %s has at most %d parts", what, maxParts)
		}
		flush()
		ops = append(ops, op)
		i += len(name) + 1
	}
	flush()
	return ops, nil
}

// source compiles one source, which starts at offset off in the key's text.
func (sc Scope) source(text string, off int, braces bool) (core.KeyOp, error) {
	if i := slices.Index(sc.Captures, text); i >= 0 {
		if !braces {
			return core.KeyOp{}, errorAt(off, `%s is a capture; write "{%[1]s}"`, text)
		}
		return core.KeyOp{From: core.FromCapture, Index: i, Name: text}, nil
	}
	switch head, _, _ := strings.Cut(text, "["); {
	case len(head) == len(text): // no bracket
	case equalFold(head, "path"):
		return parseIndex(text, off)
	case equalFold(head, "bytes"):
		return parseRange(text, off)
	}
	word, arg, has := strings.Cut(text, ":")
	word = strings.ReplaceAll(strings.ToLower(word), "-", "_")
	if word == "header" || word == "cookie" {
		arg = strings.TrimLeft(arg, " ") // these names cannot contain spaces
	}
	op := core.KeyOp{Name: arg}
	argOff := off + len(text) - len(arg)
	switch word {
	case "path":
		op.From = core.FromPath
	case "url":
		op.From = core.FromURL
	case "host":
		op.From = core.FromHost
	case "method":
		op.From = core.FromMethod
	case "client_ip":
		op.From = core.FromClientIP
	case "sni":
		op.From = core.FromSNI
	case "conversation":
		op.From = core.FromConversation
	case "user":
		if !sc.User {
			return op, sc.missingUser(text, off, braces)
		}
		op.From = core.FromUser
	case "header":
		name, err := parseField(arg, argOff)
		op.From = core.FromField
		op.Field = name
		return op, err
	case "query":
		op.From = core.FromQuery
		return op, checkName(word, arg, argOff)
	case "cookie":
		op.From = core.FromCookie
		op.Field = "cookie"
		return op, checkToken(word, arg, argOff)
	case "jwt":
		op.From = core.FromJWT
		op.Verify = sc.Verify
		op.Field = "authorization"
		op.Token.From = core.FromField
		if sc.Token != nil {
			op.Field = sc.Token.Field
			op.Token = core.Token{From: sc.Token.From, Name: sc.Token.Name}
		}
		return op, checkName(word, arg, argOff)
	case "cert":
		op.From = core.FromCert
		return op, checkCertName(arg, argOff)
	case "bytes_until":
		return parseDelimiter(arg, argOff)
	case "mqtt":
		return parseMQTT(arg, argOff)
	case "json":
		return parseJSON(arg, argOff)
	case "proxy_tlv":
		return parseTLV(arg, argOff)
	default:
		return op, sc.unknownSource(text, off, braces)
	}
	if has {
		return op, errorAt(off+len(word), "unexpected text after %s", word)
	}
	return op, nil
}

// missingUser returns the error for the source user on a route without basic auth. In braces, the name
// is more likely meant as a capture.
func (sc Scope) missingUser(text string, off int, braces bool) error {
	if braces {
		return sc.unknownSource(text, off, braces)
	}
	return errorAt(off, "user needs basic auth, as in auth: { users: FILE }; with forward auth, write header:NAME for a copied header")
}

func (sc Scope) unknownSource(text string, off int, braces bool) error {
	known := sources()
	if sc.User {
		known = append(known, "user")
	}
	if name, ok := strings.CutSuffix(text, "..."); ok && slices.Contains(sc.Captures, name) {
		return errorAt(off+len(name), "the dots are only used in the path pattern; write {%s}", name)
	}
	if text == "" {
		return errorAt(off, "missing name; a key is one of %s, or a template of these and captures in braces", strings.Join(known, ", "))
	}
	kind := "a part of a request"
	if braces && len(sc.Captures) > 0 {
		kind = "a capture of the route's path or a part of a request"
		known = append(slices.Clone(sc.Captures), known...)
	}
	return &SyntaxError{Off: off, Msg: fmt.Sprintf("%q is not %s", text, kind), Got: text, Known: known}
}

// parseIndex parses path[N].
func parseIndex(text string, off int) (core.KeyOp, error) {
	const open = len("path[")
	digits, tail, ok := strings.Cut(text[open:], "]")
	n, err := strconv.Atoi(digits)
	switch {
	case !ok:
		return core.KeyOp{}, errorAt(off+open-1, "this bracket is never closed")
	case tail != "":
		return core.KeyOp{}, errorAt(off+open+len(digits)+1, "unexpected text after path[...]")
	case err != nil || n < -maxSegment || n > maxSegment:
		return core.KeyOp{}, errorAt(off+open, "%q is not a segment index; path[0] is the first, path[-1] the last, and the limit is %d", digits, maxSegment)
	}
	return core.KeyOp{From: core.FromSegment, Index: n}, nil
}

// checkCertName checks the argument of cert:NAME.
func checkCertName(arg string, off int) error {
	names := []string{"cn", "o", "ou", "dns", "uri", "email", "spiffe"}
	if slices.Contains(names, arg) {
		return nil
	}
	known := "cert:" + strings.Join(names, ", cert:")
	if arg == "" {
		return errorAt(off, "missing certificate field; write one of %s", known)
	}
	return &SyntaxError{Off: off, Msg: fmt.Sprintf("%q is not a certificate field; use one of %s", arg, known), Got: arg, Known: names}
}

func checkName(word, arg string, off int) error {
	if arg == "" {
		return errorAt(off, "a name is missing; write %s:NAME", word)
	}
	return nil
}

// checkToken checks the name of a field or cookie (RFC 9110, 5.6.2).
func checkToken(word, arg string, off int) error {
	for i := range len(arg) {
		if c := arg[i]; !unreserved(c) && strings.IndexByte("!#$%&'*+^`|", c) < 0 {
			r, _ := utf8.DecodeRuneInString(arg[i:])
			return errorAt(off+i, "%q is not allowed in a %s name", r, word)
		}
	}
	return checkName(word, arg, off)
}

// ParseField checks the name of a request field and returns it in lower case. Errors are of type
// *SyntaxError.
func ParseField(name string) (string, error) { return parseField(name, 0) }

func parseField(name string, off int) (string, error) {
	if equalFold(name, "host") {
		return "", errorAt(off, "HTTP/2 has no Host field; write host, which works in every HTTP version")
	}
	return strings.ToLower(name), checkToken("header", name, off)
}

// ParseToken compiles the location of a JWT in requests: header:NAME, cookie:NAME or query:NAME. In
// a header field, the token may have the prefix "Bearer ".
func ParseToken(text string) (*core.KeyOp, error) {
	op, err := Scope{}.source(text, 0, false)
	if err != nil {
		return nil, err
	}
	if op.From != core.FromField && op.From != core.FromCookie && op.From != core.FromQuery {
		return nil, errorAt(0, "a token must come from header:NAME, cookie:NAME or query:NAME")
	}
	if op.From == core.FromField {
		op.Name = "" // the field's whole value is the token
	}
	return &op, nil
}

// ParseRegexp compiles a regular expression (RE2 syntax) for KeyProgram.Regexp.
func ParseRegexp(text string) (core.Matcher, error) {
	if len(text) > MaxText {
		return nil, errorAt(MaxText, "a regular expression has at most %d bytes", MaxText)
	}
	re, err := compileExpression(text)
	if se, ok := errors.AsType[*syntax.Error](err); ok {
		return nil, errorAt(max(strings.Index(text, se.Expr), 0), "%s: %q", se.Code, se.Expr)
	}
	return re, err
}
