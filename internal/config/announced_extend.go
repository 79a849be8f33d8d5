package config

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"roost/internal/config/unreachable"
	"roost/internal/core"
	"roost/internal/plan/announcements"
	"roost/internal/traffic/route"
)

// maxKeyText is the maximum length of an announced key expression. Real ones are a word or two.
const maxKeyText = 256

// Base is a configuration to which announced services are added. It never rereads files, so a
// temporarily broken file cannot block announcements.
type Base struct {
	cfg   *core.Config
	rules *announcements.Rules
	pools map[core.PoolID]bool
	// fallbacks holds the names of the trailing catch-all routes. Announced routes go before these
	// and after all others.
	fallbacks map[string]bool
	listeners map[string]baseListener // keyed by name, as rules refer to them
}

type baseListener struct {
	*core.Listener
	first int                // number of routes that precede the announced ones
	order *unreachable.Order // order of those routes, followed by a catch-all route
}

// NewBase indexes a configuration, which must not be modified afterwards.
func NewBase(cfg *core.Config) *Base {
	b := &Base{cfg: cfg, rules: announcements.NewRules(cfg), pools: map[core.PoolID]bool{}, fallbacks: map[string]bool{}, listeners: map[string]baseListener{}}
	if len(cfg.Announced) == 0 {
		return b
	}
	for i := range cfg.Pools {
		b.pools[cfg.Pools[i].ID] = true
	}
	for _, r := range slices.Backward(cfg.Routes) {
		if r == nil || !followsAnnounced(r) {
			break
		}
		b.fallbacks[r.Name] = true
	}
	for i := range cfg.Listeners {
		l := &cfg.Listeners[i]
		first := slices.DeleteFunc(slices.Clone(l.Routes), func(r *core.Route) bool { return b.fallbacks[r.Name] })
		b.listeners[l.Name] = baseListener{l, len(first), unreachable.NewOrder(append(first, &core.Route{Match: core.Match{Paths: []core.Pattern{{Text: "/*", Segments: []core.Segment{{Capture: -1, Rest: true}}}}}}), nil)}
	}
	return b
}

// followsAnnounced reports whether r is matched after announced services if it is at the end of the
// file. A route that blocks some clients must also block them from those services.
func followsAnnounced(r *core.Route) bool {
	return matchesAll(&r.Match) && (r.Match.Clients == nil || r.Reply == nil)
}

// matchesAll reports whether m matches all requests of its clients.
func matchesAll(m *core.Match) bool {
	return m.Conditions()&^(core.MatchPath|core.MatchClient) == 0 && (len(m.Paths) == 0 || (len(m.Paths[0].Segments) == 1 && m.Paths[0].Segments[0].Rest))
}

// Extended is a configuration with announced services.
type Extended struct {
	announcements.Outcome
	base   *Base
	want   map[string][]string // header fields that routes need, by listener name
	routes []announcedRoute
	pools  []announcedPool
}

type announcedRoute struct {
	core.Route
	listeners []string
	rule      int
	rank      int // higher ranks are more specific, and come first
	text      *yaml.Node
}

type announcedPool struct {
	core.Pool
	rule             int
	keepsConnections bool // see core.Route.KeepsConnections
}

// showKeeps writes what the pool keeps into its effective settings, where a file would guess otherwise.
func (p *announcedPool) showKeeps(text *yaml.Node) {
	if p.keepsConnections {
		return
	}
	*memberNode(text, "keeps", yaml.ScalarNode) = *textNode(p.Settings.Keeps.String())
	if p.Settings.Keeps != core.KeepsSessions {
		return
	}
	*memberNode(text, "new_keys", yaml.ScalarNode) = *textNode(p.Settings.NewKeys.String())
	if !p.Intent.ByName {
		*memberNode(text, "placement", yaml.ScalarNode) = *textNode("balanced")
	}
}

// Extend decides which announced services to serve. As with flags, it builds the equivalent YAML
// for their routes and decodes that.
func (b *Base) Extend(all []core.Announcer) *Extended {
	x := &Extended{base: b, want: map[string][]string{}}
	for name, l := range b.listeners {
		x.want[name] = l.FieldNames
	}
	x.Outcome = announcements.Decide(b.rules, checker{x}, all)
	slices.SortFunc(x.pools, func(a, b announcedPool) int { return cmp.Compare(a.ID, b.ID) })
	slices.SortStableFunc(x.routes, func(a, b announcedRoute) int {
		return cmp.Or(cmp.Compare(b.rank, a.rank), cmp.Compare(a.PoolID, b.PoolID))
	})
	taken := map[string]bool{}
	for _, l := range b.listeners {
		for _, r := range l.Routes {
			taken[r.Name] = true
		}
	}
	for i := range x.routes {
		r := &x.routes[i]
		r.Name = string(r.PoolID)
		for n := 2; taken[r.Name]; n++ {
			r.Name = fmt.Sprintf("%.*s-%d", maxName-6, r.PoolID, n)
		}
		taken[r.Name] = true
	}
	return x
}

