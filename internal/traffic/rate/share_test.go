package rate

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// cluster simulates three balancers in steps of a millisecond. Their clocks and ticks are offset.
type cluster struct {
	t        *testing.T
	rand     *rand.Rand
	route    *core.Route
	subject  Subject
	members  [3]*member
	now      mono.Time
	inFlight []packet
	sent     int

	loss     float64
	maxDelay int64 // packets overtake each other if this exceeds the interval
	isolated int   // index of a member that is cut off, or -1
}

type member struct {
	*Sharer
	id     core.Incarnation
	offset int64 // of its clock
	passed int
}

type packet struct {
	at   mono.Time
	from core.Incarnation
	to   int
	body []byte
}

func newCluster(t *testing.T, seed uint64, limit core.Rate) *cluster {
	c := &cluster{t: t, rand: rand.New(rand.NewPCG(seed, 3)), route: routeWith(limit), subject: clientAt("192.0.2.1"), maxDelay: int64(20 * milli), isolated: -1}
	for i := range c.members {
		c.restart(i)
	}
	return c
}

func (c *cluster) restart(i int) {
	m := &member{Sharer: NewSharer(enabled(c.rand.Uint64())), offset: int64(mono.Time(time.Duration(c.rand.Int64N(5000)) * milli).Sub(c.now))}
	m.id[0], m.id[1] = byte(i), byte(int64(c.now)/int64(second))
	m.limiter.SetPeers(len(c.members) - 1)
	c.members[i] = m
}

// run offers load times the limit for the duration d. Requests are evenly spaced, and go to a random member in to (by
// default, any member). It returns the admitted rate as a share of the limit, and the number of refused requests.
func (c *cluster) run(d time.Duration, load float64, to ...int) (share float64, refused int) {
	if to == nil {
		to = []int{0, 1, 2}
	}
	limit := &c.route.Rates[0]
	perMilli := float64(limit.Count) / float64(limit.Per.Milliseconds())
	due := 0.0
	passed := 0
	for end := c.now.Add(d); c.now < end; c.now = c.now.Add(milli) {
		for due += load * perMilli; due >= 1; due-- {
			m := c.members[to[c.rand.IntN(len(to))]]
			n := admitted(m.limiter, c.route, c.subject, 1, c.now.Add(time.Duration(m.offset)))
			m.passed = m.passed + n
			passed = passed + n
			refused = refused + 1 - n
		}
		c.exchange()
	}
	return float64(passed) / (perMilli * float64(d.Milliseconds())), refused
}

func (c *cluster) exchange() {
	for i, m := range c.members {
		if (int64(c.now.Add(time.Duration(m.offset))))%interval != 0 || m.Idle() {
			continue
		}
		for _, r := range m.Tick(c.now.Add(time.Duration(m.offset))) {
			c.sent++
			for to := range c.members {
				if to != i && to != c.isolated && i != c.isolated && c.rand.Float64() >= c.loss {
					c.inFlight = append(c.inFlight, packet{c.now.Add(time.Duration(c.rand.Int64N(c.maxDelay))), m.id, to, r.Encode()})
				}
			}
		}
	}
	c.inFlight = slices.DeleteFunc(c.inFlight, func(p packet) bool {
		if p.at > c.now {
			return false
		}
		r, err := Decode(p.body)
		if err != nil {
			c.t.Fatal(err)
		}
		m := c.members[p.to]
		for range 1 + c.rand.IntN(10)/9 { // some packets arrive twice
			m.Receive(p.from, r, c.now.Add(time.Duration(m.offset)))
		}
		return true
	})
}

// eachNetwork runs f for several seeds on a good network and on a bad one.
func eachNetwork(t *testing.T, limit core.Rate, f func(seed uint64, c *cluster)) {
	for seed := range uint64(8) {
		c := newCluster(t, seed, limit)
		if seed%2 == 1 {
			c.loss = 0.2
			c.maxDelay = int64(150 * milli)
		}
		f(seed, c)
	}
}

func TestClientBelowTheLimitIsNeverRefused(t *testing.T) {
	for _, limit := range []core.Rate{perSecond(12), perSecond(1000), perMinute(200), {Count: 100, Per: time.Second, Burst: 20}} {
		for _, to := range [][]int{nil, {0}, {0, 0, 0, 0, 0, 1}} {
			eachNetwork(t, limit, func(seed uint64, c *cluster) {
				if _, refused := c.run(time.Minute, 0.98, to...); refused > 0 {
					t.Errorf("%s, seed %d, members %v: %d requests refused at 98 %% of the limit, want 0", Describe(limit), seed, to, refused)
				}
			})
		}
	}
}

func TestSmallBurstIsNotUsedUpByLateReports(t *testing.T) {
	for seed := range uint64(4) {
		c := newCluster(t, seed, core.Rate{Count: 100, Per: time.Second, Burst: 5})
		if _, refused := c.run(time.Minute, 0.8); refused > 0 {
			t.Errorf("seed %d: %d requests refused at 80 %% of the limit, want 0", seed, refused)
		}
	}
}

