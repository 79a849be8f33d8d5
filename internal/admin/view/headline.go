package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"roost"
	"roost/internal/admin/api"
	"roost/internal/format/human"
	"roost/internal/traffic/warm"
)

const (
	warnErrorRate    = 0.01 // error rates up to this are not reported in the headline
	severeErrorRate  = 0.5
	goodHitRate      = 0.9
	moveHeadlineTime = time.Minute // how long a move stays in the headline after its cause has ended
)

// headline describes the worst problem, followed by the short form of the next worst. If nothing is
// wrong, it describes key affinity.
func (s *scene) headline(v *api.View, own *roost.PoolStatus) api.Headline {
	nodes := func(state string) api.Headline { return s.nodesIn(v, state) }
	found := []api.Headline{s.outage(v, own), s.failingRequests(v)}
	if found[0].Level == "" {
		found = []api.Headline{nodes(api.StateUnhealthy), found[1], nodes(api.StateDegraded), nodes(api.StateChecking),
			nodes(api.StateDraining), nodes(api.StateDown)}
	}
	found = append(found, otherPools(v, api.LevelError), s.balancerTrouble(), otherPools(v, api.LevelWarn))
	found = slices.DeleteFunc(found, func(h api.Headline) bool { return h.Level == "" })
	if len(found) == 0 {
		return s.healthyHeadline(v)
	}
	slices.SortStableFunc(found, func(a, b api.Headline) int { return cmp.Compare(a.Level, b.Level) }) // "error" sorts before "warn"
	if len(found) > 1 {
		found[0].Text += " " + found[1].Short
	}
	return found[0]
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

func (s *scene) outage(v *api.View, own *roost.PoolStatus) api.Headline {
	switch {
	case own.ID == "" || s.levelOf(own) != api.LevelError:
		return api.Headline{}
	case own.Minority:
		return newHeadline(api.LevelError, "Requests are refused", ": this balancer is cut off from the majority of its cluster")
	case len(v.Nodes) == 0:
		return newHeadline(api.LevelError, fmt.Sprintf("Pool %s has no nodes", v.Pool), "; add one with 'roost nodes add'")
	}
	last := lastChanged(v.Nodes)
	return newHeadline(api.LevelError, "No node is healthy",
		fmt.Sprintf(". The last, %s, %s%s%s", last.ID, wordsOf(last.State).became, s.ago(last.Since), because(last.Reason)))
}

func (s *scene) failingRequests(v *api.View) api.Headline {
	if v.Totals.Errors <= warnErrorRate {
		return api.Headline{}
	}
	level, detail := api.LevelWarn, ""
	if v.Totals.Errors >= severeErrorRate {
		level = api.LevelError
	}
	for i := range v.Nodes {
		if n := &v.Nodes[i]; len(v.Nodes) > 1 && n.State != api.StateUnhealthy && n.Errors*n.Rate > 0.75*v.Totals.Errors*v.Totals.Rate {
			detail = ", most of them at " + string(n.ID)
		}
	}
	if !s.meter.failingSince.IsZero() {
		detail += ", starting" + s.ago(s.meter.failingSince)
	}
	return newHeadline(level, human.PercentFloor(v.Totals.Errors)+" of the requests fail", detail)
}

// stateWords holds the phrases that describe nodes in one state.
type stateWords struct {
	one, several, became string
	moves                warm.Cause
}

func wordsOf(state string) stateWords {
	switch state {
	case api.StateUnhealthy:
		return stateWords{"failed", "failed", "failed", warm.Failed}
	case api.StateDraining:
		return stateWords{"is draining", "are draining", "began draining", warm.Drained}
	case api.StateDown:
		return stateWords{"is down", "are down", "was taken down", warm.Drained}
	case api.StateChecking:
		return stateWords{"is being checked again", "are being checked again", "was put back under health checks", ""}
	}
	return stateWords{"is " + state, "are " + state, "became " + state, ""}
}

// nodesIn returns a headline about the nodes in a state and their keys.
func (s *scene) nodesIn(v *api.View, state string) (h api.Headline) {
	var nodes []api.ViewNode
	for i := range v.Nodes {
		if n := &v.Nodes[i]; n.State == state && (state != api.StateChecking || n.Reason != "") {
			nodes = append(nodes, *n)
		}
	}
	if len(nodes) == 0 {
		return h
	}
	last, words := lastChanged(nodes), wordsOf(state)
	detail := s.ago(last.Since) + because(last.Reason)
	if len(nodes) == 1 {
		h = api.Headline{Level: api.LevelWarn, Text: fmt.Sprintf("%s %s%s.", last.ID, words.became, detail), Short: fmt.Sprintf("%s %s.", last.ID, words.one)}
	} else {
		h = newHeadline(api.LevelWarn, fmt.Sprintf("%s of %s %s", human.Thousands(len(nodes)), human.Count(len(v.Nodes), "node"), words.several),
			fmt.Sprintf(", most recently %s%s", last.ID, detail))
	}
	return followedBy(h, s.keysOf(nodes, words.moves))
}

// keysOf describes where the keys of unavailable nodes went. It returns "" if no key has moved.
func (s *scene) keysOf(nodes []api.ViewNode, cause warm.Cause) string {
	var moves []*warm.Move
	var waiting bool // some keys will move only with their next request
	for _, n := range nodes {
		var moved float64
		for i := range s.report.Moves {
			if m := &s.report.Moves[i]; m.Node == n.ID {
				if m.Cause != cause || m.Last < n.Since.Add(-time.Minute).UnixNano() { // retries move keys before a node is marked unhealthy
					break
				}
				moves, moved = append(moves, m), moved+m.Keys
			}
		}
		waiting = waiting || n.Warm+n.Left > s.roundKeys(moved)
	}
	if len(moves) == 0 {
		return ""
	}
	began := slices.MinFunc(moves, func(a, b *warm.Move) int { return cmp.Compare(a.First, b.First) }).First
	text := s.movedText(moves...)
	for i := range s.report.Moves {
		if m := &s.report.Moves[i]; m.Last >= began && !slices.Contains(moves, m) {
			return text
		}
	}
	switch {
	case s.meter.sampled:
		return text + "; no other keys moved in the sample"
	case waiting:
		return text + " so far; other nodes kept their keys"
	}
	return text + "; all others stayed"
}

func otherPools(v *api.View, level string) api.Headline {
	var ids []roost.PoolID
	for _, p := range v.Pools {
		if p.ID != v.Pool && p.Level == level {
			ids = append(ids, p.ID)
		}
	}
	what := "nodes that are not healthy"
	if level == api.LevelError {
		what = "no healthy node"
	}
	switch len(ids) {
	case 0:
		return api.Headline{}
	case 1:
		return newHeadline(api.LevelWarn, fmt.Sprintf("Pool %s has %s", ids[0], what), "")
	}
	return newHeadline(api.LevelWarn, fmt.Sprintf("Pool %s and %s have %s", ids[0], human.Count(len(ids)-1, "other"), what), "")
}

func (s *scene) balancerTrouble() api.Headline {
	switch reload, differences := &s.status.Reload, s.status.Members.Differences(); {
	case s.status.Draining:
		return newHeadline(api.LevelWarn, "This balancer is shutting down", "")
	case !reload.OK:
		detail := s.ago(reload.At)
		if len(reload.Errors) > 0 {
			detail += because(reload.Errors[0].Message)
		}
		return followedBy(newHeadline(api.LevelWarn, "A reload was refused", detail), "the previous configuration is in use")
	case s.status.Store.Fault != "":
		return newHeadline(api.LevelWarn, "The store cannot accept changes", because(s.status.Store.Fault))
	case len(differences) > 0:
		return newHeadline(api.LevelWarn, "In the cluster, "+differences[0], "")
	}
	return api.Headline{}
}

// healthyHeadline returns the headline for when the nodes and the balancer are healthy.
func (s *scene) healthyHeadline(v *api.View) api.Headline {
	t, nodes := &v.Totals, ". "+healthText(v.Nodes)
	switch {
	case v.Pool == "":
		return newHeadline(api.LevelInfo, "This balancer has no pools", "")
	case len(v.Moves) > 0 && s.now.Sub(v.Moves[0].Time) < moveHeadlineTime && v.Moves[0].Cause != string(warm.Drained):
		m := &s.report.Moves[0]
		return followedBy(newHeadline(api.LevelInfo, causeText(m), s.ago(v.Moves[0].Time)), s.movedText(m))
	case t.CameHome != nil && t.CameHome.Share < goodHitRate:
		why := "their keys have new homes"
		if c := t.CameHome; c.Busy > c.Gone+c.Moved {
			why = "their homes were busy"
		}
		return newHeadline(api.LevelWarn, "Only "+s.about(human.PercentFloor(t.CameHome.Share))+" of the requests came home", "; most others did not because "+why)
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
	case slices.ContainsFunc(nodes, func(n api.ViewNode) bool { return n.State != api.StateHealthy }):
		return "No node has failed"
	case len(nodes) == 1:
		return "The only node is healthy"
	case len(nodes) == 2:
		return "Both nodes are healthy"
	}
	return "All " + human.Count(len(nodes), "node") + " are healthy"
}
