package render

import "roost/internal/core"

// keepsSessions reports whether the keys of p are sessions. An owner takes precedence.
func keepsSessions(p *core.Pool) bool {
	return p.Settings.Keeps == core.KeepsSessions && p.Intent.Policy.Owner == core.Shared
}

// noteIgnoredMemory adds a note if Roost would remember the nodes of a pool's keys. It is for
// upstreams and backends that only hash them.
func noteIgnoredMemory(w *writer, p *core.Pool, indent string) {
	switch {
	case keepsSessions(p):
		w.note(indent, "pool %s: keeps: sessions is not applied. Keys are hashed, so a session may move when its cookie changes, or when a node is added or drained", p.ID)
	case p.Settings.Remember <= 0:
	case p.Settings.Keeps == core.KeepsConversations:
		w.note(indent, "pool %s: keeps: conversations is not applied, so a conversation may move when a node is added", p.ID)
	default:
		w.note(indent, "pool %s: remember is not applied", p.ID)
	}
}

func noteIgnoredCookie(w *writer, r *core.Route, indent string) {
	w.note(indent, "route %s: set_cookie is not applied, so clients without the cookie are not kept on one node", r.Name)
}
