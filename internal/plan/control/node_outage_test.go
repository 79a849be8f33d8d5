package control

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

// behavior describes how a node responds to its checks and to its clients.
type behavior struct {
	check    core.ProbeResult
	responds bool        // it gets requests, and responds to them
	result   core.Result // of those requests
}

var (
	servesRequests = behavior{check: checkPasses, responds: true, result: core.Succeeded}
	getsNoRequests = behavior{check: checkPasses}
)

// playOutage lets the nodes behave as in a row, and then recover one after the other, with node a last. It
// reports whether any snapshot let another node take the keys of a, and whether its connections were closed.
func playOutage(s *stage, row outageRow) (moved, closed bool) {
	nodes := map[rune]behavior{'a': servesRequests, 'b': servesRequests, 'c': servesRequests}
	play := func(d time.Duration) {
		for range d / time.Second {
			for _, id := range "abc" {
				s.deliverCheck(core.NodeID(id), nodes[id].check)
			}
			for tick := range int(time.Second / tickEvery) {
				// Each node responds in a tick of its own.
				if id := 'a' + rune(tick); nodes[id].responds {
					s.respond(string(id), nodes[id].result)
				} else {
					s.run(tickEvery)
				}
				a, b := s.node("a"), s.node("b")
				if s.pool().HasOwners() {
					moved = moved || (!a.MayOwn && b.MayOwn)
				} else {
					moved = moved || !a.KeepsSessions
				}
				closed = closed || a.Live.IsLost()
			}
		}
	}
	play(time.Second)
	nodes = map[rune]behavior{'a': row.node, 'b': row.others, 'c': row.others}
	play(row.lasts)
	if row.allFail {
		for _, id := range "bc" {
			nodes[id] = servesRequests
			play(4 * time.Second)
		}
	}
	nodes['a'] = servesRequests
	play(5 * time.Second)
	return moved, closed
}

func withDefaultTimes(p *core.Pool) {
	p.Health.Timeout = time.Second
	p.Health.Fall = 3
	p.Health.Rise = 2
	p.Settings.Moves.Grace = 30 * time.Second
}

func withDefaultEjection(p *core.Pool) {
	p.Health.Burst = 5
	p.Health.Eject = 10 * time.Second
}

// outageRow is a row of a table in docs/reference/failures.md.
type outageRow struct {
	text         string
	node, others behavior
	allFail      bool
	lasts        time.Duration
	results      []string
}

// outageRows returns the rows of the table that has this many results for each fault.
func outageRows(t *testing.T, results, least int) (rows []outageRow) {
	page, err := os.ReadFile("../../../docs/reference/failures.md")
	if err != nil {
		t.Fatal(err)
	}
	faults := map[string]behavior{
		"refuses connections":               {check: core.ProbeResult{MachineAnswered: true, NotListening: true, Reason: "refused"}},
		"is silent":                         {check: checkTimesOut},
		"hangs":                             {check: core.ProbeResult{Connected: true, Reason: "timeout"}},
		"fails only its check":              {check: checkGets404, responds: true, result: core.Succeeded},
		"fails its check and every request": {check: checkGets404, responds: true, result: core.Failed},
		"passes its check but fails every request": {check: checkPasses, responds: true, result: core.Failed},
	}
	pattern := `(?m)^\| ([a-z ]+) \| ([a-z ]+) \| (\d+) s \|` + strings.Repeat(` (stay|move|close|time out) \|`, results) + "$"
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(page), -1) {
		lasts, err := time.ParseDuration(match[3] + "s")
		fault, isFault := faults[match[1]]
		others, areOthers := map[string]behavior{"work": servesRequests, "get no requests": getsNoRequests, "do the same": fault}[match[2]]
		if err != nil || !isFault || !areOthers {
			t.Fatalf("cannot play the row %s", match[0])
		}
		rows = append(rows, outageRow{text: match[0], node: fault, others: others, allFail: match[2] == "do the same", lasts: lasts, results: match[4:]})
	}
	if len(rows) < least {
		t.Fatalf("the table has %d rows, want at least %d", len(rows), least)
	}
	return rows
}

func TestFailingNodeKeepsTheSessionsThatTheGuidePromises(t *testing.T) {
	for _, row := range outageRows(t, 2, 16) {
		s := standalone(t, cacheConfig("abc", withSessions, withDefaultTimes, withDefaultEjection))
		moved, closed := playOutage(s, row)
		s.want(row.text+": sessions moved", moved, row.results[0] == "move")
		s.want(row.text+": connections closed", closed, row.results[1] == "close")
	}
}

func TestFailingNodeKeepsTheRoomsThatTheGuidePromises(t *testing.T) {
	for _, row := range outageRows(t, 3, 15) {
		for column, kind := range []string{"plain requests", "connections that have ended", "open connections"} {
			s := standalone(t, roomsConfig("abc", withGrace, withDefaultTimes, withDefaultEjection))
			if kind != "plain requests" {
				s.openRooms()
			}
			if kind == "open connections" {
				s.node("a").Live.Conns.Store(1)
			}
			moved, _ := playOutage(s, row)
			if want := row.results[column] == "move"; moved != want {
				t.Errorf("%s: rooms with %s have moved: %v, want %v", row.text, kind, moved, want)
			}
		}
	}
}

