package h1

import "bytes"

// applyField validates a field that has a FieldID and records its meaning in h.
func (p *Parser) applyField(b []byte, f Field, h *Head) (r Reason) {
	value := b[f.Value.Off:f.Value.End]
	switch f.ID {
	case Connection:
		return p.parseConnection(b, f.Value, h)
	case ContentLength:
		if h.Kind == Response {
			return parseLengths(b, f.Value, h)
		}
		if h.Length >= 0 {
			return ErrLengthDuplicate // even an equal value suggests that two heads were merged
		}
		h.Length, r = parseLength(value)
		return r
	case TransferEncoding:
		switch {
		case h.Kind == Response && equalFold(value, "identity"):
			// The obsolete "identity" meant no coding (RFC 2616, 3.6). Some parsers read such a
			// body until the connection closes, so do not reuse the connection.
			h.Close = true
			return 0
		case h.Minor == 0:
			return ErrTransferEncodingIn10 // the framing must be treated as faulty (RFC 9112, 6.1)
		case h.Kind == Response && allChunked(b, f.Value):
			h.Chunked = true
			return 0
		case h.Chunked:
			return ErrTransferEncodingDuplicate
		}
		h.Chunked = true
		return checkTransferCoding(b, f.Value)
	case Upgrade:
		if p.upgrades == 0 || !bytes.EqualFold(value, b[p.protocols.Off:p.protocols.End]) {
			p.upgrades++
		}
		p.protocols = f.Value
	}
	if h.Kind == Response {
		return 0
	}
	switch f.ID {
	case Host:
		if h.HasHost {
			return ErrHostDuplicate
		}
		h.HasHost = true
		h.Host = f.Value
		if _, _, ok := hostPort(value); !ok && len(value) > 0 {
			return ErrHostInvalid
		}
	case Expect:
		if h.Minor == 0 || len(value) == 0 {
			return 0 // RFC 9110, 10.1.1; some programs disable Expect with an empty value
		}
		if !equalFold(value, "100-continue") {
			return ErrExpectUnknown
		}
		h.Expect100 = true
	case TE:
		for rest, more := f.Value, true; more; {
			var el Span
			el, rest, more = cutElement(b, rest)
			h.TETrailers = h.TETrailers || equalFold(b[el.Off:el.End], "trailers")
		}
	}
	return 0
}

// checkHead performs the checks that need the complete head.
func (p *Parser) checkHead(b []byte, h *Head) Reason {
	if h.Kind == Request {
		if r := checkHost(b, h); r != 0 {
			return r
		}
	}
	twice := h.Chunked && h.Length >= 0
	switch {
	case !h.Chunked && h.Length <= 0:
	case h.Kind == Response && h.Status < 200 && h.Status != 101 && h.Length > 0:
		return ErrContentForbidden // the content could be mistaken for the next head
	case h.Kind == Response && (h.Status < 200 || h.Status == 204 || (h.Status == 304 && h.Chunked)):
		// These responses end with their head, regardless of their fields (RFC 9112, 6.3). Some
		// servers declare content anyway, and some of them send it, or at least the last chunk. The
		// connection therefore must not be reused.
		h.Chunked = false
		h.Length = -1
		h.Close = true
	case twice:
		return ErrLengthAndChunked
	case h.Kind == Request && (h.Method == TRACE || h.Method == CONNECT): // RFC 9110, 9.3.8 and 9.3.6
		return ErrContentForbidden
	}
	return p.checkUpgrade(b, h)
}

// checkUpgrade validates the protocols in Upgrade. The field applies only if Connection lists
// upgrade, and never in HTTP/1.0 (RFC 9110, 7.8). A 101 is the exception: it has no other meaning,
// so it switches protocols regardless. In other responses the field is only an advertisement, so an
// invalid value is ignored.
func (p *Parser) checkUpgrade(b []byte, h *Head) (r Reason) {
	if p.upgrades == 0 || (h.Status != 101 && (!p.upgrade || h.Minor == 0)) {
		return 0
	}
	if p.upgrades > 1 {
		r = ErrUpgradeDuplicate // a list may span two fields, but no real upgrade request does that
	} else {
		r = checkProtocols(b, p.protocols)
	}
	switch {
	case r == 0:
		h.Upgrade = p.protocols
	case h.Kind == Response && h.Status != 101:
		return 0
	}
	return r
}

