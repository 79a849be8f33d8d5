package upgrade

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"roost"
)

const (
	// LookEvery is how often either side looks whether it has news for the other.
	LookEvery = 100 * time.Millisecond
	// repeatAfter is how often it says all of it anyway: during an upgrade the process that is replaced may hear, or say, the last word.
	repeatAfter = 10 // rounds
	// greetLimit bounds the wait for what the process that was just replaced has open. It is said before that one lets us begin.
	greetLimit = time.Second
	// lostAfter is how long nothing must have been heard here of a node that the latest process has lost.
	lostAfter = 5 * time.Second
)

// OlderProcesses are those that were replaced, and still have connections: for a day, if they are WebSockets. Operators ask the latest
// process, so each older one tells it what is open there, and goes by what is in force here. The zero value has none.
type OlderProcesses struct {
	start    func(name string, run func(context.Context) error) (stop func())
	parent   *olderProcess // that this one replaced; nil: none, or one without a link
	stopTell func()        // ends tell; nil: it was not started

	mu    sync.Mutex // guards all, and what they said
	all   []*olderProcess
	moved map[roost.PoolID]uint64 // by all of them since this process began
}

type olderProcess struct {
	link  *Link
	open  Open          // as it last said
	spoke chan struct{} // closed when it has, or has ended
	stop  func()        // listening to it

	sent map[roost.PoolID]*sentPool // only tell uses it
}

func (o *OlderProcesses) list() []*olderProcess {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.all)
}

// Links are those to all of them, for a process that replaces this one. open is what they last said, in that order.
func (o *OlderProcesses) Links() (links []*Link, open func() []Open) {
	all := o.list()
	for _, p := range all {
		links = append(links, p.link)
	}
	return links, func() []Open { return o.open(all) }
}

func (o *OlderProcesses) open(all []*olderProcess) []Open {
	o.mu.Lock()
	defer o.mu.Unlock()
	open := make([]Open, len(all))
	for i, p := range all {
		open[i] = p.open
	}
	return open
}

// Meet listens to the process that this one is about to replace, the first of links. Those before it still speak with that one. start
// runs what is needed for that.
func (o *OlderProcesses) Meet(links []*Link, start func(string, func(context.Context) error) (stop func())) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.start, o.moved = start, map[roost.PoolID]uint64{}
	for _, l := range links {
		o.all = append(o.all, &olderProcess{link: l, spoke: make(chan struct{}), stop: func() { l.Close() }, sent: map[roost.PoolID]*sentPool{}})
	}
	if len(o.all) > 0 {
		o.parent = o.all[0]
		o.listen(o.parent)
	}
}

func (o *OlderProcesses) listen(p *olderProcess) {
	p.stop = o.start("older process", func(ctx context.Context) error {
		defer context.AfterFunc(ctx, func() { p.link.Close() })()
		defer p.link.Close()
		o.receive(p)
		return nil
	})
}

// receive takes what a process says until it has ended.
func (o *OlderProcesses) receive(p *olderProcess) {
	spoke := sync.OnceFunc(func() { close(p.spoke) })
	defer spoke()
	for {
		m, err := p.link.Receive()
		o.mu.Lock()
		if err != nil {
			o.all = slices.DeleteFunc(o.all, func(other *olderProcess) bool { return other == p })
			o.mu.Unlock()
			return
		}
		if m.Open != nil {
			o.countMoves(p.open.Pools, m.Open.Pools)
			p.open = *m.Open
		}
		for i, open := range m.Older { // our parent speaks for those before it, which have said nothing to us yet
			if i+1 < len(o.all) {
				o.all[i+1].open = open
			}
		}
		o.mu.Unlock()
		spoke()
	}
}

func (o *OlderProcesses) countMoves(before, now []OpenPool) {
	for _, p := range now {
		if p.Moved == 0 {
			continue
		}
		if i := slices.IndexFunc(before, func(b OpenPool) bool { return b.Pool == p.Pool }); i >= 0 && p.Moved > before[i].Moved {
			o.moved[p.Pool] += p.Moved - before[i].Moved
		}
	}
}

