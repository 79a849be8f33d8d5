package changes

import (
	"fmt"
	"reflect"
	"strings"

	"roost/internal/core"
)

// part is a named part of a configuration. Parts of one kind have the same list of setting names.
type part struct {
	kind     string // the first word of name, or "node" or "pin" for those parts of a pool
	name     string
	settings []setting
	loss     string // appended to the line that reports the part's removal
}

func newPart(kind, name string, settings []setting) part {
	return part{kind: kind, name: kind + " " + name, settings: settings}
}

// onlyPart returns a part of a kind that exists once.
func onlyPart(kind string, settings []setting) part {
	return part{kind: kind, name: kind, settings: settings}
}

// eachPart calls visit for each part of a configuration. The part's settings are valid only during the
// call. Listeners are identified by address, as their sockets are.
func eachPart(c *core.Config, withNodes bool, visit func(part)) {
	t := tags{}
	visit(onlyPart("cluster", []setting{custom("name", c.Cluster)}))
	visit(onlyPart("process", t.settings(c)))
	visit(onlyPart("gossip", t.settings(&c.Gossip, gossipSettings(&c.Gossip)...)))
	on := map[string][]string{}     // listener names by route name
	before := map[string][]string{} // of these, the listeners whose redirect to HTTPS the route precedes
	for i := range c.Listeners {
		l := &c.Listeners[i]
		name := l.Address
		if strings.HasSuffix(l.Address, ":0") { // several listeners may use port 0
			name += " " + l.Name
		}
		visit(newPart("listener", name, t.settings(l, listenerSettings(l)...)))
		for _, r := range l.Routes {
			on[r.Name] = append(on[r.Name], l.Name)
			if r.NamesListener && l.Settings.RedirectPort != 0 {
				before[r.Name] = append(before[r.Name], l.Name)
			}
		}
	}
	lookups := lookupTexts{}
	bodies := map[string]string{}
	var route []setting
	for _, r := range c.Routes {
		route = append(t.appendSettings(route[:0], r), local("listeners", on[r.Name]), local("before the redirect of", before[r.Name]))
		route = appendGroupSettings(appendRouteSettings(route, r, bodies), r, lookups)
		visit(newPart("route", r.Name, route))
	}
	var own []setting
	scratch := new(core.Pool)
	for i := range c.Pools {
		p := &c.Pools[i]
		if i == 0 || !sameSettings(&c.Pools[i-1], p, scratch) { // a file with many pools usually repeats their settings
			own = t.settings(p, poolSettings(p)...)
		}
		t.eachPoolPart(p, own, withNodes, visit)
	}
	for i := range c.Announced {
		r := &c.Announced[i]
		visit(newPart("announced", strings.Join(r.Domains, ", "), t.settings(r, announcedSettings(r)...)))
	}
	for i := range c.Services {
		s := &c.Services[i]
		visit(newPart("service", string(s.ID), t.settings(s, serviceSettings(s)...)))
	}
	for i := range c.Render {
		r := &c.Render[i]
		visit(newPart("render", r.Name, t.settings(r, renderSettings(r)...)))
	}
	visit(onlyPart("admin", t.settings(&c.Admin, tlsSettings(c.Admin.TLS)...)))
	visit(onlyPart("log", t.settings(&c.Log)))
	visit(onlyPart("tracing", t.settings(&c.Tracing, tracingSettings(&c.Tracing)...)))
}

// sameSettings reports whether two pools differ at most in their names, nodes and pins.
func sameSettings(a, b, scratch *core.Pool) bool {
	*scratch = *b
	scratch.ID = a.ID
	scratch.Intent.Nodes = a.Intent.Nodes
	scratch.Sources = a.Sources
	scratch.Intent.Pins = a.Intent.Pins
	return reflect.DeepEqual(a, scratch)
}

// eachPoolPart visits the parts of a pool, whose own settings are given.
func (t tags) eachPoolPart(p *core.Pool, own []setting, withNodes bool, visit func(part)) {
	pool := newPart("pool", string(p.ID), own)
	in := &p.Intent
	visit(pool)
	loss := ""
	if p.Settings.Keeps == core.KeepsSessions {
		loss = ", which ends any sessions there"
	}
	for i := 0; withNodes && i < len(in.Nodes); i++ {
		n := &in.Nodes[i]
		drains := core.AdminStateOf(n.Holds) == core.AdminDraining
		node := part{kind: "node", name: fmt.Sprintf("%s: node %s", pool.name, n.ID), loss: loss}
		node.settings = t.settings(n, custom("weight", float64(n.Weight)/core.WeightOne), custom("drain", drains))
		if loss != "" && !drains {
			node.loss += "; to let them finish, set drain: true before you remove a node"
		}
		visit(node)
	}
	for _, s := range p.Sources {
		visit(part{kind: "node", name: fmt.Sprintf("%s: nodes from %s", pool.name, s), loss: loss})
	}
	for i := range in.Pins {
		visit(part{kind: "pin", name: fmt.Sprintf("%s: pin %q", pool.name, in.Pins[i].Key), settings: t.settings(&in.Pins[i])})
	}
}
