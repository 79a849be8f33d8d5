package accesslog

import (
	"time"
	"unicode/utf8"
)

// ellipsis marks a truncated string.
const ellipsis = "…"

// appendString appends s as a JSON string (RFC 8259, 7) with at most limit bytes between the
// quotes, not counting the ellipsis. It never splits a character or an escape. Invalid UTF-8
// becomes \ufffd, as in encoding/json. It also escapes DEL and U+0080 to U+009F, which JSON does
// not require, because terminals interpret these control characters.
func appendString[T string | []byte](dst []byte, s T, limit int) []byte {
	dst = append(dst, '"')
	end := len(dst) + limit
	s = s[:min(len(s), limit+1)] // escaping never shortens s, so one extra byte is enough to detect truncation
	for len(s) > 0 {
		n := 0
		for n < len(s) && plain(s[n]) {
			n++
		}
		if room := end - len(dst); n > room {
			dst = append(append(dst, s[:room]...), ellipsis...)
			break
		}
		dst = append(dst, s[:n]...)
		if s = s[n:]; len(s) == 0 {
			break
		}
		var head [utf8.UTFMax]byte
		r, size := utf8.DecodeRune(head[:copy(head[:], s)])
		before := len(dst)
		if dst = appendRune(dst, r, size); len(dst) > end {
			dst = append(dst[:before], ellipsis...)
			break
		}
		s = s[size:]
	}
	return append(dst, '"')
}

// plain reports whether c needs no escape.
func plain(c byte) bool { return ' ' <= c && c < 0x7f && c != '"' && c != '\\' }

// appendRune appends one character of a JSON string. size is its length in the input.
func appendRune(dst []byte, r rune, size int) []byte {
	switch {
	case r == '"' || r == '\\':
		return append(dst, '\\', byte(r))
	case r == '\n':
		return append(dst, `\n`...)
	case r == '\r':
		return append(dst, `\r`...)
	case r == '\t':
		return append(dst, `\t`...)
	case r == utf8.RuneError && size == 1, r < ' ', 0x7f <= r && r < 0xa0,
		r == '\u2028', r == '\u2029': // line terminators in JavaScript; encoding/json escapes them too
		const hex = "0123456789abcdef"
		return append(dst, '\\', 'u', hex[r>>12&15], hex[r>>8&15], hex[r>>4&15], hex[r&15])
	}
	return utf8.AppendRune(dst, r)
}

// appendTime appends Unix nanoseconds as an RFC 3339 time in UTC, with milliseconds. AppendFormat
// is fast only for the predefined layouts, so the milliseconds are added separately. This takes 35
// ns, compared with 135 ns for a custom layout.
func appendTime(dst []byte, nanos int64) []byte {
	t := time.Unix(0, nanos).UTC()
	dst = t.AppendFormat(dst, time.RFC3339)
	dst = append(dst[:len(dst)-len("Z")], '.')
	return append(appendDigits(dst, t.Nanosecond()/1e6, 3), 'Z')
}

// appendDigits appends the non-negative n, padded with zeros to width.
func appendDigits(dst []byte, n, width int) []byte {
	for range width {
		dst = append(dst, '0')
	}
	for i := len(dst) - 1; n > 0; i-- {
		dst[i] = byte('0' + n%10)
		n /= 10
	}
	return dst
}
