package route

import (
	"strings"

	"roost/internal/core"
)

// MayNameOtherKey reports whether p could give another key for path once a node has resolved its dot segments and merged
// its slashes, as most file servers do.
func MayNameOtherKey(p *core.KeyProgram, path string) bool {
	for i := range p.Ops {
		switch op := &p.Ops[i]; {
		case op.From == core.FromSegment && op.Index >= 0:
			if segmentMayChange(path, op.Index) {
				return true
			}
		case op.From == core.FromSegment, op.From == core.FromPath, op.From == core.FromURL:
			if hasDotSegment(path) {
				return true
			}
		}
	}
	return false
}

// segmentMayChange is MayNameOtherKey for the segment at index. Dots that stay below that segment are harmless, and an
// object store takes them as part of a name.
func segmentMayChange(path string, index int) bool {
	if !MayResolveElsewhere(path) {
		return false
	}
	depth := 0
	for part := range strings.SplitSeq(strings.TrimPrefix(path, "/"), "/") {
		isBelow := depth > index
		switch {
		case isBelow && (part == "" || part == "."):
		case depth > index+1 && part == "..":
			depth--
		case part == "", hasDotSegment(part):
			return true
		default:
			depth++
		}
	}
	return false
}

// MayResolveElsewhere reports whether a path has a dot segment, or two slashes in a row.
func MayResolveElsewhere(path string) bool {
	return hasDotSegment(path) || strings.Contains(path, "//")
}