// checker implements the checks that announcements.Decide needs.
type checker struct{ *Extended }

func (c checker) Check(a *core.Announcement) string {
	d := &decoder{}
	switch {
	case !d.isName(value{}, string(a.Service)):
		return d.found[0].Message
	case c.base.pools[core.PoolID(a.Service)]:
		return "the configuration already has a pool with this name"
	case !slices.Contains(serviceProtocols(), a.Protocol):
		return fmt.Sprintf("protocol %s is not one of %s", quoted(a.Protocol), strings.Join(serviceProtocols(), ", "))
	case len(a.Key) > maxKeyText:
		return fmt.Sprintf("its key has more than %d characters", maxKeyText)
	}
	for _, domain := range a.Domains {
		if host, err := route.ParseHost(domain); err != nil || host != domain {
			return fmt.Sprintf("%s is not a valid lower-case domain", quoted(domain))
		}
	}
	// Add would detect an invalid key too, but by then the announcement may have won over agents
	// with a valid key.
	for i := 0; a.Key != "" && i < len(a.Domains); i++ {
		if rule, ok := c.base.rules.Find(a.Domains[i]); ok && len(c.base.takers(rule, a.Protocol)) > 0 {
			_, why := c.base.routesOf(announcements.Application{Name: a.Service, Domains: a.Domains[i : i+1], Protocol: a.Protocol, Key: a.Key})
			return why
		}
	}
	return ""
}

func (c checker) Reach(domain, protocol string) string {
	rule, _ := c.base.rules.Find(domain)
	why := "no listener of the matching rule accepts " + protocol
	for _, name := range c.base.takers(rule, protocol) {
		l := c.base.listeners[name]
		before := append(l.order.Before(l.first, domain), l.order.Before(l.first, "")...)
		if len(before) == 0 {
			return ""
		}
		why = fmt.Sprintf("configured route %s matches its requests first", l.Routes[slices.Min(before)].Name)
	}
	return why
}

func (c checker) Add(app announcements.Application) string {
	cfg := c.base.cfg
	rule, _ := c.base.rules.Find(app.Domains[0])
	pool := cfg.Announced[rule].Pool
	pool.ID = core.PoolID(app.Name)
	pool.Announced = true
	if app.Protocol == "h2c" {
		if pool.Settings.SendProxy != 0 || pool.Settings.TLS != nil {
			return "h2c cannot be used, because the pool of the matching rule sets tls or send_proxy"
		}
		pool.Settings.Protocol = core.ProtocolH2C
		pool.Health.Protocol = core.ProtocolH2C
	}
	routes, why := c.base.routesOf(app)
	if why != "" {
		return why
	}
	if len(cfg.Pools)+len(c.pools) >= maxPools || len(cfg.Routes)+len(c.routes)+len(routes) > maxRoutes {
		return fmt.Sprintf("a balancer supports at most %d pools and %d routes", maxPools, maxRoutes)
	}
	if cfg.Announced[rule].KeyDecides {
		implyForService(&pool, &cfg.Announced[rule], routes)
	}
	pool.ServedBy = c.base.programOf(routes)
	want := map[string][]string{}
	for i := range routes {
		routes[i].Learns = learnedKeys(&pool, routes[i].Keys)
		// All routes of the application have the same key, so they need the same header fields.
		for _, name := range routes[i].listeners {
			var err error
			_, want[name], err = route.Bind(&routes[i].Route, slices.Clip(c.want[name]))
			if err != nil {
				return err.Error()
			}
		}
	}
	maps.Copy(c.want, want)
	c.pools = append(c.pools, announcedPool{pool, rule, routes[0].KeepsConnections})
	c.routes = append(c.routes, routes...)
	return ""
}

// programOf returns the program that serves routes, or "" if Roost serves any of them.
func (b *Base) programOf(routes []announcedRoute) (program string) {
	for i := range routes {
		for _, name := range routes[i].listeners {
			if program = b.listeners[name].ServedBy; program == "" {
				return ""
			}
		}
	}
	return program
}

// takers returns the listeners of a rule that can serve a protocol.
func (b *Base) takers(rule int, protocol string) []string {
	return slices.DeleteFunc(slices.Clone(b.cfg.Announced[rule].Listeners), func(name string) bool {
		return (b.listeners[name].Settings.Protocol == core.ServesTCP) != (protocol == "tcp")
	})
}