// checkHost checks the Host field against the request target (RFC 9112, 3.2).
func checkHost(b []byte, h *Head) Reason {
	switch {
	case !h.HasHost && h.Minor == 0:
		return 0
	case !h.HasHost:
		return ErrHostMissing
	case h.Host.Len() == 0:
		// An empty Host means that the target has no authority. An http URI must have one (RFC
		// 9110, 4.2.1), so this is valid only for a request to the server as a whole.
		if h.Form == AsteriskForm {
			return 0
		}
		return ErrHostEmpty
	case h.Authority.Len() == 0:
		return 0
	}
	name, port, _ := hostPort(b[h.Host.Off:h.Host.End])
	target, targetPort, _ := hostPort(b[h.Authority.Off:h.Authority.End])
	var usual int // the default port, which may be omitted
	switch {
	case h.Form == AuthorityForm:
		usual = targetPort // the example in RFC 9110, 9.3.6 has a Host without the port
	case h.Scheme.Len() == len("https"):
		usual = 443
	default:
		usual = 80
	}
	if port < 0 {
		port = usual
	}
	if targetPort < 0 {
		targetPort = usual
	}
	if port != targetPort || !bytes.EqualFold(name, target) {
		return ErrHostMismatch // two proxies could route it to different hosts
	}
	return 0
}

// parseLengths parses a Content-Length field of a response. The value may be repeated, in a list or
// in several fields, if it is always the same (RFC 9112, 6.3). This happens when both an
// application and its server set the field, and it is unambiguous. Requests may not repeat the
// value, because a proxy in front may have treated the list as no length at all.
func parseLengths(b []byte, value Span, h *Head) Reason {
	for rest, more := value, true; more; {
		var el Span
		el, rest, more = cutElement(b, rest)
		n, r := parseLength(b[el.Off:el.End])
		if r != 0 {
			return r
		}
		if h.Length >= 0 && h.Length != n {
			return ErrLengthDuplicate
		}
		h.Length = n
	}
	return 0
}

// parseLength parses a Content-Length value of at most 18 digits, which always fits in 63 bits.
// Signs and lists are invalid.
func parseLength(v []byte) (int64, Reason) {
	if len(v) == 0 || len(v) > 18 {
		return -1, ErrLengthInvalid
	}
	n := int64(0)
	for _, c := range v {
		if class[c]&isDigit == 0 {
			return -1, ErrLengthInvalid
		}
		n = n*10 + int64(c-'0')
	}
	return n, 0
}

// allChunked reports whether a response's Transfer-Encoding lists only chunked, once or repeatedly.
// Repeats occur when an application copies the field from another response and its server adds its
// own. They cannot mean nested chunking, which is forbidden (RFC 9112, 6.1) and not used in
// practice.
func allChunked(b []byte, value Span) bool {
	for rest, more := value, true; more; {
		var el Span
		if el, rest, more = cutElement(b, rest); !equalFold(b[el.Off:el.End], "chunked") {
			return false
		}
	}
	return true
}

// checkTransferCoding accepts only chunked. It classifies other values as unknown or malformed.
func checkTransferCoding(b []byte, value Span) Reason {
	if equalFold(b[value.Off:value.End], "chunked") {
		return 0
	}
	for rest, more := value, true; more; {
		var el Span
		el, rest, more = cutElement(b, rest)
		coding := b[el.Off:el.End]
		n := span(coding, isToken)
		parameters := bytes.TrimLeft(coding[n:], " \t")
		if n == 0 || (len(parameters) > 0 && parameters[0] != ';') {
			return ErrTransferEncodingInvalid
		}
		if equalFold(coding[:n], "chunked") && (more || len(parameters) > 0) {
			return ErrTransferEncodingInvalid
		}
	}
	return ErrTransferCodingUnknown
}

