package h1

import "unicode/utf8"

// maxMethod is the maximum length of a method. The longest registered one, UPDATEREDIRECTREF, has
// 17 characters.
const maxMethod = 32

// method reads the method and the space after it.
func (p *Parser) method(b []byte, h *Head) (ok bool, _ Reason) {
	// Tolerate one empty line before a request, because old clients send one after a body (RFC
	// 9112, 2.2).
	if p.line == 0 && len(b) > 0 && b[0] == '\r' {
		if len(b) == 1 {
			return false, 0
		}
		if b[1] != '\n' {
			return false, ErrBareCR
		}
		p.line = 2
		p.scan = 2
	}
	p.scan += span(b[p.scan:], isToken)
	if p.scan-p.line > maxMethod {
		return false, ErrMethodTooLong
	}
	if p.scan == len(b) {
		return false, 0
	}
	switch c := b[p.scan]; {
	case c == ' ' && p.scan > p.line:
	case c == '\n':
		return false, ErrBareLF
	case c == '\r' && p.scan == p.line:
		return false, ErrEmptyLines
	default:
		return false, ErrMethodInvalid
	}
	h.MethodName = Span{uint32(p.line), uint32(p.scan)}
	h.Method = methodOf(b[p.line:p.scan])
	p.scan++
	return true, 0
}

// methodOf returns the Method with the given name. Names are case-sensitive (RFC 9110, 9.1).
func methodOf(b []byte) Method {
	switch string(b) {
	case "GET":
		return GET
	case "HEAD":
		return HEAD
	case "POST":
		return POST
	case "PUT":
		return PUT
	case "DELETE":
		return DELETE
	case "OPTIONS":
		return OPTIONS
	case "TRACE":
		return TRACE
	case "PATCH":
		return PATCH
	case "CONNECT":
		return CONNECT
	}
	return MethodOther
}

// target reads the request target and the space after it.
func (p *Parser) target(b []byte, h *Head) (ok bool, _ Reason) {
	for {
		p.scan += spanTarget(b[p.scan:])
		rest := b[p.scan:]
		if !utf8.FullRune(rest) {
			return false, 0
		}
		if rest[0] < utf8.RuneSelf {
			break
		}
		_, size := utf8.DecodeRune(rest)
		if size == 1 { // invalid UTF-8, so the intended characters are unknown
			return false, ErrTargetInvalid
		}
		p.scan += size
		h.RawUTF8 = true
	}
	h.Target = Span{h.MethodName.End + 1, uint32(p.scan)}
	if h.Target.Len() == 0 {
		return false, ErrTargetInvalid
	}
	if b[p.scan] != ' ' {
		n, r := lineEnd(b[p.scan:], ErrTargetInvalid)
		if n > 0 || r == ErrBareLF {
			r = ErrHTTP09
		}
		return false, r
	}
	p.scan++
	return true, parseTarget(b, h)
}

// version reads the version and the end of the request line.
func (p *Parser) version(b []byte, h *Head) (ok bool, _ Reason) {
	const line = "HTTP/#.#\r\n"
	v := b[p.scan:]
	n := matchVersion(v, line)
	if r := checkMajor(v[:n]); r != 0 {
		return false, r
	}
	if n < len(line) {
		switch {
		case n == len(v):
			return false, 0
		case n == len("HTTP/#.#") && v[n] == '\n':
			return false, ErrBareLF
		case n == len("HTTP/#.#\r"):
			return false, ErrBareCR
		}
		return false, ErrVersionInvalid
	}
	h.Minor = minor(v)
	p.line = p.scan + n
	return true, 0
}

// status reads the version and the code of a status line: HTTP-version SP status-code (RFC 9112,
// 4). Codes of 600 and above have no class (RFC 9110, 15), but they occur in practice and are
// framed like other final responses. Codes below 100 are rejected, because it is unknown whether a
// body follows.
func (p *Parser) status(b []byte, h *Head) (ok bool, _ Reason) {
	const line = "HTTP/#.# ###"
	n := matchVersion(b, line)
	if r := checkMajor(b[:n]); r != 0 {
		return false, r
	}
	if n < len(line) {
		switch {
		case n == len(b):
			return false, 0
		case n < len("HTTP/#.# "):
			return false, ErrVersionInvalid
		}
		return false, ErrStatusInvalid
	}
	for _, c := range b[n-3 : n] {
		h.Status = h.Status*10 + uint16(c-'0')
	}
	if h.Status < 100 {
		return false, ErrStatusInvalid
	}
	h.Minor = minor(b)
	p.scan = n
	return true, 0
}

