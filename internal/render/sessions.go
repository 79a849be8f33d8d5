package render

import (
	"slices"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

func keepsSessions(p *core.Pool) bool { return p.Settings.Keeps == core.KeepsSessions }

// withoutSessionCookie handles a route whose key is a cookie, in a pool of sessions. The node that sets that cookie is not
// the one to which nginx hashes it. That is an error, and an announced service gets the client's address as its key.
func (n *nginx) withoutSessionCookie(w *writer, r *core.Route) *core.Route {
	p := poolOf(n.cfg, r)
	isCookie := func(k core.KeyProgram) bool { return route.CookieOf(&k) != "" }
	if p == nil || !keepsSessions(p) || !slices.ContainsFunc(r.Keys, isCookie) {
		return r
	}
	n.broken.dropKey(n.cfg, r, "nginx cannot keep a visitor on the node that has set a cookie, but it can with key: client_ip and keeps: sessions")
	w.note("\t\t", "route %s: its key is the client's address, because nginx cannot keep a visitor on the node that has set a cookie", r.Name)
	byClient := *r
	byClient.Keys = nil
	byClient.OnMissing = core.MissingClientIP
	return &byClient
}

// noteIgnoredMemory adds a note if Roost would remember the nodes of a pool's keys. It is for
// upstreams and backends that only hash them.
func noteIgnoredMemory(w *writer, p *core.Pool, indent string) {
	switch {
	case keepsSessions(p):
		w.note(indent, "pool %s: keeps: sessions is not applied. Keys are hashed, so a session may move when a node is added or drained", p.ID)
	case p.Settings.Keeps == core.KeepsConversations:
		w.note(indent, "pool %s: keeps: conversations is not applied, so a conversation may move when a node is added", p.ID)
	}
}

func noteIgnoredCookie(w *writer, r *core.Route, indent string) {
	w.note(indent, "route %s: set_cookie is not applied, so clients without the cookie are not kept on one node", r.Name)
}