func TestOverloadGetsTheLimitOfOneBalancer(t *testing.T) {
	for _, limit := range []core.Rate{perSecond(12), perSecond(100), {Count: 100, Per: time.Second, Burst: 20}} {
		for _, load := range []float64{1.2, 2, 10} {
			lowest := 2.0
			highest := 0.0
			eachNetwork(t, limit, func(seed uint64, c *cluster) {
				share, _ := c.run(time.Minute, load)
				lowest = min(lowest, share)
				highest = max(highest, share)
			})
			t.Logf("%s at %v times the limit: %.1f to %.1f %% passed", Describe(limit), load, 100*lowest, 100*highest)
			if lowest < 0.97 || highest > 1.05 {
				t.Errorf("%s at %v times the limit: %.1f to %.1f %% of the limit passed, want 97 to 105 %%", Describe(limit), load, 100*lowest, 100*highest)
			}
		}
	}
}

func TestSlowLimitsHoldAcrossTheCluster(t *testing.T) {
	for _, limit := range []core.Rate{perMinute(200), perMinute(10)} {
		for _, load := range []float64{1.3, 10} {
			c := newCluster(t, 1, limit)
			c.loss = 0.2
			c.run(5*time.Minute, load) // uses up the burst
			if share, _ := c.run(10*time.Minute, load); share < 0.95 || share > 1.05 {
				t.Errorf("%s at %v times the limit: %.1f %% of the limit passed, want 95 to 105 %%", Describe(limit), load, 100*share)
			}
		}
	}
}

func TestBurstOnOneBalancerEmptiesTheBucketOnOthers(t *testing.T) {
	c := newCluster(t, 1, perMinute(30))
	c.run(10*time.Second, 0)
	a, b := c.members[0], c.members[1]
	admitted(a.limiter, c.route, c.subject, 30, c.now.Add(time.Duration(a.offset)))
	c.run(200*time.Millisecond, 0)
	if n := admitted(b.limiter, c.route, c.subject, 30, c.now.Add(time.Duration(b.offset))); n != 0 {
		t.Errorf("%d requests passed on the second balancer after the first used up the burst, want 0", n)
	}
}

func TestEachSideOfAPartitionEnforcesTheLimitSeparately(t *testing.T) {
	eachNetwork(t, perSecond(100), func(seed uint64, c *cluster) {
		c.run(5*time.Second, 10)
		c.isolated = 2
		c.members[2].passed = 0
		share, _ := c.run(time.Minute, 10)
		if alone := c.members[2].passed; share < 1.95 || share > 2.05 || alone < 5850 || alone > 6150 {
			t.Errorf("seed %d: during the partition %.1f %% of the limit passed, with %d requests on the isolated side; want 195 to 205 %% and 5850 to 6150", seed, 100*share, alone)
		}
		c.isolated = -1
		if share, _ := c.run(20*time.Second, 10); share < 0.95 || share > 1.05 {
			t.Errorf("seed %d: %.1f %% of the limit passed after the partition, want 95 to 105 %%", seed, 100*share)
		}
	})
}

func TestPartitionsAndRestartsRefuseNoRequestBelowTheLimit(t *testing.T) {
	eachNetwork(t, perSecond(100), func(seed uint64, c *cluster) {
		refused := 0
		for _, cut := range []time.Duration{500 * time.Millisecond, 1900 * time.Millisecond, 30 * time.Second} {
			c.isolated = 0
			_, during := c.run(cut, 0.95)
			c.isolated = -1
			_, after := c.run(10*time.Second, 0.95)
			c.restart(1)
			refused += during + after
		}
		if refused > 0 {
			t.Errorf("seed %d: %d requests refused at 95 %% of the limit, want 0", seed, refused)
		}
	})
}

func TestRestartedPeerIsCountedAgain(t *testing.T) {
	eachNetwork(t, perSecond(100), func(seed uint64, c *cluster) {
		c.run(10*time.Second, 10)
		c.restart(1)
		if share, _ := c.run(time.Minute, 10); share < 0.97 || share > 1.05 {
			t.Errorf("seed %d: %.1f %% of the limit passed after the restart, want 97 to 105 %%", seed, 100*share)
		}
	})
}

func TestOnlyBusyBucketsCauseMessages(t *testing.T) {
	c := newCluster(t, 1, perSecond(100))
	woken := func() bool {
		return slices.ContainsFunc(c.members[:], func(m *member) bool { return len(m.limiter.Busy()) > 0 })
	}
	if c.run(time.Minute, 0.05); c.sent > 0 || woken() {
		t.Errorf("a quiet client caused %d reports and wake-up = %t, want 0 and false", c.sent, woken())
	}
	if c.run(time.Second, 2); c.sent == 0 || !woken() {
		t.Errorf("a busy client caused %d reports and wake-up = %t, want some and true", c.sent, woken())
	}
	c.run(time.Second, 0)
	c.sent = 0
	c.run(5*time.Second, 0)
	for i, m := range c.members {
		if c.sent > 0 || !m.Idle() || len(m.byID) > 0 || m.reported != 0 {
			t.Errorf("member %d after the traffic ended: Idle() = %t, %d buckets tracked, %d reported, %d reports in the cluster; want true, 0, 0, 0", i, m.Idle(), len(m.byID), m.reported, c.sent)
		}
	}
}
