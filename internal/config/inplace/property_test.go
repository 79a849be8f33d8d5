package inplace_test

// This file cuts changed files at every byte, and asks package route who reaches which page.

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"roost/internal/config/inplace"
	"roost/internal/core"
	"roost/internal/testkit/seedtest"
	"roost/internal/traffic/route"
)

// block is a setting in block style: its first line, and the settings or items below it.
type block struct {
	line  string
	below []block
}

func setting(line string, below ...block) block { return block{line, below} }

func list(name string, items ...string) block {
	b := setting(name + ":")
	for _, item := range items {
		b.below = append(b.below, setting("- "+item))
	}
	return b
}

func (b block) write(text *strings.Builder, indent string) {
	text.WriteString(indent + b.line + "\n")
	for _, child := range b.below {
		child.write(text, indent+" ")
	}
}

type generator struct{ *rand.Rand }

func (g generator) oneOf(choices ...string) string { return choices[g.IntN(len(choices))] }

func (g generator) shuffled(blocks ...block) []block {
	g.Shuffle(len(blocks), func(i, j int) { blocks[i], blocks[j] = blocks[j], blocks[i] })
	return blocks
}

func (g generator) route(isLast bool, listeners []string) block {
	var match []block
	if !isLast || g.IntN(3) == 0 {
		hosts := list("host", []string{"a.test", "b.test", "c.test"}[g.IntN(2):][:1+g.IntN(2)]...)
		paths := list("path", g.oneOf("/a/*", "/a/b", "/A", "/b"), g.oneOf("/c", "/c/d/*", "/d"))
		match = append(match, []block{hosts, paths}[g.IntN(2)])
	}
	if len(listeners) > 1 && g.IntN(3) == 0 {
		match = append(match, setting("listener: "+g.oneOf(listeners...)))
	}
	settings := []block{setting("pool: " + g.oneOf("p", "p", "q"))}
	switch g.IntN(7) {
	case 0, 1:
		settings = append(settings, list("allow", "10.0.0.0/8", "192.168.0.0/16"))
	case 2:
		settings = append(settings, setting("auth:", setting("users: users")))
	case 3:
		settings = []block{setting("respond: " + g.oneOf("403", "404"))}
	}
	if match != nil {
		settings = append(settings, setting("match:", g.shuffled(match...)...))
	}
	return setting("-", g.shuffled(settings...)...)
}

func (g generator) listener(name, port string) block {
	settings := []block{setting("address: :" + port)}
	if name == "s" {
		tls := []block{list("certificates", "{cert: cert, key: cert}")}
		if g.IntN(3) > 0 {
			tls = append(tls, setting("client_auth: required"), setting("client_ca: ca"))
		}
		settings = append(settings, setting("tls:", g.shuffled(tls...)...))
	}
	return setting(name+":", g.shuffled(settings...)...)
}

// files returns a file, and a version with more nodes, routes or comments.
func (g generator) files() (was, now string) {
	names := [][]string{{"web"}, {"web"}, {"s"}, {"web", "s"}}[g.IntN(4)]
	listeners := setting("listeners:")
	for i, name := range names {
		listeners.below = append(listeners.below, g.listener(name, fmt.Sprint(81+i)))
	}
	g.shuffled(listeners.below...)
	routes := setting("routes:")
	for i := g.IntN(3); i >= 0; i-- {
		routes.below = append(routes.below, g.route(i == 0, names))
	}
	nodes := []string{"n:80"}
	order := g.Perm(3)
	text := func(comments int) string {
		var b strings.Builder
		b.WriteString(strings.Repeat("#\n", comments))
		pools := setting("pools:", setting("p:", list("nodes", nodes...)))
		if slices.ContainsFunc(routes.below, func(r block) bool {
			return slices.ContainsFunc(r.below, func(s block) bool { return s.line == "pool: q" })
		}) {
			pools.below = append(pools.below, setting("q:", list("nodes", "m:80")))
		}
		for _, i := range order {
			[]block{listeners, routes, pools}[i].write(&b, "")
		}
		return b.String()
	}
	was = text(0)
	nodes = append(nodes, []string{"o:80", "r:80"}[:g.IntN(3)]...)
	for range g.IntN(3) {
		routes.below = slices.Insert(routes.below, g.IntN(len(routes.below)+1), g.route(false, names))
	}
	if g.IntN(4) == 0 {
		order = g.Perm(3)
	}
	return was, text(g.IntN(6))
}

