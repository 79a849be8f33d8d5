package control

import (
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

func fromPods(p *core.Pool) { p.Sources = []core.NodeSource{{Scheme: "kubernetes", Name: "app"}} }

// pods returns a listing with a node for each letter. Those that are stopping terminate, and no longer serve.
func pods(ready, notReady, stopping string) Listed {
	l := listingOf("kubernetes:app", ready)
	l.Exact = true
	for _, n := range nodesOf(notReady + stopping) {
		l.Unready = append(l.Unready, core.UnreadyNode{Node: n, Terminating: strings.Contains(stopping, string(n.ID))})
	}
	return Listed{l}
}

// onPods returns a balancer with groups on the pods a, b and c, and a function that returns their owners.
func onPods(t *testing.T, changes ...poolChange) (s *stage, owners func() []core.NodeID) {
	s = standalone(t, roomsConfig("", append(changes, fromPods)...))
	s.do(pods("abc", "", ""))
	s.passChecks()
	keys := sleepers(s.pool())
	return s, func() (ids []core.NodeID) {
		for _, k := range keys {
			ids = append(ids, s.pool().Nodes[s.pool().Table.Owner(s.pool().Liveness, k)].ID)
		}
		return ids
	}
}

func TestRoomsReturnAfterEachPodWasGone(t *testing.T) {
	s, owners := onPods(t, withGrace)
	began := owners()
	for _, ready := range []string{"bc", "abc", "bc", "abc", "ac", "abc", "ab", "abc"} {
		s.do(pods(ready, "", ""))
		s.passChecks()
		s.run(2 * time.Second)
	}
	s.run(10 * time.Second)
	s.want("owners", owners(), began)
}

func TestRoomsDoNotWaitForAPodThatIsNotOffered(t *testing.T) {
	for _, notReady := range []string{"a", ""} {
		s, owners := onPods(t, withGrace)
		s.do(pods("bc", notReady, ""))
		s.want("it has groups", slices.Contains(owners(), "a"), false)
		s.want("checked nodes", len(s.targets), 2)
	}
}
