package forwardauth

import "roost/internal/traffic/route"

func hasPrefix(name, prefix string) bool {
	return len(name) >= len(prefix) && route.SameField(name[:len(prefix)], prefix)
}

// Lists reports whether names has a spelling of name.
func Lists(names []string, name string) bool {
	for _, n := range names {
		if route.SameField(n, name) {
			return true
		}
	}
	return false
}

// IsCredential reports whether clients log in with the field. The service must receive such a field,
// even if its response replaces it.
func IsCredential(name string) bool {
	return route.SameField(name, "authorization") || route.SameField(name, "cookie")
}
