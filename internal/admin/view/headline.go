package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"roost/internal/admin/api"
	"roost/internal/admin/problems"
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/format/human"
	"roost/internal/traffic/observe/hitrate"
)

const (
	goodHitRate      = 0.9
	moveHeadlineTime = time.Minute // how long a move stays in the headline after its cause has ended
)

// headline states the worst problem and its effect on this pool's keys. If there is no problem, it
// describes what the screen shows.
func (s *scene) headline(v *api.View) api.Headline {
	switch {
	case len(v.Problems) > 0:
		return s.problemHeadline(v)
	case s.screen.Overview:
		return s.overviewHeadline(v.Items)
	case v.Service != nil:
		return serviceHeadline(v.Service.ID, v.Service.State)
	}
	for _, state := range []string{api.StateChecking, api.StateDraining, api.StateDrained, api.StateDown, api.StateNotReady} {
		if h := s.nodesIn(v, state); h.Level != "" {
			return h
		}
	}
	if service := findService(s.status.Services, v.ServedBy); service != nil && core.ServiceState(service.State) != core.ServiceRunning {
		return serviceHeadline(service.ID, service.State)
	}
	if v.Tenants != nil {
		return tenantsHeadline(v)
	}
	return s.healthyHeadline(v)
}

func (s *scene) problemHeadline(v *api.View) api.Headline {
	p := &v.Problems[0]
	h := api.Headline{Level: p.Severity, Text: shorten(p.Text), Short: shorten(p.Text)}
	if !s.isOwn(p) || p.Subject.Node == "" {
		return h
	}
	failed := nodesWith(v, api.StateUnhealthy)
	if !slices.ContainsFunc(failed, func(n api.ViewNode) bool { return n.ID == p.Subject.Node }) {
		return h
	}
	h.Short = fmt.Sprintf("%s failed.", p.Subject.Node) // leaves room for the keys
	if len(failed) > 1 {
		h.Short = fmt.Sprintf("%s of %s have failed.", human.Thousands(len(failed)), human.Count(len(v.Nodes), "node"))
		h.Text += " " + h.Short
	}
	if v.Groups != nil {
		return h
	}
	return followedBy(h, s.keysOf(failed, hitrate.Failed))
}

func (s *scene) overviewHeadline(items []api.Item) api.Headline {
	counts := map[string]int{}
	for i := range items {
		counts[items[i].Kind]++
	}
	var parts []string
	for _, kind := range []string{api.KindPool, api.KindService} {
		if counts[kind] > 0 {
			parts = append(parts, human.Count(counts[kind], kind))
		}
	}
	if parts == nil {
		return newHeadline(api.LevelInfo, "No problems", ". This balancer has no pools or services")
	}
	h := newHeadline(api.LevelInfo, "No problems", " in "+strings.Join(parts, " and "))
	h = followedBy(h, problems.HeldNodes(&s.status))
	if n := problems.NotReady(&s.status); n > 0 {
		h = followedBy(h, human.Plural(n, "node is", "nodes are")+" not ready")
	}
	return h
}

func serviceHeadline(id core.ServiceID, state string) api.Headline {
	next := ""
	switch core.ServiceState(state) {
	case core.ServiceStopped:
		next = "; the next connection starts it"
	case core.ServiceFrozen:
		next = "; the next byte wakes it"
	}
	return newHeadline(api.LevelInfo, fmt.Sprintf("Service %s is %s", id, state), next)
}

// newHeadline returns a headline whose short form omits the detail.
func newHeadline(level, what, detail string) api.Headline {
	return api.Headline{Level: level, Text: what + detail + ".", Short: what + "."}
}

func followedBy(h api.Headline, sentence string) api.Headline {
	if sentence != "" {
		sentence = " " + capital(sentence) + "."
	}
	return api.Headline{Level: h.Level, Text: h.Text + sentence, Short: h.Short + sentence}
}

func capital(text string) string { return strings.ToUpper(text[:1]) + text[1:] }

func (s *scene) ago(t time.Time) string {
	if t.Unix() <= 0 {
		return ""
	}
	return " " + human.AgeShort(s.now.Sub(t)) + " ago"
}