// parseConnection parses the options of one Connection field (RFC 9110, 7.6.1). Options from
// several fields accumulate.
func (p *Parser) parseConnection(b []byte, value Span, h *Head) Reason {
	for rest, more := value, true; more; {
		var el Span
		el, rest, more = cutElement(b, rest)
		option := b[el.Off:el.End]
		if len(option) == 0 {
			continue // empty elements must be ignored (RFC 9110, 5.6.1.2)
		}
		if span(option, isToken) < len(option) {
			if h.Kind == Request {
				return ErrConnectionInvalid
			}
			h.Close = true // the invalid option may have meant "close"
			continue
		}
		switch {
		case equalFold(option, "close"):
			h.Close = true
		case equalFold(option, "keep-alive"):
			h.KeepAlive = true
		case equalFold(option, "upgrade"):
			p.upgrade = true
		case protected(fieldIDOf(option), h.Kind):
			return ErrConnectionProtected
		case h.NOptions == MaxConnOptions:
			return ErrConnectionTooMany
		default:
			h.ConnOptions[h.NOptions] = el
			h.NOptions++
		}
	}
	return 0
}

// protected reports whether Connection is forbidden to name a field. This covers the fields used
// for framing and routing, and those in which earlier proxies pass on information. Getting such a
// field dropped in transit is an attack. Hop-by-hop fields may be named, because they are not
// forwarded anyway. The same goes for the framing fields of a response, which some CDNs list in
// Connection.
func protected(id FieldID, k Kind) bool {
	switch id {
	case ContentLength, TransferEncoding:
		return k == Request
	case Other, Connection, HTTP2Settings, KeepAlive, ProxyAuthenticate, ProxyAuthorization, ProxyConnection, TE, Trailer, Upgrade:
		return false
	}
	return true
}

// checkProtocols checks the value of Upgrade: a list of names, each with an optional version (RFC
// 9110, 7.8).
func checkProtocols(b []byte, value Span) Reason {
	for rest, more := value, true; more; {
		var el Span
		el, rest, more = cutElement(b, rest)
		name, version, versioned := bytes.Cut(b[el.Off:el.End], []byte("/"))
		if span(name, isToken) < len(name) || span(version, isToken) < len(version) || (versioned && (len(name) == 0 || len(version) == 0)) {
			return ErrUpgradeInvalid
		}
	}
	return 0
}

// cutElement splits off the first element of a comma-separated list, and trims the white space
// around it. The element may be empty.
func cutElement(b []byte, list Span) (element, rest Span, more bool) {
	element = list
	rest = Span{list.End, list.End}
	if n := bytes.IndexByte(b[list.Off:list.End], ','); n >= 0 {
		more = true
		element.End = list.Off + uint32(n)
		rest.Off = element.End + 1
	}
	for element.Off < element.End && (b[element.Off] == ' ' || b[element.Off] == '\t') {
		element.Off++
	}
	for element.End > element.Off && (b[element.End-1] == ' ' || b[element.End-1] == '\t') {
		element.End--
	}
	return element, rest, more
}

// hostPort splits uri-host [ ":" port ] (RFC 9110, 4.2.1). port is -1 if there is none. It rejects
// three things that the grammar allows but that parsers interpret differently: percent-encoding, a
// comma (which is how two merged Host fields look), and an empty port.
func hostPort(b []byte) (host []byte, port int, ok bool) {
	n := span(b, isHost)
	if len(b) > 0 && b[0] == '[' {
		n = 1 + span(b[1:], isIPv6)
		if n == len(b) || b[n] != ']' || bytes.Count(b[:n], []byte(":")) < 2 {
			return nil, 0, false
		}
		n++
	}
	host = b[:n]
	b = b[n:]
	switch {
	case n == 0:
		return nil, 0, false
	case len(b) == 0:
		return host, -1, true
	case b[0] != ':' || len(b) < 2 || len(b) > 6:
		return nil, 0, false
	}
	for _, c := range b[1:] {
		if class[c]&isDigit == 0 {
			return nil, 0, false
		}
		port = port*10 + int(c-'0')
	}
	return host, port, port <= 65535
}

// Persistent reports whether the head allows the connection to be reused after this message (RFC
// 9112, 9.3). A connection is never reusable after a close-delimited body ([ByClose]), regardless
// of this result.
func (h *Head) Persistent() bool {
	return !h.Close && (h.Minor > 0 || h.KeepAlive)
}