// routesOf returns an application's routes: one for each set of domains that have the same rule and
// are equally specific.
func (b *Base) routesOf(app announcements.Application) (routes []announcedRoute, why string) {
	type kind struct{ rule, rank int }
	var kinds []kind
	domains := map[kind][]string{}
	for _, domain := range app.Domains {
		k := kind{rank: math.MaxInt}
		k.rule, _ = b.rules.Find(domain)
		if domain[0] == '*' {
			k.rank = strings.Count(domain, ".")
		}
		if domains[k] == nil {
			kinds = append(kinds, k)
		}
		domains[k] = append(domains[k], domain)
	}
	for _, k := range kinds {
		listeners := b.takers(k.rule, app.Protocol)
		text := blockNode("match", blockNode("listener", listNode(listeners), "host", listNode(domains[k])), "pool", textNode(string(app.Name)))
		if app.Key != "" {
			text.Content = append(text.Content, textNode("key"), textNode(app.Key))
		}
		var takers []*listenerDraft
		for _, name := range listeners {
			takers = append(takers, &listenerDraft{conf: *b.listeners[name].Listener})
		}
		// This decoder has no access to files or the environment.
		d := &decoder{valuesLeft: maxValues, bytesLeft: maxText}
		r := &routeDraft{at: value{n: text, effective: &yaml.Node{}}}
		r.read(d, r.at)
		d.checkListeners(r, takers)
		if d.found.Failed() {
			errs, _ := d.found.Mistakes()
			return nil, errs[0].Message
		}
		pruneEmpty(r.at.effective)
		r.rt.DefaultKey = app.Key == ""
		r.keepStoredSpelling(&b.cfg.Announced[k.rule].Pool)
		routes = append(routes, announcedRoute{r.rt, listeners, k.rule, k.rank, r.at.effective})
	}
	b.restrict(routes)
	return routes, ""
}

// Config returns the configuration to serve. Its digests and Effective field are those of the base.
func (x *Extended) Config() *core.Config {
	if len(x.pools) == 0 {
		return x.base.cfg
	}
	cfg := *x.base.cfg
	cfg.Pools = slices.Clone(cfg.Pools)
	cfg.Listeners = slices.Clone(cfg.Listeners)
	refs := map[core.PoolID]core.PoolRef{}
	for i := range x.pools {
		refs[x.pools[i].ID] = core.PoolRef(len(cfg.Pools))
		cfg.Pools = append(cfg.Pools, x.pools[i].Pool)
	}
	all := make([]*core.Route, len(x.routes))
	for i := range cfg.Listeners {
		l := &cfg.Listeners[i]
		var routes []*core.Route
		for j := range x.routes {
			if r := &x.routes[j]; slices.Contains(r.listeners, l.Name) {
				var bound *core.Route
				bound, l.FieldNames, _ = route.Bind(&r.Route, slices.Clip(l.FieldNames)) // Add checked that there is room
				bound.Pool = refs[r.PoolID]
				routes = append(routes, bound)
				all[j] = cmp.Or(all[j], bound)
			}
		}
		if len(routes) > 0 {
			l.Routes = slices.Insert(slices.Clone(l.Routes), x.base.listeners[l.Name].first, routes...)
			l.NeedsSNI = l.Settings.Protocol == core.ServesTCP
			l.Settings.Restricted = slices.ContainsFunc(l.Routes, route.Restricts)
			route.MarkPathFields(routes, l.Routes) // the file's own routes are shared, and must not change
			route.Index(l)
		}
	}
	cfg.Routes = slices.Insert(slices.Clone(cfg.Routes), len(cfg.Routes)-len(x.base.fallbacks), all...)
	return &cfg
}

// Effective returns the YAML equivalent of the result of Config. It is slow, so it is computed only
// on request.
func (x *Extended) Effective() []byte {
	var doc yaml.Node
	if len(x.pools) == 0 || yaml.Load(x.base.cfg.Effective, &doc) != nil {
		return x.base.cfg.Effective
	}
	root := doc.Content[0]
	rules := []*yaml.Node{memberNode(root, "announced", yaml.SequenceNode)}
	if rules[0].Kind == yaml.SequenceNode {
		rules = rules[0].Content
	}
	var added []*yaml.Node
	for i := range x.routes {
		r := blockNode("name", textNode(x.routes[i].Name))
		r.Content[1].LineComment = "# announced"
		r.Content = append(r.Content, x.routes[i].text.Content...)
		for pair := range slices.Chunk(rules[x.routes[i].rule].Content, 2) {
			if slices.Contains([]string{"allow", "auth", "rate"}, pair[0].Value) {
				r.Content = append(r.Content, pair...)
			}
		}
		added = append(added, r)
	}
	routes := memberNode(root, "routes", yaml.SequenceNode)
	pools := memberNode(root, "pools", yaml.MappingNode)
	routes.Style = 0
	routes.Content = slices.Insert(routes.Content, len(routes.Content)-len(x.base.fallbacks), added...)
	for i := range x.pools {
		p := &x.pools[i]
		rule := *rules[p.rule] // a copy, because memberNode adds a missing pool
		text := blockNode()
		for _, n := range memberNode(&rule, "pool", yaml.MappingNode).Content {
			text.Content = append(text.Content, new(*n))
		}
		if p.Settings.Protocol == core.ProtocolH2C && p.Settings.TLS == nil {
			*memberNode(text, "protocol", yaml.ScalarNode) = *textNode("h2c")
		}
		p.showKeeps(text)
		memberNode(text, "nodes", yaml.SequenceNode).Style = yaml.FlowStyle
		pools.Content = append(pools.Content, textNode(string(p.ID)), text)
	}
	return yamlText(root)
}
