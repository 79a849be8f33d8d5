package route

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"roost/internal/core"
)

// Mismatch explains why no request can have a key that an operator has typed.
type Mismatch struct {
	Cause   string // a clause, such as "the key path begins with a slash"
	Instead string // a similar key that a request can have, or ""
}

// FindMismatch reports whether none of the routes can extract key from any request. It finds only the mistakes that
// are certain, and none if there are no routes.
func FindMismatch(routes []*core.Route, key string) (first Mismatch, found bool) {
	if len(routes) == 0 {
		return Mismatch{}, false
	}
	var all []Mismatch
	for _, rt := range routes {
		if rt.OnMissing == core.MissingClientIP && key == canonicalAddress(key) {
			return Mismatch{}, false
		}
		for i := range rt.Keys {
			m, found := mismatchOf(&rt.Keys[i], key)
			if !found {
				return Mismatch{}, false
			}
			all = append(all, m)
		}
	}
	if len(all) == 0 {
		return Mismatch{Cause: "no route to this pool extracts such a key"}, true
	}
	best := slices.IndexFunc(all, func(m Mismatch) bool { return m.Instead != "" })
	return all[max(best, 0)], true
}

// mismatchOf is like FindMismatch, for one key of a route. It corrects one mistake after the other to find Instead.
func mismatchOf(p *core.KeyProgram, key string) (m Mismatch, found bool) {
	rule, next := firstMistake(p, key)
	if rule == "" {
		return Mismatch{}, false
	}
	m.Cause = fmt.Sprintf("the key %s %s", p.Text, rule)
	for range mostMistakes {
		if next == "" {
			break
		}
		key = next
		if rule, next = firstMistake(p, key); rule == "" {
			m.Instead = key
			break
		}
	}
	return m, true
}

// mostMistakes is the number of mistakes in one key for which mismatchOf still suggests another.
const mostMistakes = 3

// firstMistake returns a rule of p that key breaks, or "", and the key without that mistake, if there is an obvious one.
func firstMistake(p *core.KeyProgram, key string) (rule, corrected string) {
	switch {
	case p.Lookup != nil || len(p.Ops) == 0: // a group may have any name
		return "", ""
	case p.Lower && key != string(toLower([]byte(key))):
		return "is in lower case", string(toLower([]byte(key)))
	case p.Regexp != nil:
		return "", ""
	}
	first := &p.Ops[0]
	isPath := func(op core.KeyOp) bool { return op.From == core.FromPath }
	beginsWithPath := first.From == core.FromPath || (first.From == core.FromURL && !strings.Contains(key, "://"))
	switch {
	case key == "*": // the target of OPTIONS *
		return "", ""
	case beginsWithPath && !strings.HasPrefix(key, "/"):
		return "begins with a slash", pathOf(key)
	case slices.ContainsFunc(p.Ops, isPath) && !strings.Contains(key, "/"):
		return "contains a slash", ""
	case first.From == core.FromLiteral && !p.Lower && !strings.HasPrefix(key, first.Name):
		return fmt.Sprintf("begins with %q", first.Name), first.Name + key
	case p.DecodeNames && len(p.Ops) == 1 && key != string(decodeFrom([]byte(key), 0)):
		return "is percent-decoded", string(decodeFrom([]byte(key), 0))
	case len(p.Ops) > 1 || p.Decode:
		return "", ""
	}
	return mistakeInPart(first.From, key)
}

// mistakeInPart is like firstMistake, for a key that consists of one part.
func mistakeInPart(from core.KeySource, key string) (rule, corrected string) {
	isHost := from == core.FromHost || from == core.FromSNI
	isTrimmed := isHost || from == core.FromPath || from == core.FromSegment || from == core.FromField
	switch trimmed := strings.Trim(key, " \t"); {
	case isTrimmed && key != trimmed:
		return "neither begins nor ends with a space", trimmed
	case from == core.FromPath && strings.Contains(key, "?"):
		path, _, _ := strings.Cut(key, "?")
		return "excludes the query", path
	case from == core.FromSegment && strings.Contains(key, "/"):
		return "has no slash", strings.Trim(key, "/")
	case isHost && strings.ContainsFunc(key, func(r rune) bool { return 'A' <= r && r <= 'Z' }):
		return "is in lower case", strings.ToLower(key)
	case isHost && strings.Contains(key, "/"):
		return "is only a host name", ""
	case isHost && strings.Count(key, ":") == 1:
		host, _, _ := strings.Cut(key, ":")
		return "has no port", host
	case from == core.FromClientIP && key != canonicalAddress(key):
		return "is one IP address in its shortest form", canonicalAddress(key)
	}
	return "", ""
}

// pathOf returns the path of a URL, or of a path that lacks its first slash.
func pathOf(text string) string {
	if _, rest, isURL := strings.Cut(text, "://"); isURL {
		_, text, _ = strings.Cut(rest, "/")
	}
	return "/" + text
}

// canonicalAddress returns an IP address as the key client_ip has it, or "" if text is no address.
func canonicalAddress(text string) string {
	addr, err := netip.ParseAddr(text)
	if err != nil {
		return ""
	}
	return addr.Unmap().WithZone("").String()
}