// visit is a request of a stranger, who has no certificate and no password.
type visit struct {
	host, path string
	withTLS    bool
}

// page is what a visit gets from a pool.
type page struct {
	visit
	pool core.PoolID
}

// outcomes returns the visits that reach nodes on some listener, with their pages, and the pages that some listener withholds.
func outcomes(cfg *core.Config) (reached map[visit][]page, withheld map[page]bool) {
	reached = map[visit][]page{}
	withheld = map[page]bool{}
	for i := range cfg.Listeners {
		l := &cfg.Listeners[i]
		lv := &core.ListenerView{Routes: l.Routes, Settings: l.Settings, ByHost: l.ByHost, ByPath: l.ByPath, ByValue: l.ByValue}
		for _, host := range []string{"a.test", "b.test", "c.test", "d.test"} {
			for _, path := range []string{"/", "/a", "/A", "/a/b", "/a/b/c", "/a%2Fb", "/b", "/b/x", "/c", "/c.json", "/c/d/e", "/d", "/x/../d"} {
				r := &core.Request{Method: "GET", Host: host, Target: path, Client: netip.MustParseAddr("192.0.2.7")}
				rt := route.Match(lv, r)
				if rt == nil {
					continue
				}
				needsCertificate := l.TLS != nil && l.TLS.ClientAuth == core.ClientAuthRequired
				isRefused := route.Refuses(rt, r) || rt.Auth != nil || (r.Covered && len(route.AppendCovering(nil, lv, r, false, nil)) > 0)
				for _, v := range []visit{{host, path, false}, {host, path, true}} {
					switch {
					case isRefused:
						for _, other := range l.Routes {
							withheld[page{v, other.PoolID}] = true
						}
					case needsCertificate || (l.TLS != nil && !v.withTLS):
						withheld[page{v, rt.PoolID}] = true
					default:
						reached[v] = append(reached[v], page{v, rt.PoolID})
					}
				}
			}
		}
	}
	return reached, withheld
}

func TestNoPartOfAChangedFileLetsAStrangerIn(t *testing.T) {
	g := generator{seedtest.Rand(t)}
	f := newFolder(t)
	const files = 12 // each is parsed once for each of its bytes; "make properties" tries others
	var loaded, applied, opening int
	for done := 0; done < files; {
		wasText, nowText := g.files()
		was, _ := f.parse(wasText)
		if whole, _ := f.parse(nowText); was == nil || whole == nil {
			continue
		}
		done++
		reachedBefore, withheld := outcomes(was)
		for end := range len(nowText) + 1 {
			now, _ := f.parse(nowText[:end])
			if now == nil {
				continue
			}
			loaded++
			var opened []visit
			reached, _ := outcomes(now)
			for v, pages := range reached {
				if reachedBefore[v] == nil && slices.ContainsFunc(pages, func(p page) bool { return withheld[p] }) {
					opened = append(opened, v)
				}
			}
			verdict := inplace.Judge(was, now, []byte(wasText), []byte(nowText[:end]))
			if verdict == (inplace.Verdict{}) {
				applied++
			}
			if opened == nil {
				continue
			}
			opening++
			if verdict.Lifts == "" { // a guess from the text must not be needed
				t.Fatalf("in use:\n%s\nnew:\n%s\nJudge = %+v, want a lifted restriction, because a stranger now passes with %+v", wasText, nowText[:end], verdict, opened[0])
			}
		}
	}
	t.Logf("%d parts of %d files load; %d let a stranger in, and %d apply", loaded, files, opening, applied)
	if opening == 0 || applied == 0 {
		t.Error("no part lifts a restriction, or none applies; want both for useful coverage")
	}
}
