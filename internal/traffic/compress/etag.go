package compress

import "strings"

// tagMark begins the suffix of a compressed response's entity tag. It differs from the plain -gzip of
// Apache and Caddy, which must reach such a node unchanged.
const tagMark = "-roost-"

// tagSuffix returns the text that ends a strong entity tag in this coding, before the closing quote.
func (c Coding) tagSuffix() string { return [...]string{"", tagMark + "gzip", tagMark + "zstd"}[c] }

// cutSuffix slices s around the first suffix that ends a tag. Without one, it returns s and Identity.
func cutSuffix(s string) (before string, c Coding, after string) {
	for at := 0; ; at += len(tagMark) {
		i := strings.Index(s[at:], tagMark)
		if i < 0 {
			return s, Identity, ""
		}
		at += i
		for c := Gzip; c <= Zstd; c++ {
			// Some nodes omit the quotes.
			if after, ok := strings.CutPrefix(s[at:], c.tagSuffix()); ok && (after == "" || after[0] == '"' || after[0] == ',') {
				return s[:at], c, after
			}
		}
	}
}

// IsCondition reports whether a request field may compare the tag of a compressed response. If is
// WebDAV's. If-Range keeps its suffix and so fails, because the node's bytes cannot continue a
// compressed body.
func IsCondition(name, value string) bool {
	return (is(name, "if-match") || is(name, "if-none-match") || is(name, "if")) && strings.Contains(value, tagMark)
}

// AppendCondition appends the field line of a condition, with the node's tags in place of those of
// compressed responses. reads is true for GET and HEAD.
func (r *Request) AppendCondition(dst []byte, name, value string, reads bool) []byte {
	dst = append(append(dst, name...), ": "...)
	revalidates := reads && is(name, "if-none-match")
	for value != "" {
		before, coding, after := cutSuffix(value)
		dst = append(dst, before...)
		// A shared cache also lists copies that this client cannot decode. With a range, If-Match
		// has the purpose of If-Range.
		if (revalidates && !r.accepts(coding)) || (reads && r.ranged) {
			dst = append(dst, coding.tagSuffix()...)
		}
		value = after
	}
	return append(dst, "\r\n"...)
}

// CopyTag returns the element of an If-None-Match value that names a compressed copy of the response
// with a strong tag, or "". The weak form counts, because clients may hold it.
func (r *Request) CopyTag(list, tag string) string {
	for list != "" && tag != "" {
		var listed string
		listed, list = cutTag(list)
		opaque, weak := strings.CutPrefix(listed, "W/")
		before, coding, after := cutSuffix(opaque)
		if rest, ok := strings.CutPrefix(tag, before); ok && rest == after && (r.accepts(coding) || (weak && coding == Identity)) {
			return listed
		}
	}
	return ""
}

// cutTag slices a list at the first comma outside quotes.
func cutTag(list string) (tag, rest string) {
	quoted := false
	for i, c := range []byte(list) {
		quoted = quoted != (c == '"')
		if c == ',' && !quoted {
			return trim(list[:i]), list[i+1:]
		}
	}
	return trim(list), ""
}
