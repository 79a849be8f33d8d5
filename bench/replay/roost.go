package main

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"roost/internal/cluster/messages"
	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/plan/loads"
	"roost/internal/plan/tables/place"
	"roost/internal/traffic/pick"
)

// roostSettings are the options of the rule "roost".
type roostSettings struct {
	spread   bool
	homes    uint8
	maxNodes uint8   // 0 for no limit
	loss     float64 // share of the load reports and updates of remembered keys that is lost
	late     float64 // delay of load reports in seconds; gossip drops them after one second
	old      int     // number of balancers that do not spread load

	remember    time.Duration
	choicesLate float64 // delay of the messages about remembered keys, in seconds
}

// roostCluster is a cluster of Roost balancers with one table.
type roostCluster struct {
	*player
	settings roostSettings
	hashes   []core.KeyHash // by key
	members  []*member
}

// member is one balancer.
type member struct {
	id       core.Incarnation
	pool     *core.PoolView
	loads    loads.Tracker
	choices  keymemory.Sharer
	fetching map[*member]bool
}

func newRoost(p *player, s roostSettings, seed uint64) (*roostCluster, error) {
	in := place.Input{Pool: "p", Hash: place.HashFor(fmt.Sprint("replay", seed)),
		Policy: core.Policy{Homes: s.homes, WalkFloor: core.DefaultWalkFloor}}
	for i := range p.nodes {
		in.Nodes = append(in.Nodes, core.Node{ID: core.NodeID(fmt.Sprintf("n%04d", i)), Weight: core.WeightOne})
	}
	table, err := place.Build(nil, in)
	if err != nil {
		return nil, fmt.Errorf("build table: %w", err)
	}
	c := &roostCluster{player: p, settings: s}
	for key := range p.keys {
		c.hashes = append(c.hashes, table.Hash.Sum([]byte(strconv.Itoa(key))))
	}
	for i := range p.balancers {
		m := &member{id: core.Incarnation{byte(i)}, fetching: map[*member]bool{}, pool: &core.PoolView{ID: in.Pool, Table: table, Live: &core.PoolLive{}}}
		m.pool.Settings.NoSpread = !s.spread || i < s.old
		m.pool.Settings.MaxNodes = s.maxNodes
		m.pool.Settings.Remember = s.remember
		m.pool.Settings.MaxInFlight = p.hardLimit()
		if s.remember > 0 {
			m.pool.Settings.Keeps = core.KeepsConversations
		}
		m.pool.Settings.QueueLen = maxRequests
		m.pool.Settings.QueueTimeout = 2 * time.Minute
		keymemory.Configure(m.pool.Live, s.remember, p.balancers > 1, 0)
		for _, n := range table.Roster {
			m.pool.Nodes = append(m.pool.Nodes, core.NodeView{ID: n.ID, Live: &core.Live{}})
		}
		c.members = append(c.members, m)
		m.serve(p.serving())
		if p.join > 0 {
			p.events.push(p.join, func() { m.serve(p.nodes) })
		}
		// The balancers started at different times, so their seconds do not coincide.
		p.every(float64(i+1)/float64(p.balancers), loads.TickEvery.Seconds(), func() { c.tick(m) })
	}
	if s.remember > 0 && p.balancers > 1 {
		c.startSharing()
	}
	return c, nil
}

// serve makes the first nodes take requests.
func (m *member) serve(nodes int) {
	for i := range nodes {
		m.pool.Nodes[i].EffectiveWeight = core.WeightOne
	}
	m.pool.Seal()
	views := []core.PoolView{*m.pool}
	m.loads.Follow(views)
	m.choices.Follow(views)
}

func (c *roostCluster) clock() mono.Time { return mono.Time(c.now * 1e9) }

// tick simulates packages control and gossip: it sends a member's load reports to its peers.
func (c *roostCluster) tick(from *member) {
	for _, report := range from.loads.Tick(c.clock(), len(c.members) > 1) {
		received, err := messages.DecodeLoads(messages.EncodeLoads(report))
		if err != nil {
			panic(err)
		}
		for _, to := range c.members {
			if to != from && c.arrives() {
				c.events.push(c.now+c.settings.late, func() { to.loads.Receive(from.id, received, c.clock()) })
			}
		}
	}
}