// phrase reads [ SP reason-phrase ] and the end of the status line. The grammar requires the space
// even without a phrase, but many servers omit it, and the result is unambiguous.
func (p *Parser) phrase(b []byte, h *Head) (ok bool, _ Reason) {
	const from = uint32(len("HTTP/#.# ###"))
	p.scan += spanText(b[p.scan:])
	if p.scan > int(from) {
		if b[from] != ' ' {
			return false, ErrStatusInvalid
		}
		h.Reason = Span{from + 1, uint32(p.scan)}
	}
	n, r := lineEnd(b[p.scan:], ErrReasonInvalid)
	if r == ErrBareLF {
		// Scripts and small devices end lines with a bare LF. This is unambiguous if the whole head
		// does so (RFC 9112, 2.2), because a parser that looks for CRLF finds no end of the head.
		p.reader.bareLF = true
		n = 1
		r = 0
	}
	p.line = p.scan + n
	return n > 0, r
}

// matchVersion is like match, for a pattern that begins with a version. It is faster for the usual one.
func matchVersion(b []byte, pattern string) int {
	const usual = "HTTP/1.1"
	if len(b) >= len(usual) && string(b[:len(usual)]) == usual {
		return len(usual) + match(b[len(usual):], pattern[len(usual):])
	}
	return match(b, pattern)
}

// match returns the number of leading bytes of b that match the pattern, in which '#' stands for a
// digit.
func match(b []byte, pattern string) int {
	n := min(len(b), len(pattern))
	for i, c := range b[:n] {
		fits := c == pattern[i]
		if pattern[i] == '#' {
			fits = class[c]&isDigit != 0
		}
		if !fits {
			return i
		}
	}
	return n
}

// checkMajor checks the major version in v, which is a prefix of text that starts with "HTTP/#.#".
func checkMajor(v []byte) Reason {
	if len(v) > len("HTTP/") && v[len("HTTP/")] != '1' {
		return ErrVersionUnsupported
	}
	return 0
}

// minor returns the minor version of "HTTP/#.#". Higher versions are treated as 1, the highest
// supported (RFC 9110, 2.5).
func minor(v []byte) uint8 { return min(v[len("HTTP/#.")]-'0', 1) }

// parseTarget determines the form and the parts of the request target (RFC 9112, 3.2).
func parseTarget(b []byte, h *Head) Reason {
	t := b[h.Target.Off:h.Target.End]
	switch {
	case h.Method == CONNECT:
		_, port, ok := hostPort(t)
		if !ok || port < 0 { // CONNECT has no default port (RFC 9110, 9.3.6)
			return ErrTargetForm
		}
		h.Form = AuthorityForm
		h.Authority = h.Target
		return 0
	case t[0] == '/':
		h.Form = OriginForm
		h.Origin = h.Target
		return 0
	case len(t) == 1 && t[0] == '*':
		if h.Method != OPTIONS {
			return ErrTargetForm
		}
		h.Form = AsteriskForm
		h.Origin = h.Target
		return 0
	}
	return parseAbsoluteForm(b, t, h)
}

// parseAbsoluteForm parses an absolute-form target. Only the schemes http and https are accepted.
func parseAbsoluteForm(b, t []byte, h *Head) Reason {
	n := len("http")
	if len(t) > n && t[n]|0x20 == 's' {
		n++
	}
	if len(t) < n+3 || !equalFold(t[:n], "https"[:n]) || string(t[n:n+3]) != "://" {
		return ErrTargetInvalid
	}
	from := n + 3
	to := from
	for to < len(t) && t[to] != '/' && t[to] != '?' {
		if t[to] == '@' {
			return ErrTargetUserinfo // userinfo can disguise the host (RFC 9110, 4.2.4)
		}
		to++
	}
	if _, _, ok := hostPort(t[from:to]); !ok {
		return ErrTargetInvalid
	}
	off := h.Target.Off
	h.Form = AbsoluteForm
	h.Scheme = Span{off, off + uint32(n)}
	h.Authority = Span{off + uint32(from), off + uint32(to)}
	h.Origin = Span{h.Authority.End, h.Target.End}
	return 0
}
