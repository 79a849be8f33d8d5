package route

import "strings"

// Reading is one way in which nodes read a path that has ";" or "//". An authentication service must
// admit each reading that applies to a request, because the node may use any of them.
type Reading uint8

const (
	AsWritten    Reading = iota
	cleaned              // /a;v//b is /a/b, as in servlet containers; the following ones are cleaned too
	beforeSuffix         // /a;v/b is /a, for routers that take the semicolon for the start of a query
	afterHost            // //a/b is /b, for nodes that parse the target as a relative URL
)

// Next returns the next reading that applies to a request target, or AsWritten after the last.
func (k Reading) Next(target string) Reading {
	path, _, _ := strings.Cut(target, "?")
	_, suffix, hasSuffix := strings.Cut(path, ";")
	switch {
	case k < cleaned && (hasSuffix || strings.Contains(path, "//")):
		return cleaned
	case k < beforeSuffix && strings.Contains(suffix, "/"):
		return beforeSuffix
	case k < afterHost && strings.HasPrefix(path, "//"):
		return afterHost
	}
	return AsWritten
}

// Append appends a request target with this reading of its path, in normal form.
func (k Reading) Append(dst []byte, target string) []byte {
	path, _, _ := strings.Cut(target, "?")
	query := target[len(path):]
	path = normalize(path)
	switch k {
	case AsWritten:
		return append(append(dst, path...), query...)
	case beforeSuffix:
		path, _, _ = strings.Cut(path, ";")
	case afterHost:
		_, path, _ = strings.Cut(strings.TrimLeft(path, "/"), "/")
	}
	dst = append(dst, '/')
	for segment := range strings.SplitSeq(path, "/") {
		if dst[len(dst)-1] != '/' {
			dst = append(dst, '/')
		}
		name, _, _ := strings.Cut(segment, ";")
		dst = append(dst, name...)
	}
	return append(dst, query...)
}
