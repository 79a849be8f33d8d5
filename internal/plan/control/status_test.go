package control

import (
	"fmt"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

func TestStatusNamesTheLeaderAndHowItIsChosen(t *testing.T) {
	for want, s := range map[string]*stage{
		"alone, self , leader ":     standalone(t, noPools()),
		"gossip, self me, leader p": joined(t, savedBy("p", "me p q"), noPools(), "p, q"),
		"store, self me, leader p":  joined(t, withStore(savedBy("p", "me p q")), noPools(), "p, q"),
		"store, self me, leader ":   joined(t, withStore(savedBy("me", "me p q")), noPools(), "p, q"),
		"store, self me, leader me": leaseHolder(t, cacheConfig("a")),
	} {
		m := s.Status().Members
		s.want("status", fmt.Sprintf("%s, self %s, leader %s", m.Decides, m.Self, m.Leader), want)
		s.want("summary", m.Summary, m.Sentence())
	}
}

func TestStatusShowsTheVersionsOfReachableBalancers(t *testing.T) {
	o := withStore(savedBy("p", "me p q"))
	o.Manifest.Unreachable = memberIDs("q r retired")
	s := joined(t, o, noPools(), "agent silent, p other-edits, p@2 gone, q gone, r other-store")
	epoch := o.Manifest.Epoch.String()
	config := noPools().ClusterDigest.String()
	want := map[core.MemberID][3]string{"me": {epoch, config, "0"}, "p": {epoch, config, "1"}, "r": {epoch, config}}
	s.want("members", s.members(), "[agent me p q r]")
	for _, m := range s.Status().Members.Members {
		s.want("epoch, configuration and edits of "+string(m.ID), [3]string{m.Epoch, m.Config, m.Edits}, want[m.ID])
		s.want("OtherStore of "+string(m.ID), m.OtherStore, m.ID == "r")
	}
}

func TestStatusShowsPortsPhasesAndLiveCounters(t *testing.T) {
	cfg := roomsConfig("a", withPorts("api"), func(p *core.Pool) {
		p.Settings.Keeps = core.KeepsRooms
	})
	cfg.Listeners = []core.Listener{{Name: "web", TLS: &core.TLS{}}}
	s := standalone(t, cfg)
	s.do(Listed{core.Listing{Pool: "fn", Exact: true, Unready: []core.UnreadyNode{{Node: nodesOf("b")[0]}}}})
	s.pool().Live.Retries.Store(3)
	s.pool().Live.Moved.Store(4)
	p := s.poolStatus()
	s.want("TLS", s.Status().Listeners[0].TLS, true)
	s.want("Keeps", p.Keeps, core.KeepsRooms)
	s.want("retries", p.Retries, 3)
	s.want("moved connections", p.Moves.Moved, 4)
	s.want("ports", p.Nodes[0].Ports["api"], "a:81")
	s.want("phase", p.Nodes[0].Phase, "serving")
	s.want("reason of a starting node", p.NotReady[0].Reason, "")
	s.do(Configured{cacheConfig("a")}, Listed{core.Listing{Pool: "fn", Exact: true, Unready: []core.UnreadyNode{{Node: nodesOf("b")[0], Terminating: true}}}})
	s.want("reason of a terminating node", s.poolStatus().NotReady[0].Reason, core.CauseTerminating)
	s.want("moves are shown after they were turned off", s.poolStatus().Moves != nil, false)
	s.want("keys are still recorded for them", s.pool().Live.Used.Load() != nil, false)
}

func TestTimesInTheStatusFollowTheClock(t *testing.T) {
	s := standalone(t, cacheConfig("a"))
	before := s.poolStatus().Nodes[0].Since
	s.offset += mono.Offset(time.Hour)
	s.Tick()
	s.want("Since", s.poolStatus().Nodes[0].Since, before.Add(time.Hour))
}