func (c *roostCluster) arrives() bool {
	return c.settings.loss == 0 || (c.settings.loss < 1 && c.rnd.Float64() >= c.settings.loss)
}

func (c *roostCluster) startSharing() {
	for i, m := range c.members {
		others := slices.Delete(slices.Clone(c.members), i, i+1)
		var ids []core.Incarnation
		for _, o := range others {
			ids = append(ids, o.id)
		}
		m.choices.SetPeers(ids)
		c.every(float64(i+1)/float64(len(c.members)), keymemory.Interval.Seconds(), func() { c.share(m, others) })
	}
}

// share simulates package peers: it delivers a member's messages about remembered keys.
func (c *roostCluster) share(from *member, others []*member) {
	work := from.choices.Tick(c.clock(), true)
	later := func(do func()) { c.events.push(c.now+c.settings.choicesLate, do) }
	for _, to := range others {
		for _, update := range work.Updates {
			if c.arrives() {
				later(func() { to.choices.Receive(from.id, update, c.clock()) })
			}
		}
		if work.Announcement != nil {
			later(func() { to.choices.ReceiveAnnouncement(from.id, work.Announcement) })
		}
		for _, gap := range from.choices.Gaps(c.clock()) {
			if gap.Peer == to.id && !from.fetching[to] {
				f, _ := from.choices.Begin(to.id, gap.Pool, c.clock())
				from.fetching[to] = true
				batch, err := to.choices.Answer(f.Request, c.clock())
				later(func() {
					delete(from.fetching, to)
					from.choices.Fetched(f, batch, err, c.clock())
				})
			}
		}
	}
}

func (c *roostCluster) begin(r *request) int {
	var obstacle core.Obstacle
	key := core.Key{Hash: c.hashes[r.key]}
	if r.turn != nil {
		key.Size = uint32(r.turn.in) * tokenBytes
	}
	if c.settings.remember > 0 {
		r.tried.Kind = core.Generation
	}
	pool := c.members[r.balancer].pool
	r.attempt, obstacle = pick.Begin(pool, &key, &r.tried, c.rnd.Uint64(), c.clock())
	switch obstacle {
	case core.NoObstacle:
		r.ticket.Drop()
		return int(r.attempt.Node)
	case core.PoolFull, core.KeyFailing:
		r.tried.QueuedAt = mono.Time(max(int64(r.at*1e9), 1))
		r.ticket.WaitFor(pool, r.tried.Awaited)
		return mustWait
	}
	panic("a healthy pool refused a request: " + obstacle.String())
}

func (c *roostCluster) respond(r *request) {
	r.responded = true
	pick.HeadArrived(&r.attempt, 200, c.nanosOf(r))
	pick.BodyBegan(&r.attempt)
}

func (c *roostCluster) nanosOf(r *request) int64 { return int64((c.now - r.began) * 1e9) }

func (c *roostCluster) end(r *request) {
	o := core.Outcome{Stage: core.StageDone, Status: 200, Sent: true, Nanos: c.nanosOf(r)}
	if !r.responded {
		c.respond(r)
	}
	pick.Finish(c.members[r.balancer].pool, &r.attempt, &o, core.Replay{}, &r.tried, c.clock())
}

func (c *roostCluster) check() error {
	for i, m := range c.members {
		if n := m.pool.Live.InFlight.Load(); n != 0 {
			return fmt.Errorf("balancer %d counts %d requests in flight at the end", i, n)
		}
		for _, n := range m.pool.Nodes {
			if bytes := n.Live.NewBytes.Load(); bytes != 0 {
				return fmt.Errorf("balancer %d counts %d new bytes for node %s at the end", i, bytes, n.ID)
			}
		}
		for key, hash := range c.hashes {
			if load := m.pool.Live.Keys.Get(keyload.Tag(hash)); load.InFlight != 0 {
				return fmt.Errorf("balancer %d counts %d requests of key %d at the end", i, load.InFlight, key)
			}
		}
	}
	return nil
}