func TestOwnerThatIsDownLosesItsRoomsToOneThatOnlyFailsItsCheck(t *testing.T) {
	for _, tt := range []struct {
		a, b core.ProbeResult
		dead string
	}{
		{checkIsRefused, checkGets404, "[a]"},
		{checkTimesOut, checkGets404, "[a]"},
		{checkGets404, checkGets404, "[]"},   // the check may be wrong
		{checkTimesOut, checkTimesOut, "[]"}, // the network may pass only established connections
	} {
		s := standalone(t, roomsConfig("ab", withGrace, withDefaultTimes))
		s.openRooms()
		b := s.node("b").Live
		b.Conns.Store(100)
		for range 60 {
			s.deliverCheck("a", tt.a)
			s.deliverCheck("b", tt.b)
			s.run(tickEvery)
			b.LastData.Store(s.now)
			s.run(time.Second - tickEvery)
		}
		s.want("dead after a: "+tt.a.Reason+", b: "+tt.b.Reason, s.dead(), tt.dead)
	}
}

func TestFallbackTakesOverFromOwnersThatAreAllSilent(t *testing.T) {
	for fallback, closes := range map[core.PoolID]bool{"spare": true, "": false} {
		s := standalone(t, roomsConfig("ab", withGrace, func(p *core.Pool) { p.Settings.Fallback = fallback }))
		s.openRooms()
		s.silence("ab", testGrace-time.Second)
		s.want("dead within the grace", s.dead(), "[]")
		s.silence("ab", testGrace)
		s.want("dead after the grace", s.dead(), "[a b]")
		s.want("connections are closed", s.node("a").Live.IsLost(), closes)
		s.silence("a", testGrace-time.Second)
		s.want("dead after the first has returned", s.dead(), "[]")
		s.silence("a", 5*time.Second)
		s.want("dead after a second grace", s.dead(), "[a]")
	}
}

func TestRoomsThatUsedTheFallbackGetNoSecondGrace(t *testing.T) {
	for fallback, dead := range map[core.PoolID]string{"spare": "[a]", "": "[]"} {
		s := standalone(t, roomsConfig("ab", func(p *core.Pool) {
			withGrace(p)
			p.Settings.Moves.Grace = time.Minute
			p.Settings.Fallback = fallback
		}))
		s.openRooms()
		s.silence("ab", 2*time.Minute)
		s.silence("a", 15*time.Second)
		s.want("dead soon after the first has returned", s.dead(), dead)
	}
}

func TestNodeThatStaysSilentAfterACommonOutageLosesItsSessions(t *testing.T) {
	s := standalone(t, cacheConfig("ab", withSessions, withDefaultTimes))
	s.silence("ab", time.Minute)
	s.silence("a", 15*time.Second)
	s.want("KeepsSessions", s.node("a").KeepsSessions, false)
}

func TestRequestsAloneShowThatAnUncheckedNodeIsSilent(t *testing.T) {
	for silent, keeps := range map[string]bool{"a": false, "ab": true} {
		s := standalone(t, cacheConfig("ab", withSessions, withoutChecks))
		for second := range 60 {
			for _, id := range silent {
				s.node(core.NodeID(id)).Live.ConnectFail.Add(1)
				s.node(core.NodeID(id)).Live.Requests.Add(1)
			}
			s.run(time.Second)
			if second < 3 || keeps {
				s.want("KeepsSessions while the network may be at fault", s.node("a").KeepsSessions, true)
			} else if second == 6 {
				s.want("KeepsSessions of the only silent node", s.node("a").KeepsSessions, false)
			}
		}
	}
}

func TestRestartsOfTheOtherNodeOnlyPauseTheGrace(t *testing.T) {
	s := standalone(t, cacheConfig("ab", withSessions))
	play := func(seconds int, other core.ProbeResult) {
		for range seconds {
			s.deliverCheck("a", checkGets404)
			s.deliverCheck("b", other)
			s.run(time.Second)
		}
	}
	play(10, checkPasses)
	play(60, checkIsRefused)
	play(15, checkPasses)
	s.want("KeepsSessions after 25 s beside a working node", s.node("a").KeepsSessions, true)
	play(10, checkPasses)
	s.want("KeepsSessions after 35 s beside a working node", s.node("a").KeepsSessions, false)
}

func TestClientsThatLeaveItsStreamsDoNotKeepSessionsOnASilentNode(t *testing.T) {
	s := standalone(t, cacheConfig("ab", withSessions, withDefaultTimes))
	for second := range 10 {
		s.node("a").Live.Aborted.Add(1)
		s.node("a").Live.Requests.Add(1)
		s.run(tickEvery)
		s.silence("a", time.Second)
		if second >= 5 {
			s.want("KeepsSessions", s.node("a").KeepsSessions, false)
		}
	}
}

