package main

import (
	"fmt"
	"slices"
	"strconv"

	"roost"
	"roost/internal/format/keyload"
	"roost/internal/plan/loads"
	"roost/internal/plan/place"
	"roost/internal/plan/wire"
	"roost/internal/traffic/pick"
)

// roostSettings are the options of the rule "roost".
type roostSettings struct {
	spread bool
	loss   float64 // share of the load reports that is lost
	late   float64 // delay of load reports in seconds; gossip drops them after one second
	old    int     // number of balancers that do not spread load, as in an older release
}

// roostCluster is a cluster of Roost balancers with one table.
type roostCluster struct {
	*player
	settings roostSettings
	hashes   []roost.KeyHash // by key
	members  []*member
}

// member is one balancer.
type member struct {
	id    roost.Incarnation
	pool  *roost.PoolView
	loads loads.Tracker
}

func newRoost(p *player, s roostSettings, seed uint64) (*roostCluster, error) {
	in := place.Input{Pool: "p", Hash: place.HashFor(fmt.Sprint("replay", seed)),
		Policy: roost.Policy{Homes: roost.DefaultHomes, WalkFloor: roost.DefaultWalkFloor}}
	for i := range p.nodes {
		in.Nodes = append(in.Nodes, roost.Node{ID: roost.NodeID(fmt.Sprintf("n%04d", i)), Weight: roost.WeightOne})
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
		m := &member{id: roost.Incarnation{byte(i)}, pool: &roost.PoolView{ID: in.Pool, Table: table, Live: &roost.PoolLive{}}}
		m.pool.Settings.NoSpread = !s.spread || i < s.old
		for _, n := range table.Roster {
			m.pool.Nodes = append(m.pool.Nodes, roost.NodeView{ID: n.ID, Live: &roost.Live{}})
		}
		c.members = append(c.members, m)
		m.publish(p.serving())
		if p.join > 0 {
			p.events.push(p.join, func() { m.publish(p.nodes) })
		}
		// The balancers started at different times, so their seconds do not coincide.
		p.every(float64(i+1)/float64(p.balancers), loads.TickEvery.Seconds(), func() { c.tick(m) })
	}
	return c, nil
}

// publish creates a new view in which the first takers nodes take requests.
func (m *member) publish(takers int) {
	views := []roost.PoolView{*m.pool}
	m.pool = &views[0]
	m.pool.Nodes = slices.Clone(m.pool.Nodes)
	for i := range takers {
		m.pool.Nodes[i].Weight = roost.WeightOne
	}
	m.pool.Takers, m.pool.Weight = takers, uint64(takers)*roost.WeightOne
	m.loads.Follow(views)
}

func (c *roostCluster) clock() int64 { return int64(c.now * 1e9) }

// tick simulates packages control and gossip: it sends a member's load reports to its peers.
func (c *roostCluster) tick(from *member) {
	for _, report := range from.loads.Tick(c.clock(), len(c.members) > 1) {
		received, err := wire.DecodeLoads(wire.EncodeLoads(report))
		if err != nil {
			panic(err)
		}
		for _, to := range c.members {
			if to != from && (c.settings.loss == 0 || c.settings.loss < 1 && c.rnd.Float64() >= c.settings.loss) {
				c.events.push(c.now+c.settings.late, func() { to.loads.Receive(from.id, received, c.clock()) })
			}
		}
	}
}

func (c *roostCluster) begin(r *request) int {
	var refusal roost.Refusal
	r.attempt, refusal = pick.Begin(c.members[r.balancer].pool, &roost.Key{Hash: c.hashes[r.key]}, &roost.Tried{}, c.rnd.Uint64(), c.clock())
	if refusal != roost.NotRefused {
		panic("a pool without hard limits refused a request: " + refusal.String())
	}
	return int(r.attempt.Node)
}

func (c *roostCluster) end(r *request) { pick.Release(&r.attempt) }

func (c *roostCluster) check() error {
	for i, m := range c.members {
		if n := m.pool.Live.InFlight.Load(); n != 0 {
			return fmt.Errorf("balancer %d counts %d requests in flight at the end", i, n)
		}
		for key, hash := range c.hashes {
			if load := keyload.Get(m.pool.Live, hash); load.InFlight != 0 {
				return fmt.Errorf("balancer %d counts %d requests of key %d at the end", i, load.InFlight, key)
			}
		}
	}
	return nil
}
