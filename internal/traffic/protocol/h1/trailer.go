package h1

import "strings"

// TrailerAllowed reports whether a field is allowed in a trailer section, and so may be forwarded
// from one. id is the field's Field.ID. Fields that are needed before the content are not allowed:
// those for framing, routing, authentication, modifying the request or interpreting the content
// (RFC 9110, 6.5.1). A node might merge trailers into the head and act on them.
func TrailerAllowed(name string, id FieldID) bool {
	if id != Other {
		// ORCA load reports come at the end of a stream.
		return id == EndpointLoadMetrics || id == LoadMetricsBin || id == LoadMetricsJSON
	}
	// Conditions (If-Match and so on) modify the request.
	if len(name) >= 3 && strings.EqualFold(name[:3], "if-") {
		return false
	}
	for _, no := range notInTrailers {
		if strings.EqualFold(name, no) {
			return false
		}
	}
	return true
}

// notInTrailers lists the fields without a FieldID that are not allowed in trailers. It is
// read-only.
var notInTrailers = [...]string{
	"age", "authorization", "cache-control", "content-encoding", "content-range", "expires", "location",
	"pragma", "range", "set-cookie", "vary", "warning", "www-authenticate",
}
