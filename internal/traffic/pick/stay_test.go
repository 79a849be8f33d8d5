package pick_test

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/pick/sticky"
)

func hashed(p *core.PoolView, k *core.Key) *core.Key {
	k.Hash = p.Table.Hash.Sum(k.Bytes)
	return k
}

func TestSessionStaysWhileItsNodeCanServeIt(t *testing.T) {
	const own = 2
	for _, c := range []struct {
		states []string
		stays  bool
	}{
		{[]string{"up"}, true},
		{[]string{"draining"}, true},
		{[]string{"ejected", "relayed"}, true},
		{[]string{"ejected", "in grace"}, true},
		{[]string{"ejected"}, false},
		{[]string{"dead"}, false},
		{[]string{"in backoff"}, true},
		{[]string{"down"}, false},
		{[]string{"unannounced"}, false},
	} {
		p, _ := sessionPool(t, core.NewKeysAuto, equal(4)...)
		p.Settings.RefuseUnhealthy = true
		cookie := cookieOf(p, own, 1)
		learned := hashed(p, key("learned"))
		pick.Bind(p, learned.Hash, own, now)
		setState(p, own, c.states...)
		for _, k := range []*core.Key{cookie, learned} {
			if got := visit(t, p, k, 0, now); (got == own) != c.stays {
				t.Errorf("node %v, cookie %t: the session went to node %d; want staying on node %d = %t", c.states, k.Cookie, got, own, c.stays)
			}
		}
	}
}

func TestOnlyIdleSessionsLeaveADrainingNode(t *testing.T) {
	const own, later = 2, mono.Time(now + int64(10*time.Minute))
	for _, c := range []struct {
		state         string
		usedAt        mono.Time
		cookie, stays bool
	}{
		{"draining", now, false, false},
		{"draining", now, true, false},
		{"draining", later, false, true},
		{"draining", later, true, true},
		{"up", now, false, true},
		{"up", now, true, true},
	} {
		p, _ := sessionPool(t, core.NewKeysAuto, equal(4)...)
		k := hashed(p, cookieOf(p, own, 1))
		k.Cookie = c.cookie
		pick.Bind(p, k.Hash, own, now)
		pick.KeepInUse(p, k.Hash, p.Nodes[own].Live, c.usedAt)
		pick.KeepInUse(p, k.Hash, p.Nodes[0].Live, later) // a connection from before a move renews nothing
		setState(p, own, c.state)
		sticky.SetAge(k, int64(later))
		a, _ := pick.Begin(p, k, &pick.Request{}, 0, later)
		if (a.Node == own) != c.stays || (c.stays && (a.Why == core.WhyCookie) != c.cookie) {
			t.Errorf("%+v: the session of node %d went to node %d (%v)", c, own, a.Node, a.Why)
		}
	}
}

func TestSessionWaitsForItsFullNode(t *testing.T) {
	p, _ := sessionPool(t, core.NewKeysAuto, equal(4)...)
	p.Settings.MaxInFlight = 1
	load(p, 2, 1)
	waitsFor(t, p, cookieOf(p, 2, 1), &pick.Request{}, 2)
}

func TestSessionKeepsItsNodeWhenAllNodesSeemToHaveFailed(t *testing.T) {
	p, _ := sessionPool(t, core.NewKeysAuto, equal(4)...)
	k := hashed(p, key("learned"))
	o := order(p, k)
	pick.Bind(p, k.Hash, o[2], now)
	kill(p, o...)
	var tried pick.Request
	begin(t, p, k, &tried, o[2], core.WhyLastResort)
	begin(t, p, k, &tried, o[0], core.WhyLastResort)
	p.Settings.RefuseUnhealthy = true
	setState(p, o[2], "in grace")
	refused(t, p, k, &pick.Request{}, core.PoolEmpty)
	p.Settings.RefuseUnhealthy = false
	turn(t, p, k, o[2], core.WhyRemembered)
	setState(p, o[2], "down")
	turn(t, p, k, o[0], core.WhyLastResort)
}

func TestSessionWaitsForNewsOfAnUnknownNodeOrKey(t *testing.T) {
	for _, c := range []struct {
		state         string
		cookie, await bool
		want          core.Obstacle
	}{
		{"no address", true, true, core.NodeUnknown},
		{"no address", false, true, core.NodeUnknown},
		{"no address", true, false, core.NoObstacle},
		{"no address", false, false, core.NoObstacle},
		{"up", true, true, core.NoObstacle},
		{"up", false, true, core.NoObstacle},
	} {
		p, _ := sessionPool(t, core.NewKeysAuto, equal(4)...)
		k := hashed(p, cookieOf(p, 2, 1))
		k.Cookie = c.cookie
		k.AwaitNode = c.await
		k.Recall = true
		if !c.cookie {
			refused(t, p, k, &pick.Request{}, core.KeyUnknown)
			pick.Bind(p, k.Hash, 2, now)
		}
		setState(p, 2, c.state)
		if _, got := pick.Begin(p, k, &pick.Request{}, 0, now); got != c.want {
			t.Errorf("%+v: refusal = %v", c, got)
		}
	}
	larger, _ := sessionPool(t, core.NewKeysAuto, equal(5)...)
	p, _ := sessionPool(t, core.NewKeysAuto, equal(4)...)
	k := cookieOf(larger, 4, 1)
	k.AwaitNode = true
	refused(t, p, k, &pick.Request{}, core.NodeUnknown)
}

