package compress

import (
	"bytes"
	"slices"
	"strings"
)

// MinBody is the size of the smallest body that is compressed. A smaller one fits into one packet.
const MinBody = 1024

// Response holds the facts about a response's header fields that decide on compression.
type Response struct {
	// StrongTag is the ETag, or "" if that is missing or weak.
	StrongTag string

	hasType      bool
	compressible bool // the media type is worth compressing
	unchanged    bool // a field forbids a change of the body
	varies       bool // Vary covers Accept-Encoding
}

// Inspect reads the field lines of a response. Each ends with CRLF.
func Inspect(lines string) (r Response) {
	for lines != "" {
		var line string
		line, lines, _ = strings.Cut(lines, "\n")
		name, value, _ := strings.Cut(line, ":")
		value = trim(strings.TrimSuffix(value, "\r"))
		switch {
		case is(name, "content-type"):
			r.hasType = true
			r.compressible = isCompressible(value)
		case is(name, "etag") && !strings.HasPrefix(value, "W/"):
			r.StrongTag = value
		case is(name, "vary"):
			r.varies = r.varies || lists(value, "accept-encoding") || lists(value, "*")
		case forbidsChange(name, value):
			r.unchanged = true
		}
	}
	return r
}

func forbidsChange(name, value string) bool {
	switch {
	case is(name, "content-encoding"):
		return value != "" && !is(value, "identity")
	case is(name, "cache-control"):
		return lists(value, "no-transform")
	case is(name, "trailer"):
		for announced := range strings.SplitSeq(value, ",") {
			if CoversBody(trim(announced)) {
				return true
			}
		}
	}
	return CoversBody(name)
}

// CoversBody reports whether a field holds a digest or signature that compression would invalidate.
func CoversBody(name string) bool {
	return is(name, "content-digest") || is(name, "repr-digest") || is(name, "digest") || is(name, "content-md5") || is(name, "signature")
}

// Eligible reports whether the fields allow compression. A 304 usually has no media type, so it is
// eligible without one.
func (r *Response) Eligible(status uint16) bool {
	return !r.unchanged && (r.compressible || (status == 304 && !r.hasType))
}

// Types returns common media types that are compressed, for programs that need a list. Roost also
// compresses the other text types, and those that end in +json or +xml.
func Types() []string {
	return append(strings.Fields(`text/html text/plain text/css text/javascript text/xml text/csv text/markdown text/calendar image/svg+xml
		application/ld+json application/manifest+json application/problem+json application/geo+json application/vnd.api+json
		application/atom+xml application/rss+xml application/xhtml+xml`), strings.Fields(otherTypes)...)
}

// otherTypes lists the compressible media types that no rule in isCompressible covers.
const otherTypes = "application/json application/javascript application/x-javascript application/xml application/yaml application/wasm" +
	" application/vnd.ms-fontobject font/ttf font/otf image/bmp image/x-icon image/vnd.microsoft.icon"

// isCompressible reports whether a Content-Type is worth compressing. Streams of messages, which
// include NDJSON, are not: their messages are too small to shrink, and must not wait.
func isCompressible(contentType string) bool {
	t, _, _ := strings.Cut(contentType, ";")
	t = trim(t)
	switch {
	case is(t, "text/event-stream"), is(t, "application/stream+json"), hasPrefix(t, "application/grpc"), hasPrefix(t, "application/connect+"):
		return false
	case hasPrefix(t, "text/"), hasSuffix(t, "+json"), hasSuffix(t, "+xml"):
		return true
	}
	for other := range strings.FieldsSeq(otherTypes) {
		if is(t, other) {
			return true
		}
	}
	return false
}

func hasPrefix(s, prefix string) bool { return is(s[:min(len(s), len(prefix))], prefix) }

func hasSuffix(s, suffix string) bool { return is(s[max(0, len(s)-len(suffix)):], suffix) }

// AppendVary appends Vary: Accept-Encoding, unless the response has it.
func (r *Response) AppendVary(dst []byte) []byte {
	if r.varies {
		return dst
	}
	return append(dst, "Vary: Accept-Encoding\r\n"...)
}

// EditFields changes the field lines in dst[start:] to those of a compressed response. It adds a suffix
// to a strong ETag, because the bytes differ from the node's, and removes Accept-Ranges, because ranges
// refer to the node's bytes. For a 304, coding is Identity, and the ETag is removed.
func EditFields(dst []byte, start int, coding Coding) []byte {
	for at := start; at < len(dst); {
		line, _, _ := bytes.Cut(dst[at:], []byte("\n"))
		name, value, _ := bytes.Cut(line, []byte(":"))
		value = bytes.TrimLeft(value, " \t")
		end := at + len(line) + 1
		switch {
		case isField(name, "accept-ranges"), isField(name, "content-encoding"), isField(name, "etag") && coding == Identity:
			dst = append(dst[:at], dst[end:]...)
			end = at
		case isField(name, "etag") && !bytes.HasPrefix(value, []byte("W/")):
			unclosed := bytes.TrimSuffix(bytes.TrimRight(line, " \t\r"), []byte(`"`))
			dst = slices.Insert(dst, at+len(unclosed), []byte(coding.tagSuffix())...)
			end += len(coding.tagSuffix())
		}
		at = end
	}
	if coding == Identity {
		return dst
	}
	return append(append(append(dst, "Content-Encoding: "...), coding.String()...), "\r\n"...)
}

func isField(name []byte, want string) bool { return len(name) == len(want) && is(string(name), want) }
