package route

import "strings"

// normalize returns the normal form of a raw path (see the package comment). It is idempotent. Most
// paths are already normal and are returned unchanged. Others cost one allocation of at most three
// times their length.
func normalize(path string) string {
	if path == "" {
		return "/"
	}
	first := firstAbnormal(path)
	if first < 0 {
		return path
	}
	var b strings.Builder
	b.Grow(len(path) + 2*strings.Count(path[first:], "%"))
	b.WriteString(path[:first])
	for i := first; i < len(path); i++ {
		c := path[i]
		if c != '%' {
			b.WriteByte(c)
			continue
		}
		v, ok := hexOctet(path[i+1:])
		switch {
		case !ok:
			b.WriteString("%25") // lenient nodes take a stray percent sign literally
			continue
		case unreserved(v):
			b.WriteByte(v)
		default:
			b.WriteByte('%')
			b.WriteByte(upperHex[v>>4])
			b.WriteByte(upperHex[v&15])
		}
		i += 2
	}
	return b.String()
}

const upperHex = "0123456789ABCDEF"

// firstAbnormal returns the index of the first percent sign at which path differs from its normal
// form, or -1.
func firstAbnormal(path string) int {
	for i := strings.IndexByte(path, '%'); i >= 0 && i < len(path); {
		v, ok := hexOctet(path[i+1:])
		if !ok || unreserved(v) || path[i+1] >= 'a' || path[i+2] >= 'a' {
			return i
		}
		i += 3
		next := strings.IndexByte(path[i:], '%')
		if next < 0 {
			return -1
		}
		i += next
	}
	return -1
}

// hexOctet decodes the two hex digits at the start of s.
func hexOctet[T string | []byte](s T) (v byte, ok bool) {
	if len(s) < 2 {
		return 0, false
	}
	hi := hexDigit(s[0])
	lo := hexDigit(s[1])
	return hi<<4 | lo, hi < 16 && lo < 16
}

// hexDigit returns the value of a hex digit, or 255 if c is not one.
func hexDigit(c byte) byte {
	switch {
	case '0' <= c && c <= '9':
		return c - '0'
	case 'a' <= c && c <= 'f':
		return c - 'a' + 10
	case 'A' <= c && c <= 'F':
		return c - 'A' + 10
	}
	return 255
}

// unreserved reports whether c has the same meaning with or without percent-encoding (RFC 3986,
// 2.3).
func unreserved(c byte) bool {
	return ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') || ('0' <= c && c <= '9') || c == '-' || c == '.' || c == '_' || c == '~'
}

// hasDotSegment reports whether a node could find a "." or ".." segment in a normalized path. Some
// nodes treat a backslash or an encoded slash as a slash, and strip parameters (;x) before
// resolving dot segments.
func hasDotSegment(path string) bool {
	for i := strings.IndexByte(path, '.'); i >= 0; {
		rest := path[i+1:]
		if atSegmentStart(path[:i]) {
			end := strings.TrimPrefix(rest, ".")
			if end == "" || strings.IndexByte(`/\;`, end[0]) >= 0 || hasEncodedSeparator(end) {
				return true
			}
		}
		next := strings.IndexByte(rest, '.')
		if next < 0 {
			return false
		}
		i += 1 + next
	}
	return false
}

// atSegmentStart reports whether a segment begins after s.
func atSegmentStart(s string) bool {
	n := len(s)
	return n == 0 || s[n-1] == '/' || s[n-1] == '\\' || strings.HasSuffix(s, "%2F") || strings.HasSuffix(s, "%5C")
}

// hasEncodedSeparator reports whether s begins with an encoded slash, backslash or semicolon.
func hasEncodedSeparator(s string) bool {
	return strings.HasPrefix(s, "%2F") || strings.HasPrefix(s, "%5C") || strings.HasPrefix(s, "%3B")
}

// segment returns the i-th segment of a path, or "" if there is none. A negative i counts from the
// end.
func segment(path string, i int) string {
	rest, ok := strings.CutPrefix(path, "/")
	for ; ok && i > 0; i-- {
		_, rest, ok = strings.Cut(rest, "/")
	}
	if i >= 0 {
		if !ok {
			return ""
		}
		part, _, _ := strings.Cut(rest, "/")
		return part
	}
	for ; ok; i++ {
		cut := strings.LastIndexByte(rest, '/')
		if i == -1 {
			return rest[cut+1:]
		}
		ok = cut >= 0
		rest = rest[:max(cut, 0)]
	}
	return ""
}