func TestSessionIsBoundWhenItsNodeAccepts(t *testing.T) {
	for _, c := range []struct {
		peersNode string // the state of a node that a peer has bound during the attempt
		moves     bool
	}{{"", true}, {"up", false}, {"draining", false}, {"dead", true}} {
		p, m := sessionPool(t, core.NewKeysAuto, equal(4)...)
		k := key("job")
		o := order(p, k)
		var tried pick.Request
		a := begin(t, p, k, &tried, o[0], core.WhyHome)
		if m.Get(k.Hash, now).Found {
			t.Fatal("the session was bound before its node responded")
		}
		if c.peersNode != "" {
			pick.Offer(p, k.Hash, o[1], now)
			setState(p, o[1], c.peersNode)
		}
		pick.Responded(p, &a, &tried, 200, false, now)
		if got := m.Get(k.Hash, now).Node; (got == o[0]) != c.moves {
			t.Errorf("%+v: the session is on node %d after an attempt at node %d", c, got, o[0])
		}
	}
}

func TestConnectionStaysUnderLoadButLeavesADrainingNode(t *testing.T) {
	p := pool(t, shared, equal(4)...)
	k := hashed(p, &core.Key{Bytes: []byte("room"), Stays: true})
	o := order(p, k)
	load(p, o[0], 1000)
	var tried pick.Request
	if a := begin(t, p, k, &tried, o[0], core.WhyHome); !tried.InSession() || a.KeyCounter != nil {
		t.Errorf("InSession = %t, counter %v; want a session that is not spread", tried.InSession(), a.KeyCounter)
	}
	setState(p, o[0], "draining")
	begin(t, p, k, &pick.Request{}, o[1], core.WhyNextHome)
}

func TestNewcomersAdoptSessionsByWeight(t *testing.T) {
	p, _ := sessionPool(t, core.NewKeysAuto, 1, 1, 3, 1)
	p.Nodes[1].Newcomer = true
	p.Nodes[2].Newcomer = true
	setState(p, 0, "down")
	var got [4]int
	for i := range uint64(40) {
		got[visit(t, p, cookieOf(p, 0, i<<32), 0, now)]++
	}
	if want := [4]int{0, 10, 30, 0}; got != want {
		t.Errorf("sessions by node = %v, want %v", got, want)
	}
}

func TestNewcomerAdoptsOnlyConversationsOfNodesThatLeave(t *testing.T) {
	for _, c := range []struct {
		state  string
		load   int64
		adopts bool
	}{{"draining", 1, true}, {"removed", 1, true}, {"ejected", 1, false}, {"draining", 1000, false}} {
		p, k, o := remembering(t)
		turn(t, p, k, o[0], core.WhyLeastBusy)
		newcomer := &p.Nodes[o[3]]
		newcomer.Newcomer = true
		load(p, o[3], c.load)
		setState(p, o[0], c.state)
		if got := visit(t, p, k, 0, now); (got == o[3]) != c.adopts || (newcomer.Live.Adopted.Load() == 1) != c.adopts {
			t.Errorf("%+v: the conversation went to node %d, and newcomer %d has adopted %d", c, got, o[3], newcomer.Live.Adopted.Load())
		}
	}
}

func TestOnlyANewSessionAvoidsANodeInSlowStart(t *testing.T) {
	for _, c := range []struct {
		remembers       bool
		warming, wantAt int // in the key's order
	}{{true, 1, 1}, {true, 3, 0}, {false, 1, 0}} {
		p, _ := sessionPool(t, core.NewKeysAuto, equal(3)...)
		if !c.remembers {
			p.Settings.Remember = 0
		}
		k := key("job")
		o := order(p, k)
		for _, ref := range o[:c.warming] {
			setShare(p, ref, 1)
		}
		load(p, o[0], 1000)
		if got := visit(t, p, k, 0, now); got != o[c.wantAt] {
			t.Errorf("%+v: the session went to node %d, want %d", c, got, o[c.wantAt])
		}
	}
}

func TestLearnedSessionOfALeaverGoesToANewcomer(t *testing.T) {
	p, _ := sessionPool(t, core.NewKeysAuto, equal(4)...)
	k := hashed(p, key("learned"))
	o := order(p, k)
	p.Nodes[o[3]].Newcomer = true
	turn(t, p, k, o[0], core.WhyHome) // an unknown session has no node to inherit from
	pick.Bind(p, k.Hash, o[0], now)
	setState(p, o[0], "down")
	turn(t, p, k, o[3], core.WhyLeastBusy)
}

func TestCookieOfAFailedNodeTakesTheLeastBusyNode(t *testing.T) {
	for idle := core.NodeRef(1); idle < 4; idle++ {
		p, _ := sessionPool(t, core.NewKeysAuto, equal(4)...)
		k := cookieOf(p, 0, 1)
		loadAllBut(p, idle)
		var tried pick.Request
		begin(t, p, k, &tried, 0, core.WhyCookie)
		begin(t, p, k, &tried, idle, core.WhyRetry)
	}
}