func TestSessionsLeaveASilentNodeForOneThatOnlyFailsItsCheck(t *testing.T) {
	for result, keeps := range map[core.Result]bool{core.Succeeded: false, core.Failed: true} {
		s := standalone(t, cacheConfig("ab", withSessions, withDefaultTimes))
		play := func(seconds int, ofA core.ProbeResult) {
			for range seconds {
				s.deliverCheck("a", ofA)
				s.deliverCheck("b", checkGets404)
				s.respond("b", result)
				s.run(time.Second)
			}
		}
		play(60, checkGets404)
		play(3, checkTimesOut)
		s.want("KeepsSessions after a short silence", s.node("a").KeepsSessions, true)
		play(3, checkTimesOut)
		s.want("KeepsSessions after a longer silence", s.node("a").KeepsSessions, keeps)
	}
}

func TestOnlyChecksThatDecideASilenceAreAwaited(t *testing.T) {
	s := standalone(t, cacheConfig("ab", withSessions, withDefaultTimes))
	s.deliverCheck("a", core.ProbeResult{Connected: true, Reason: "timeout"})
	s.want("awaited checks after a slow response", fmt.Sprint(s.awaited), "[]")
	s.deliverCheck("a", checkTimesOut)
	s.want("awaited checks after silence", fmt.Sprint(s.awaited), "[a b]")
}

func TestStateLeavesADeadMachineForANodeThatIsTooSlowForItsChecks(t *testing.T) {
	tooSlow := core.ProbeResult{Connected: true, Reason: "timeout"}
	play := func(s *stage, seconds int) {
		for range seconds {
			s.deliverCheck("a", checkTimesOut)
			s.deliverCheck("b", tooSlow)
			s.node("b").Live.NoteData(s.now)
			s.run(time.Second)
		}
	}
	s := standalone(t, cacheConfig("ab", withSessions, withDefaultTimes))
	play(s, 7)
	s.want("a keeps its sessions", s.node("a").KeepsSessions, false)
	s.want("a stays down", s.node("a").StaysDown, true)
	play(s, 60)
	s.want("b keeps its sessions", s.node("b").KeepsSessions, true)

	s = standalone(t, roomsConfig("ab", withGrace, withDefaultTimes))
	s.openRooms()
	s.node("b").Live.Conns.Add(1)
	play(s, 60)
	s.want("a has lost its rooms, and does not stand in", s.node("a").StaysDown, true)
	s.want("the same for b", s.node("b").StaysDown, false)
}

func TestStateDoesNotMoveToANodeThatServesNobody(t *testing.T) {
	hangs := core.ProbeResult{Connected: true, Reason: "timeout"}
	fails := core.ProbeResult{Connected: true, MachineAnswered: true, Reason: "status 503"}
	play := func(s *stage, a, b core.ProbeResult) {
		for range 60 {
			s.deliverCheck("a", a)
			s.deliverCheck("b", b)
			s.run(time.Second)
		}
	}
	s := standalone(t, cacheConfig("ab", withSessions, withDefaultTimes))
	s.node("b").Live.InFlight.Add(1)
	play(s, checkTimesOut, hangs)
	s.want("a silent node keeps its sessions beside a hung one", s.node("a").KeepsSessions, true)
	s.node("b").Live.InFlight.Add(-1)
	play(s, checkTimesOut, hangs)
	s.want("it keeps them beside one that has no requests", s.node("a").KeepsSessions, false)

	for name, checks := range map[string][2]core.ProbeResult{
		"silent beside hung":    {checkTimesOut, hangs},
		"silent beside failing": {checkTimesOut, fails},
		"hung beside failing":   {hangs, fails},
	} {
		s, owners := onPods(t, withGrace, withDefaultTimes)
		s.do(pods("ab", "", ""))
		s.run(time.Minute) // c leaves
		began := owners()
		play(s, checks[0], checks[1])
		play(s, core.ProbeResult{OK: true}, core.ProbeResult{OK: true})
		s.want(name+": owners of the rooms", owners(), began)
	}
}

func TestSessionsLeaveAFlappingNodeButNotAFlappingNetwork(t *testing.T) {
	for flapping, leave := range map[string]bool{"a": true, "ab": false} {
		s := standalone(t, cacheConfig("ab", withSessions, withDefaultTimes))
		flap := func(rounds int) (left bool) {
			for range rounds {
				s.silence(flapping, 3*time.Second)
				left = left || !s.node("a").KeepsSessions
				s.silence("", time.Second)
			}
			return left
		}
		s.want(flapping+": sessions leave within their grace", flap(7), false)
		s.want(flapping+": sessions leave later", flap(7), leave)
		s.silence("", 20*time.Second)
		s.want(flapping+": sessions leave in a silence after the recovery", flap(2), false)
	}
}

func TestSessionsStayIfOneCheckTimesOutAndTheOthersFail(t *testing.T) {
	s := standalone(t, cacheConfig("ab", withSessions, withDefaultTimes))
	for range 60 {
		s.deliverCheck("a", core.ProbeResult{Connected: true, Reason: "timeout"})
		s.deliverCheck("b", checkGets404)
		s.run(time.Second)
	}
	s.want("a keeps its sessions", s.node("a").KeepsSessions, true)
	s.want("a has lost its connections", s.node("a").Live.IsLost(), false)
}
