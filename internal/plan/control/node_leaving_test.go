package control

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

var checkFindsNoListener = core.ProbeResult{MachineAnswered: true, NotListening: true, Reason: "refused"}

// withPorts gives the nodes a port named api, and routes the given ports.
func withPorts(routed ...string) poolChange {
	return func(p *core.Pool) {
		p.Ports = map[string]uint16{"api": 81}
		p.UsedPorts = []string{"api"}
		p.RoutedPorts = routed
	}
}

func TestStoppingNodeKeepsItsGroupsIfNoOtherCanTakeThem(t *testing.T) {
	for name, loseB := range map[string]func(*stage){
		"drains":     func(s *stage) { s.do(Configured{roomsConfig("aB")}) },
		"is removed": func(s *stage) { s.do(Configured{roomsConfig("a")}) },
		"is full":    func(s *stage) { s.check("b", checkGets404) },
		"has just closed its listener": func(s *stage) {
			s.do(Configured{roomsConfig("ab", func(p *core.Pool) { p.Health.Fall = 2 })})
			s.check("b", checkFindsNoListener)
		},
	} {
		s := standalone(t, roomsConfig("ab"))
		s.node("a").Live.Conns.Store(1)
		loseB(s)
		s.check("aa", checkFindsNoListener)
		s.want("a is dead if b "+name, slices.Contains(s.dead(), "a"), false)
	}
}

func TestNodeCountsAsStoppingOnlyOnEvidenceAboutAllRoutedPorts(t *testing.T) {
	for name, c := range map[string]struct {
		routed        []string
		check         core.ProbeResult
		refusesClient bool
		want          string
	}{
		"the checked port is routed":     {[]string{""}, checkFindsNoListener, false, "[a]"},
		"the check tries both others":    {[]string{"api", "ws"}, checkFindsNoListener, false, "[a]"},
		"the check finds a listener":     {[]string{""}, checkGets404, true, "[]"},
		"only clients try the real port": {[]string{"api"}, checkGets404, true, "[a]"},
	} {
		s := standalone(t, roomsConfig("ab", withPorts(c.routed...)))
		s.node("a").Live.Conns.Store(1)
		s.check("a", c.check)
		if c.refusesClient {
			s.refuseRequest("a")
		}
		s.want(name+": dead", s.dead(), c.want)
		s.check("a", checkPasses)
		s.check("a", checkGets404)
		s.want(name+": dead when it is full after a restart", s.dead(), "[]")
	}
}

func TestChecksTryOtherPortsOnlyForGroupsOnSeveralPorts(t *testing.T) {
	for cfg, want := range map[*core.Config]string{
		roomsConfig("a", withPorts("", "api")): "[a:81]",
		roomsConfig("a", withPorts("api")):     "[]",
		cacheConfig("a", withPorts("", "api")): "[]",
	} {
		s := standalone(t, cfg)
		s.want("OtherAddrs", s.targets[0].OtherAddrs, want)
	}
}

func TestRefusedRequestDoesNotShowThatSeveralUncheckedPortsAreClosed(t *testing.T) {
	s := standalone(t, roomsConfig("ab", withPorts("", "api"), withoutChecks, ejecting))
	live := s.node("a").Live
	live.Conns.Store(1)
	s.openRooms()
	s.refuseRequest("a")
	live.LastData.Store(s.now)
	s.run(5 * time.Second)
	s.want("dead", s.dead(), "[]")
}

func TestTimeoutDoesNotShowThatAClosedListenerHasReopened(t *testing.T) {
	s := standalone(t, roomsConfig("ab", withPorts("api"), withGrace))
	s.node("a").Live.Conns.Store(1)
	s.openRooms()
	s.check("a", checkGets404)
	s.refuseRequest("a")
	s.node("a").Live.ConnectFail.Add(1)
	s.run(testGrace)
	s.want("dead", s.dead(), "[a]")
}
