package route

import (
	"slices"

	"roost/internal/core"
)

// MaxBodyScan is the number of bytes of a request body that are scanned. Anthropic's API
// accepts no larger request, and a million tokens of text take about 4 MiB.
const MaxBodyScan = 32 << 20

// BodyScan finds all json: and conversation parts of a route's keys in one pass over a request body.
// If the body selects the route, the same pass finds the members that routes match, and the keys of
// all those routes. Once it has been used for a route, it no longer allocates.
type BodyScan struct {
	scan jsonScan
	chat *chatSearch // kept for reuse
	read int
}

// ReadsBody reports whether the route may take its key from a request body.
func ReadsBody(rt *core.Route) bool {
	return rt.Reads(core.FromJSON) || rt.Reads(core.FromConversation)
}

// Reset prepares b for the body of a request that matched rt.
func (b *BodyScan) Reset(rt *core.Route) {
	b.clear()
	b.addKeys(rt)
	b.scan.countOpen()
}

// ResetForMatch prepares b for the body of a request for which MatchHead needs the body.
func (b *BodyScan) ResetForMatch(lv *core.ListenerView, r *core.Request, beforeRedirect bool) {
	b.clear()
	(&matcher{beforeRedirect: beforeRedirect, mode: collecting, scan: b}).run(lv, r)
	b.scan.countOpen()
}

// ResetForMembers prepares b to find only the members at the given paths.
func (b *BodyScan) ResetForMembers(paths []string) {
	b.clear()
	for _, path := range paths {
		b.addMember(path)
	}
	b.scan.countOpen()
}

func (b *BodyScan) clear() {
	b.scan = jsonScan{paths: b.scan.paths[:0], members: b.scan.members[:0]}
	b.read = 0
}

// addRoute adds the searches for a route that the request may match.
func (b *BodyScan) addRoute(rt *core.Route) {
	for i := range rt.Match.JSON {
		b.addMember(rt.Match.JSON[i].Path)
	}
	b.addKeys(rt)
}

func (b *BodyScan) addMember(path string) {
	if b.member(path) != nil {
		return
	}
	n := len(b.scan.members)
	b.scan.members = slices.Grow(b.scan.members, 1)[:n+1]
	m := &b.scan.members[n]
	*m = memberSearch{path: path, Member: Member{Text: m.Text[:0]}, name: m.name[:0]}
}

func (b *BodyScan) member(path string) *memberSearch {
	for i := range b.scan.members {
		if m := &b.scan.members[i]; m.path == path {
			return m
		}
	}
	return nil
}

// Member returns the body's value at path, which must be one of MemberPaths. The result is valid after End, if there is no Fault.
func (b *BodyScan) Member(path string) Member { return b.member(path).Member }

// MemberPaths returns the paths of the members that b searches for.
func (b *BodyScan) MemberPaths() (paths []string) {
	for i := range b.scan.members {
		paths = append(paths, b.scan.members[i].path)
	}
	return paths
}

func (b *BodyScan) addKeys(rt *core.Route) {
	for i := range rt.Keys {
		for j := range rt.Keys[i].Ops {
			switch op := &rt.Keys[i].Ops[j]; {
			case op.From == core.FromJSON && b.search(op.Name) == nil:
				b.addSearch(op.Name)
			case op.From == core.FromConversation:
				if b.chat == nil {
					b.chat = new(chatSearch)
				}
				b.chat.reset()
				b.scan.chat = b.chat
			}
		}
	}
}

func (b *BodyScan) addSearch(path string) {
	n := len(b.scan.paths)
	b.scan.paths = slices.Grow(b.scan.paths, 1)[:n+1]
	p := &b.scan.paths[n]
	*p = pathSearch{path: path, value: p.value[:0]}
}

func (b *BodyScan) search(path string) *pathSearch {
	for i := range b.scan.paths {
		if p := &b.scan.paths[i]; p.path == path {
			return p
		}
	}
	return nil
}

// Write scans the next piece of the body, which it does not retain.
func (b *BodyScan) Write(piece []byte) {
	n := min(len(piece), MaxBodyScan-b.read)
	b.read += n
	b.scan.write(piece[:n])
	if n < len(piece) {
		b.scan.stop(BodyTooLarge)
	} else if b.read == MaxBodyScan {
		b.scan.endKeys()
	}
}

// Stop ends the scan early. The parts of keys that it has not found are missing.
func (b *BodyScan) Stop() { b.scan.stop(BodyStopped) }

// End ends the scan at the end of the body. An empty body is valid, and has no members.
func (b *BodyScan) End() {
	if b.read > 0 && b.scan.state != atEnd {
		b.scan.stop(BodyInvalid)
	} else {
		b.scan.stop(NoBodyFault)
	}
}

// Fault returns the reason why the scan has stopped early, as soon as there is one. Such a body cannot select a route.
func (b *BodyScan) Fault() BodyFault { return b.scan.fault }

// Open returns the number of parts that the rest of the body may still yield.
func (b *BodyScan) Open() int { return b.scan.open }

// FoundMember reports whether the scan has found a json: part of a key.
func (b *BodyScan) FoundMember() bool {
	return slices.ContainsFunc(b.scan.paths, func(p pathSearch) bool { return p.found })
}

// Value returns the value of a json: or conversation part, or nil if the scan has not found it. It implements core.BodyValues.
func (b *BodyScan) Value(op *core.KeyOp) []byte {
	if op.From == core.FromConversation {
		if b.chat.found {
			return b.chat.key[:]
		}
	} else if p := b.search(op.Name); p.found {
		return p.value
	}
	return nil
}

// awaits reports whether the rest of the body may yield op. If b is nil, no body was read yet.
func (b *BodyScan) awaits(op *core.KeyOp) bool {
	switch op.From {
	case core.FromConversation:
		return b == nil || b.scan.chat != nil
	case core.FromJSON:
		return b == nil || !b.search(op.Name).ended
	}
	return false
}

// NeedsMoreBody reports whether more of the body could change the key that ExtractValue finds. b is
// r.Body, or nil before the scan has begun.
func NeedsMoreBody(rt *core.Route, r *core.Request, b *BodyScan, scratch []byte, now int64) bool {
	for i := range rt.Keys {
		p := &rt.Keys[i]
		for j := range p.Ops {
			if b.awaits(&p.Ops[j]) {
				return true
			}
		}
		if i+1 < len(rt.Keys) {
			if _, ok := runProgram(p, r, scratch[:0], now); ok {
				return false
			}
		}
	}
	return false
}

// appendBodyValue appends a json: or conversation part.
func appendBodyValue(dst []byte, op *core.KeyOp, r *core.Request) (_ []byte, ok bool) {
	switch {
	case r.Body != nil:
		v := r.Body.Value(op)
		return appendBytes(dst, v), len(v) > 0
	case op.From == core.FromJSON && r.First != "":
		dst, ok, _ = appendJSON(dst, firstMessage(r), op.Name)
	}
	return dst, ok
}