func because(reason string) string {
	if reason == "" {
		return ""
	}
	return ": " + shorten(strings.TrimSuffix(reason, "."))
}

func lastChanged(nodes []api.ViewNode) api.ViewNode {
	return slices.MaxFunc(nodes, func(a, b api.ViewNode) int { return a.Since.Compare(b.Since) })
}

// stateWords holds the phrases that describe nodes in one state.
type stateWords struct {
	one, several, became string
	moves                hitrate.Cause
}

func wordsOf(state string) stateWords {
	switch state {
	case api.StateDraining:
		return stateWords{"is draining", "are draining", "began draining", hitrate.Drained}
	case api.StateDrained:
		return stateWords{"is drained", "are drained", "is drained", hitrate.Drained}
	case api.StateDown:
		return stateWords{"is down", "are down", "was taken down", hitrate.Drained}
	case api.StateNotReady:
		return stateWords{"is not ready", "are not ready", "was reported as not ready", ""}
	}
	return stateWords{"is being checked again", "are being checked again", "was put back under health checks", ""}
}

// nodesWith returns the nodes in a state, except those that wait for their first check.
func nodesWith(v *api.View, state string) (nodes []api.ViewNode) {
	for i := range v.Nodes {
		if n := &v.Nodes[i]; n.State == state && (state != api.StateChecking || n.Reason != "") {
			nodes = append(nodes, *n)
		}
	}
	return nodes
}

// nodesIn returns a headline about the nodes in a state that is no problem, and about their keys.
func (s *scene) nodesIn(v *api.View, state string) (h api.Headline) {
	nodes := nodesWith(v, state)
	if len(nodes) == 0 {
		return h
	}
	last := lastChanged(nodes)
	words := wordsOf(state)
	detail := s.ago(last.Since) + because(last.Reason)
	if len(nodes) == 1 {
		h = api.Headline{Level: api.LevelInfo, Text: fmt.Sprintf("%s %s%s.", last.Name(), words.became, detail), Short: fmt.Sprintf("%s %s.", last.Name(), words.one)}
	} else {
		which := ", most recently "
		if last.Since.IsZero() {
			which = ", among them "
		}
		h = newHeadline(api.LevelInfo, fmt.Sprintf("%s of %s %s", human.Thousands(len(nodes)), human.Count(len(v.Nodes), "node"), words.several), which+last.Name()+detail)
	}
	sessions := 0
	for _, n := range nodes {
		sessions += n.Sessions
	}
	switch {
	case sessions > 0:
		return followedBy(h, "the drain waits for "+human.Count(sessions, "session"))
	case len(nodes) == 1 && last.WaitsFor != "":
		h = followedBy(h, "the drain waits for "+last.WaitsFor)
	}
	if v.Groups != nil {
		return h
	}
	return followedBy(h, s.keysOf(nodes, words.moves))
}

// keysOf describes where the keys of unavailable nodes went. It returns "" if no key has moved.
func (s *scene) keysOf(nodes []api.ViewNode, cause hitrate.Cause) string {
	var moves []*hitrate.Move
	var waiting int // keys that will move only with their next request
	for _, n := range nodes {
		var moved float64
		for i := range s.report.Moves {
			if m := &s.report.Moves[i]; m.Node == n.ID {
				if m.Cause != cause || mono.CurrentOffset().UTC(m.Last).Before(n.Since.Add(-time.Minute)) { // retries move keys before a node is marked unhealthy
					break
				}
				moves = append(moves, m)
				moved = moved + m.Keys
			}
		}
		waiting += max(n.Warm+n.Left-s.roundKeys(moved), 0)
	}
	if len(moves) == 0 {
		return ""
	}
	began := slices.MinFunc(moves, func(a, b *hitrate.Move) int { return cmp.Compare(a.First, b.First) }).First
	text := s.movedText(moves...)
	if waiting > 0 && !s.meter.sampled { // the nodes' rows count the waiting keys too
		keys, targets := movedKeys(moves)
		moved := s.roundKeys(keys)
		text = fmt.Sprintf("%s of %s moved to %s so far", human.Thousands(moved), human.Count(moved+waiting, "key"), targetText(targets))
	}
	for i := range s.report.Moves {
		if m := &s.report.Moves[i]; m.Last >= began && !slices.Contains(moves, m) {
			return text
		}
	}
	switch {
	case s.meter.sampled:
		return text + "; no other keys moved in the sample"
	case waiting > 0:
		return text + "; other nodes kept their keys"
	}
	return text + "; all others stayed"
}

