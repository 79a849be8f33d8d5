package upgrade

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/core"
)

const (
	// PollInterval is how often each side of a link checks for changes to send.
	PollInterval = 100 * time.Millisecond
	// repeatAfter is how often the full state is resent even without changes. During an upgrade,
	// the process being replaced may have consumed or sent the last message.
	repeatAfter = 10 // in rounds of PollInterval
	// firstMessageTimeout is the timeout for the parent's first Open message. The parent sends that
	// message before it allows this process to serve.
	firstMessageTimeout = time.Second
	// lostAfter is how long an older process must have received nothing from a node before it, too,
	// treats a node that the latest process has lost as lost.
	lostAfter = 5 * time.Second
)

// OlderProcesses tracks the processes that were replaced but still have connections, which can last
// a day for WebSockets. Operators query only the latest process, so each older process reports its
// open connections to this one and follows the node states in effect here. The zero value is an
// empty set.
type OlderProcesses struct {
	// Answer replies to the calls of older processes. It may be nil, and must be set before Attach.
	Answer AnswerFunc

	count       atomic.Int32 // length of all
	start       func(name string, run func(context.Context) error) (stop func())
	parent      *olderProcess // the process that this one replaced; nil if none, or if it has no link
	stopSending func()        // stops tell; nil if tell was not started

	mu    sync.Mutex // guards all and the state that the processes reported
	all   []*olderProcess
	moved map[core.PoolID]uint64 // connections moved by older processes since this one started
}

type olderProcess struct {
	link         *Link
	open         Open // last reported state
	reportedAt   time.Time
	firstMessage chan struct{} // closed after its first message, when it exits, or when TakeOver gives up
	endWait      func()        // closes firstMessage; may be called repeatedly
	stop         func()        // stops receiving from the process

	sent map[core.PoolID]*sentPool // used only by tell
}

func (o *OlderProcesses) list() []*olderProcess {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.all)
}

// Exist reports whether there is an older process. It takes no lock.
func (o *OlderProcesses) Exist() bool { return o.count.Load() > 0 }

// Links returns the links to all older processes, for passing to this process's successor. open
// returns their last reported states, in the same order.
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

// Attach registers links and starts receiving from the first one, which leads to the process that
// this one is about to replace. The processes older than that still communicate with it until TakeOver
// is called. start is used to run goroutines.
func (o *OlderProcesses) Attach(links []*Link, start func(string, func(context.Context) error) (stop func())) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.start = start
	o.moved = map[core.PoolID]uint64{}
	for _, l := range links {
		p := &olderProcess{link: l, firstMessage: make(chan struct{}), stop: func() { l.Close() }, sent: map[core.PoolID]*sentPool{}}
		p.endWait = sync.OnceFunc(func() { close(p.firstMessage) })
		o.all = append(o.all, p)
	}
	o.count.Store(int32(len(o.all)))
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

// receive handles messages from p until the link is closed.
func (o *OlderProcesses) receive(p *olderProcess) {
	defer p.endWait()
	for {
		m, err := p.link.Receive(o.Answer)
		o.mu.Lock()
		if err != nil {
			o.all = slices.DeleteFunc(o.all, func(other *olderProcess) bool { return other == p })
			o.count.Store(int32(len(o.all)))
			o.mu.Unlock()
			return
		}
		if m.Open != nil {
			o.countMoves(p.open.Pools, m.Open.Pools)
			p.open = *m.Open
			p.reportedAt = time.Now()
		}
		for i, open := range m.Older { // the parent reports for older processes that have sent us nothing yet
			if i+1 < len(o.all) {
				o.all[i+1].open = open
			}
		}
		o.mu.Unlock()
		p.endWait()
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

// InForce gives access to the state that the latest process sends to older ones.
type InForce struct {
	Snapshot *atomic.Pointer[core.Snapshot]
	Status   func() core.Status // provides the drain deadlines
	Tables   Tables
}

// TakeOver starts communicating with all older processes. It returns once their open connections are
// known, or after firstMessageTimeout.
func (o *OlderProcesses) TakeOver(current InForce) {
	if o.parent == nil {
		return
	}
	limit := time.NewTimer(firstMessageTimeout)
	defer limit.Stop()
	select {
	case <-o.parent.firstMessage:
	case <-limit.C:
		o.parent.endWait()
	}
	for _, p := range o.list() {
		if p != o.parent {
			o.listen(p)
		}
	}
	o.stopSending = o.start("older processes", func(ctx context.Context) error { o.sendUpdates(ctx, current); return nil })
}

// Detach stops using the links, which this process's successor has taken over.
func (o *OlderProcesses) Detach() {
	if o.stopSending != nil {
		o.stopSending()
	}
	for _, p := range o.list() {
		p.stop()
	}
}

// sendUpdates sends the current rules and placements to older processes, until ctx is done or none
// are left.
func (o *OlderProcesses) sendUpdates(ctx context.Context, current InForce) {
	tick := time.NewTicker(PollInterval)
	defer tick.Stop()
	var states []NodeState
	for round := 0; ; round++ {
		all := o.list()
		if len(all) == 0 {
			return
		}
		s := current.Snapshot.Load()
		open := o.open(all)
		now := NodeStates(s, current.Status)
		due := round%repeatAfter == 0 || !slices.Equal(now, states)
		states = now
		for i, p := range all {
			if updates := p.placements(s, &open[i], open, current.Tables, time.Now()); due || len(updates) > 0 {
				p.link.Send(Message{NodeStates: &states, Placements: updates}) // fails if the process is stopped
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
func (o *OlderProcesses) AddCensus(own []core.Census) []core.Census {
	all := slices.Clip(own)
	for _, open := range o.open(o.list()) {
		all = append(all, open.Census...)
	}
	if len(all) == len(own) {
		return own
	}
	return core.SumCensuses(all)
}

// AddMoves adds the connections that older processes have moved since this process started.
func (o *OlderProcesses) AddMoves(pools []core.PoolStatus) {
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

// AddNodes adds the requests and connections of older processes to the nodes in pools. A node that
// has left the table is listed as long as an older process still uses it.
func (o *OlderProcesses) AddNodes(pools []core.PoolStatus) {
	for _, open := range o.open(o.list()) {
		for _, n := range open.Nodes {
			i := slices.IndexFunc(pools, func(p core.PoolStatus) bool { return p.ID == n.Pool })
			if i < 0 {
				continue
			}
			p := &pools[i]
			j := slices.IndexFunc(p.Nodes, func(s core.NodeStatus) bool { return s.ID == n.Node })
			if j < 0 {
				j = len(p.Nodes)
				p.Nodes = append(p.Nodes, core.NodeStatus{ID: n.Node, Address: n.Address, Sources: []string{},
					AdminState: core.AdminDown.String(), Health: core.Checking.String(),
					Reason: "removed, with requests or connections still there"})
			}
			p.InFlight += n.InFlight
			p.Nodes[j].InFlight += n.InFlight
			p.Nodes[j].Connections += n.Connections
		}
	}
}

// AddListeners adds the client connections of older processes to ls. A removed listener is listed
// as long as it has connections.
func (o *OlderProcesses) AddListeners(ls []core.ListenerStatus) []core.ListenerStatus {
	for _, open := range o.open(o.list()) {
		for _, l := range open.Listeners {
			i := slices.IndexFunc(ls, func(s core.ListenerStatus) bool { return s.Name == l.Name && s.Address == l.Address })
			if i < 0 {
				i = len(ls)
				ls = append(ls, core.ListenerStatus{Name: l.Name, Address: l.Address, Retired: true})
			}
			ls[i].Connections += l.Connections
		}
	}
	return ls
}
