package probe

import (
	"cmp"
	"strconv"
	"strings"
)

// version is a semantic version (semver.org 2.0.0) without its build metadata, which does not
// affect precedence.
type version struct {
	core [3]uint64
	pre  []string // pre-release identifiers; a version without any ranks higher
}

// parseVersion reads MAJOR.MINOR.PATCH with an optional -PRERELEASE and +BUILD. A leading v, as in
// tags, is allowed.
func parseVersion(s string) (v version, ok bool) {
	s, build, has := strings.Cut(strings.TrimPrefix(s, "v"), "+")
	if has && !areIdentifiers(build, false) {
		return version{}, false
	}
	s, pre, has := strings.Cut(s, "-")
	if has {
		if !areIdentifiers(pre, true) {
			return version{}, false
		}
		v.pre = strings.Split(pre, ".")
	}
	parts := strings.Split(s, ".")
	if len(parts) != len(v.core) {
		return version{}, false
	}
	for i, p := range parts {
		n, err := strconv.ParseUint(p, 10, 64)
		if err != nil || !isNumber(p) {
			return version{}, false
		}
		v.core[i] = n
	}
	return v, true
}

// compare returns -1, 0 or +1 by the rule of precedence (semver.org, 11).
func (v version) compare(w version) int {
	for i := range v.core {
		if c := cmp.Compare(v.core[i], w.core[i]); c != 0 {
			return c
		}
	}
	if len(v.pre) == 0 || len(w.pre) == 0 {
		return cmp.Compare(len(w.pre), len(v.pre))
	}
	for i := range min(len(v.pre), len(w.pre)) {
		if c := compareIdentifiers(v.pre[i], w.pre[i]); c != 0 {
			return c
		}
	}
	return cmp.Compare(len(v.pre), len(w.pre))
}

// compareIdentifiers compares numeric identifiers by value and others bytewise; numeric ones rank
// lower. Numbers may overflow any integer type, so it compares their lengths first, which works
// because they have no leading zeros.
func compareIdentifiers(a, b string) int {
	an := isDigits(a)
	bn := isDigits(b)
	switch {
	case an && bn:
		return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b))
	case an:
		return -1
	case bn:
		return 1
	}
	return cmp.Compare(a, b)
}

// areIdentifiers reports whether s is a dot-separated list of identifiers. If pre is set, numbers
// must have no leading zeros.
func areIdentifiers(s string, pre bool) bool {
	for id := range strings.SplitSeq(s, ".") {
		if id == "" || (pre && isDigits(id) && !isNumber(id)) {
			return false
		}
		for _, c := range []byte(id) {
			if c != '-' && (c < '0' || c > '9') && (c < 'A' || c > 'Z') && (c < 'a' || c > 'z') {
				return false
			}
		}
	}
	return true
}

func isDigits(s string) bool { return s != "" && strings.Trim(s, "0123456789") == "" }

// isNumber reports whether s is a number without leading zeros.
func isNumber(s string) bool { return isDigits(s) && (s == "0" || s[0] != '0') }