// healthyHeadline returns the headline for a pool in which no node is out.
func (s *scene) healthyHeadline(v *api.View) api.Headline {
	t := &v.Totals
	nodes := ". " + healthText(v.Nodes)
	switch {
	case v.Pool == "":
		return newHeadline(api.LevelInfo, "This balancer has no pools", "")
	case v.Groups != nil && v.Groups.Connections > 0:
		return newHeadline(api.LevelInfo, "Every group is on one node", nodes)
	case len(v.Moves) > 0 && s.now.Sub(v.Moves[0].Time) < moveHeadlineTime && v.Moves[0].Cause != string(hitrate.Drained):
		m := &s.report.Moves[0]
		h := newHeadline(api.LevelInfo, s.causeText(m), s.ago(v.Moves[0].Time))
		isBack := func(n api.ViewNode) bool { return n.ID == m.Node && n.State == api.StateHealthy }
		if m.Cause == hitrate.Failed && slices.ContainsFunc(v.Nodes, isBack) {
			h = newHeadline(api.LevelInfo, fmt.Sprintf("%s is healthy again", m.Node), ", after a failure"+s.ago(v.Moves[0].Time))
		}
		return followedBy(h, s.movedText(m))
	case t.CameHome != nil && t.CameHome.Share < goodHitRate:
		why := "their keys have new homes"
		if c := t.CameHome; c.Busy > c.Gone+c.Moved {
			why = "their homes were busy"
		}
		return newHeadline(api.LevelInfo, "Only "+s.about(human.PercentFloor(t.CameHome.Share))+" of the requests came home", "; most others did not because "+why)
	case t.CameHome != nil && t.NewKeys+t.NoKey > 0.5:
		return newHeadline(api.LevelInfo, "Most requests have a new key or none, so they cannot come home", nodes)
	case t.CameHome != nil:
		return followedBy(newHeadline(api.LevelInfo, "Requests reach the nodes where their keys are warm", ""), healthText(v.Nodes))
	case t.Rate == 0 && t.Connections+t.InFlight > 0:
		return newHeadline(api.LevelInfo, human.Count(int(t.Connections+t.InFlight), "connection")+" open, none new in the last ten seconds", nodes)
	case t.Rate == 0 && s.meter.total.requests() == 0:
		return newHeadline(api.LevelInfo, "No requests yet", nodes)
	case t.Rate == 0:
		return newHeadline(api.LevelInfo, "No requests in the last ten seconds", nodes)
	case t.Keys == 0 && (s.meter.recent().served > 0 || t.Connections > 0): // keys are recorded only when their response ends
		return newHeadline(api.LevelInfo, "Requests have no key, so they have no home", "; 'roost explain' shows why"+nodes)
	}
	return newHeadline(api.LevelInfo, "No repeated keys in the last ten seconds, so affinity is not measured", nodes)
}

func healthText(nodes []api.ViewNode) string {
	switch {
	case len(nodes) == 0:
		return "No node is listed"
	case slices.ContainsFunc(nodes, func(n api.ViewNode) bool { return n.State == api.StateUnhealthy }): // with health.must_pass
		return "Only the nodes that pass their check serve"
	case slices.ContainsFunc(nodes, func(n api.ViewNode) bool { return n.State != api.StateHealthy }):
		return "No node has failed"
	case len(nodes) == 1:
		return "The only node is healthy"
	case len(nodes) == 2:
		return "Both nodes are healthy"
	}
	return "All " + human.Count(len(nodes), "node") + " are healthy"
}