// InForce is where the latest process finds what it tells older ones.
type InForce struct {
	Snapshot *atomic.Pointer[roost.Snapshot]
	Status   func() roost.Status // knows the deadlines of drains
	Tables   Tables
}

// Lead speaks with all of them from now on, and returns when it is known what they have open.
func (o *OlderProcesses) Lead(current InForce) {
	if o.parent == nil {
		return
	}
	limit := time.NewTimer(greetLimit)
	defer limit.Stop()
	select {
	case <-o.parent.spoke:
	case <-limit.C:
	}
	for _, p := range o.list() {
		if p != o.parent {
			o.listen(p)
		}
	}
	o.stopTell = o.start("older processes", func(ctx context.Context) error { o.tell(ctx, current); return nil })
}

// Leave leaves them to the process that has just replaced this one.
func (o *OlderProcesses) Leave() {
	if o.stopTell != nil {
		o.stopTell()
	}
	for _, p := range o.list() {
		p.stop()
	}
}

// tell says what is in force, until ctx ends or there are no older processes any more.
func (o *OlderProcesses) tell(ctx context.Context, current InForce) {
	tick := time.NewTicker(LookEvery)
	defer tick.Stop()
	var rules []Ruling
	for round := 0; ; round++ {
		all := o.list()
		if len(all) == 0 {
			return
		}
		s, open := current.Snapshot.Load(), o.open(all)
		now := Rules(s, current.Status)
		due := round%repeatAfter == 0 || !slices.Equal(now, rules)
		rules = now
		for i, p := range all {
			if news := p.placements(s, &open[i], open, current.Tables, time.Now()); due || len(news) > 0 {
				p.link.Send(Message{Rules: &rules, Placements: news}) // a process that does not read is stopped, or an old version
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// AddCensus adds the long connections of older processes to those of this one.
func (o *OlderProcesses) AddCensus(own []roost.Census) []roost.Census {
	all := slices.Clip(own)
	for _, open := range o.open(o.list()) {
		all = append(all, open.Census...)
	}
	if len(all) == len(own) {
		return own
	}
	return roost.SumCensuses(all)
}

// AddMoves adds the connections that older processes have moved since this one began.
func (o *OlderProcesses) AddMoves(pools []roost.PoolStatus) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range pools {
		if p := &pools[i]; p.Moves != nil {
			moves := *p.Moves
			moves.Moved += o.moved[p.ID]
			p.Moves = &moves
		}
	}
}

// AddNodes adds what older processes have open at nodes. A node that is in no table any more is shown for as long as they have.
func (o *OlderProcesses) AddNodes(pools []roost.PoolStatus) {
	for _, open := range o.open(o.list()) {
		for _, n := range open.Nodes {
			i := slices.IndexFunc(pools, func(p roost.PoolStatus) bool { return p.ID == n.Pool })
			if i < 0 {
				continue
			}
			p := &pools[i]
			j := slices.IndexFunc(p.Nodes, func(s roost.NodeStatus) bool { return s.ID == n.Node })
			if j < 0 {
				j = len(p.Nodes)
				p.Nodes = append(p.Nodes, roost.NodeStatus{ID: n.Node, Address: n.Address, Sources: []string{}, Duty: roost.DutyDown.String(),
					AdminState: roost.DutyDown.String(), Verdict: roost.Unproven.String(), Health: roost.Unproven.Health(),
					Reason: "removed, with requests or connections still there"})
			}
			p.InFlight += n.InFlight
			p.Nodes[j].InFlight += n.InFlight
			p.Nodes[j].Connections += n.Connections
		}
	}
}

// AddListeners adds the clients of older processes. A listener that is gone is shown for as long as it has some.
func (o *OlderProcesses) AddListeners(ls []roost.ListenerStatus) []roost.ListenerStatus {
	for _, open := range o.open(o.list()) {
		for _, l := range open.Listeners {
			i := slices.IndexFunc(ls, func(s roost.ListenerStatus) bool { return s.Name == l.Name && s.Address == l.Address })
			if i < 0 {
				i = len(ls)
				ls = append(ls, roost.ListenerStatus{Name: l.Name, Address: l.Address, Retired: true})
			}
			ls[i].Connections += l.Connections
		}
	}
	return ls
}
