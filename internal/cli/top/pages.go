package top

import (
	"context"
	"fmt"
	"slices"
	"time"

	"roost/internal/admin/api"
	"roost/internal/admin/client"
	"roost/internal/core"
	"roost/internal/format/human"
)

func fixed(lines ...line) func(*state) []line { return func(*state) []line { return lines } }

func errorPage(title string, err error) *page {
	return &page{title: title, content: fixed(warn.of(err.Error()))}
}

// warningLines renders a warning of the balancer, which may be empty.
func warningLines(text string) []line {
	return when(text != "", []line{withLevel(api.LevelWarn, text)})
}

// explainNode opens the page of a node. In a pool with groups, it returns the call that lists them.
func (s *state) explainNode(id core.NodeID) call {
	p := &page{
		title:   "Node " + string(id),
		content: func(s *state) []line { return s.nodeDetails(id) },
		act:     func(s *state, key rune) call { return s.actOnNode(id, key) },
		hints:   s.nodeHints(),
	}
	s.dialog = p
	if s.view.Groups == nil {
		return nil
	}
	return s.loadGroups(p, id)
}

func (s *state) nodeHints() []line {
	hints := []line{hint("d", "drain"), hint("u", "undrain")}
	if s.hasPins() {
		hints = append(hints, hint("p", "pin"))
	}
	return hints
}

// hasPins reports whether the pool accepts pins by command.
func (s *state) hasPins() bool { return s.view == nil || s.view.Tenants == nil }

func (s *state) keyHints() []line {
	if !s.hasPins() {
		return nil
	}
	return []line{hint("p", "pin"), hint("u", "unpin")}
}

func (s *state) nodeState(n *api.ViewNode) []line {
	return []line{
		join(stateStyle(n.State).of(n.State), plain.of(s.duration(n.Since)+when(n.WaitsFor != "", ", waits for "+n.WaitsFor)+when(n.Reason != "", ": "+n.Reason))),
		plain.of(fmt.Sprintf("%s%s, weight %g%s", n.Address, when(n.Zone != "", ", zone "+n.Zone), n.Weight, when(n.Agent != "", ", announced by "+n.Agent))),
	}
}

func (s *state) nodeDetails(id core.NodeID) []line {
	n := s.findNode(id)
	if n == nil {
		return []line{plain.of("It is no longer in the pool.")}
	}
	lines := s.nodeState(n)
	if s.view.Groups != nil {
		return append(lines, s.nodeGroups(n)...)
	}
	keys := fmt.Sprintf("%s%s; in the last hour %s moved here, %s left", s.about(), human.Count(n.Warm, "warm key"), human.Thousands(n.MovedHere), human.Thousands(n.Left))
	if s.view.Tenants != nil {
		keys = "tenants: " + n.Tenants
	}
	lines = append(lines,
		plain.of(keys),
		plain.of(fmt.Sprintf("%s requests/s, %s in flight%s", human.Rate(n.Rate), human.Thousands(n.InFlight), when(n.Connections > 0, ", "+human.Count(int(n.Connections), "connection")))),
		plain.of(fmt.Sprintf("errors %s, p50 %s, p99 %s", errorShare(n.Errors, n.Rate), latency(n.P50), latency(n.P99))),
	)
	head := []line{nil, dim.of("Busiest keys here")}
	for _, k := range s.view.Keys {
		if len(k.Homes) > 0 && k.Homes[0] == id {
			lines = append(append(lines, head...), join(plain.of(keyRate(k)+"/s").right(10), gap(2), plain.of(short(k.Key))))
			head = nil
		}
	}
	return lines
}

// duration returns " for" and the time that has passed, or "" if since is unknown.
func (s *state) duration(since time.Time) string {
	return when(since.Unix() > 0, " for "+human.Age(s.view.Time.Sub(since)))
}

func (s *state) about() string { return when(s.view.Totals.About, "about ") }

func (s *state) explain(name string) call {
	p := &page{
		title:   "Key " + name,
		content: fixed(dim.of("Looking up the key…")),
		act:     func(s *state, key rune) call { return s.actOnKey(name, key) },
		hints:   s.keyHints(),
	}
	s.dialog = p
	pool := s.view.Pool
	return func(ctx context.Context, c *client.Client) update {
		k, err := c.Where(ctx, pool, name)
		return func(*state) call {
			p.content = func(s *state) []line { return s.keyDetails(k) }
			if err != nil {
				p.content = fixed(warn.of(err.Error()))
			}
			return nil
		}
	}
}

func (s *state) keyDetails(k *api.Key) []line {
	lines := append(warningLines(k.Warning), plain.of(fmt.Sprintf("pool %s%s", k.Pool, when(k.Placed != "", ", placed "+k.Placed))))
	if k.Remembered != nil {
		lines = append(lines, plain.of(k.Remembered.Text))
	}
	for _, busy := range s.view.Keys {
		if busy.Key == k.Key && !busy.Masked {
			lines = append(lines, plain.of(fmt.Sprintf("%s%s requests/s, %s of the nodes' busy time", when(busy.About, "about "), human.Rate(busy.Rate), human.PercentClamped(busy.Busy, 1))))
		}
	}
	if len(k.Homes) == 0 {
		lines = append(lines, bad.of("It has no home: no node takes requests."))
	} else if k.Spread.Homes > 0 {
		lines = append(lines, plain.of("uses "+k.Spread.String()))
	}
	width, _ := s.dialogSize()
	nameWidth := s.nameWidth(width/2 - 5)
	for i, id := range slices.Concat(k.Homes, k.Next) {
		role := "then"
		if i < len(k.Homes) {
			role = "home"
		}
		l := join(dim.of(fmt.Sprintf("%d %s  ", i+1, role)), plain.of(string(id)).name(nameWidth), gap(2))
		if n := s.findNode(id); n != nil {
			l = joinFitting(width, l, stateStyle(n.State).of(n.State).left(9), plain.of("  "+human.Thousands(n.InFlight)+" in flight"))
		}
		lines = append(lines, l)
	}
	return lines
}

// history renders the recent moves and events.
func (s *state) history() (lines []line) {
	width, _ := s.dialogSize()
	nameWidth := s.nameWidth(width / 3)
	for _, m := range s.view.Moves {
		lines = append(lines, join(s.stamp(m.Time), plain.of(m.Text)))
		side := func(word, sign string, st style, nodes []api.MovedKeys) {
			for i, n := range nodes {
				l := join(dim.of(when(i == 0, word)).right(5), gap(2), plain.of(string(n.Node)).name(nameWidth), plain.of(s.keys(n.Keys)).right(9), gap(1))
				lines = append(lines, join(l, st.repeat(sign, cells(n.Keys, m.Keys, width-l.width()))))
			}
		}
		side("from", signLeft, bad, m.From)
		side("to", signMoved, warn, m.To)
		lines = append(lines, nil)
	}
	if lines == nil && s.onPool() {
		lines = []line{plain.of("No key moved in the last hour."), nil}
	} else if lines == nil && len(s.view.Events) == 0 {
		lines = []line{plain.of("No recent events.")}
	}
	for _, e := range s.view.Events {
		lines = append(lines, s.eventLines(e, width)...)
	}
	return lines
}

func (s *state) eventLines(e api.EventLine, width int) []line {
	return hanging(s.stamp(e.Time), withLevel(e.Level, e.Text), width)
}

func (s *state) stamp(t time.Time) line {
	if s.view.Time.Sub(t) >= 24*time.Hour {
		return dim.of(t.In(s.zone).Format("Jan 02 "))
	}
	return dim.of(t.In(s.zone).Format("15:04  "))
}
