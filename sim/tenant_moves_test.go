package sim

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
	"roost/internal/plan/tenants"
)

// In these histories an operator moves tenants by the manual's steps, while balancers crash, split, lose their state, are upgraded,
// and get their files late. The lists, the claims and the choice of a node are the real ones. Package tenantfile, which connects
// them to files and sockets, is modelled here, and covered by the end-to-end tests.
//
// No write may reach a node that lacks the tenant's data, or whose data is being copied. A balancer that was forgotten, or has lost its
// state, is excused until it has heard from a peer that has the hold.

func TestTenantMoves(t *testing.T) {
	table, err := place.ShardTable([]core.NodeID{"a", "b", "c"})
	if err != nil {
		t.Fatal(err)
	}
	var total moveCounts
	for n := *from; n < *from+*seeds; n++ {
		h := newMoveHistory(n, table)
		if failure := h.play(); failure != "" {
			t.Fatalf("seed %d: %s\n%s", n, failure, strings.Join(h.events, "\n"))
		}
		total.moves += h.moves
		total.writes += h.writes
		total.excused += h.excused
	}
	t.Logf("%d histories had %d moves and %d writes; %d writes of excused balancers were misplaced", *seeds, total.moves, total.writes, total.excused)
	if *seeds >= defaultSeeds && (total.moves < int(*seeds) || total.writes < 100*int(*seeds)) {
		t.Error("the histories have too few moves or writes to show anything")
	}
}

type moveCounts struct{ moves, writes, excused int }

type tenantLine struct {
	tenant string
	node   core.NodeID
}

// moveHistory is the state of one history.
type moveHistory struct {
	moveCounts
	rnd       *rand.Rand
	rules     tenants.Rules
	view      *core.PoolView
	lines     []tenantLine // the operator's file, of which each balancer has a part
	tenants   []*movingTenant
	balancers []*listBalancer
	straggler *listBalancer // stays away for several moves, and gets its lines one by one; nil in half of the histories
	events    []string
	failure   string
}

type movingTenant struct {
	name     string
	data     core.NodeID // the node that has its data; "" during a copy
	hold     int         // the number of the line that holds it, or 0
	lastHold int         // that of the last hold for which wait-held has succeeded
	// version is that of a run of wait-held, and confirmed has the balancers that have answered it. It is nil between runs.
	version   int
	confirmed map[*listBalancer]bool
}

type listBalancer struct {
	name        core.MemberID
	side        int // of a split
	file        int // the number of lines on its disk
	isForgotten bool
	knows       int            // it is responsible for the holds up to this line
	answered    map[int]bool   // and for those that it has confirmed
	state       []byte         // of its latest process
	processes   []*listProcess // the latest is the last; none while it is down
}

type listProcess struct {
	list  *tenants.List
	read  int
	peers map[core.MemberID]*tenants.Peer
	open  []tenantConn
}

type tenantConn struct {
	tenant    *movingTenant
	node      core.NodeID
	knownHold int // the last hold of the tenant for which the balancer was responsible when it connected
}

func newMoveHistory(seed uint64, table *core.Table) *moveHistory {
	h := &moveHistory{rnd: rand.New(rand.NewPCG(seed, 0)), view: &core.PoolView{Table: table}}
	h.rules.Unhashed = seed%3 != 0
	for _, n := range h.view.Table.Roster {
		h.view.Nodes = append(h.view.Nodes, core.NodeView{ID: n.ID, NodeUses: core.NodeUses{Listed: true}})
	}
	for i := range 2 + h.rnd.IntN(3) {
		b := &listBalancer{name: core.MemberID(fmt.Sprint("lb", i+1)), answered: map[int]bool{}}
		h.balancers = append(h.balancers, b)
		h.start(b)
	}
	if seed%2 == 0 {
		h.straggler = h.balancers[0]
	}
	h.signUp()
	return h
}

func (h *moveHistory) note(format string, args ...any) {
	h.events = append(h.events, fmt.Sprintf(format, args...))
}

func pickOne[T any](h *moveHistory, all []T) T { return all[h.rnd.IntN(len(all))] }

func (h *moveHistory) play() (failure string) {
	for step := 0; step < 2500 && h.failure == ""; step++ {
		b := pickOne(h, h.balancers)
		switch n := h.rnd.IntN(1000); {
		case n < 300:
			h.write(b)
		case n < 600:
			h.operate(pickOne(h, h.tenants), b)
		case n < 700:
			h.closeMisplaced(b)
		case n < 780:
			h.gossip(b, pickOne(h, h.balancers))
		case n < 850:
			h.deliverLines(b)
		case n < 930 && b.isUp():
			h.poll(b, pickOne(h, b.processes))
		case n < 932 && len(h.tenants) < 3:
			h.signUp()
		default:
			h.disturb(b)
		}
	}
	if h.failure == "" {
		h.checkRecovery()
	}
	return h.failure
}

func (h *moveHistory) deliverLines(b *listBalancer) {
	switch missing := len(h.lines) - b.file; {
	case b != h.straggler:
		b.file += h.rnd.IntN(missing + 1)
	case !b.isForgotten:
		b.file += min(missing, 1)
	}
}

func (b *listBalancer) isUp() bool           { return len(b.processes) > 0 }
func (b *listBalancer) latest() *listProcess { return b.processes[len(b.processes)-1] }

func (b *listBalancer) reaches(other *listBalancer) bool {
	return b.isUp() && other.isUp() && b.side == other.side
}

func (h *moveHistory) append(tenant string, node core.NodeID) {
	h.lines = append(h.lines, tenantLine{tenant, node})
	h.note("line %d: %s,%s", len(h.lines), tenant, node)
}

func (h *moveHistory) signUp() {
	t := &movingTenant{name: fmt.Sprint("tenant", len(h.tenants)+1)}
	t.data = h.placed(t.name)
	if h.rules.Unhashed {
		t.data = pickOne(h, h.view.Nodes).ID
		h.append(t.name, t.data)
	}
	h.tenants = append(h.tenants, t)
}

func (h *moveHistory) placed(tenant string) core.NodeID {
	if h.rules.Unhashed {
		return ""
	}
	return h.view.Table.NodeWithoutPin([]byte(tenant))
}

func (h *moveHistory) own(p *listProcess) tenants.Own {
	return tenants.Own{List: p.list, Placed: h.placed}
}

// operate takes the next step of a tenant's move. The command runs on balancer b.
func (h *moveHistory) operate(t *movingTenant, b *listBalancer) {
	switch {
	case t.hold == 0 && h.rnd.IntN(12) > 0: // otherwise nearly every file would end with a hold
	case t.hold == 0:
		h.append(t.name, core.HeldNode)
		t.hold = len(h.lines)
	case t.data == "", h.rnd.IntN(60) == 0: // the copy is done, or the move is called off
		if t.data == "" {
			t.data = pickOne(h, h.view.Nodes).ID
			h.moves++
		}
		h.append(t.name, t.data)
		t.hold = 0
		t.confirmed = nil
	case t.confirmed == nil && b.isUp() && b.latest().read >= t.hold: // the operator appends the line here first
		t.version = b.latest().list.Last(t.name).Version
		t.confirmed = map[*listBalancer]bool{}
	case t.confirmed != nil:
		h.askForHold(t, b)
	}
}

// askForHold gets the answer of one balancer. Anything may happen between two answers.
func (h *moveHistory) askForHold(t *movingTenant, b *listBalancer) {
	if !b.isUp() || b.side != 0 || b.latest().list.HoldProblem(t.name, t.version) != "" {
		return
	}
	for _, p := range b.processes {
		if p != b.latest() {
			p.peer("").Claim(h.own(p), t.name, core.Claim{Node: core.HeldNode, Version: t.version})
		}
		if slices.ContainsFunc(p.open, func(c tenantConn) bool { return c.tenant == t }) {
			return
		}
	}
	t.confirmed[b] = true
	b.answered[t.hold] = true
	if !slices.ContainsFunc(h.balancers, func(b *listBalancer) bool { return !b.isForgotten && !t.confirmed[b] }) {
		h.note("wait-held %s succeeds for line %d", t.name, t.hold)
		t.lastHold = t.hold
		t.data = ""
	}
}

func (p *listProcess) peer(member core.MemberID) *tenants.Peer {
	if p.peers[member] == nil {
		p.peers[member] = &tenants.Peer{}
	}
	return p.peers[member]
}

func (h *moveHistory) poll(b *listBalancer, p *listProcess) {
	for ; p.read < b.file; p.read++ {
		if refusal := p.list.Add([]byte(h.lines[p.read].tenant), h.lines[p.read].node, 0); refusal.Cause != "" {
			h.failure = "a line of the recipe is ignored: " + refusal.Cause
		}
	}
	if p == b.latest() {
		b.knows = max(b.knows, p.read)
	}
	h.review(b, p)
}

func (h *moveHistory) review(b *listBalancer, p *listProcess) {
	maps.DeleteFunc(p.peers, func(_ core.MemberID, peer *tenants.Peer) bool {
		peer.Review(h.own(p))
		return !peer.IsAhead(p.list)
	})
	if p == b.latest() {
		b.state, _ = json.Marshal(p.peers)
	}
}

// gossip gives b the summary of another balancer. The fetch that follows may fail.
func (h *moveHistory) gossip(b, other *listBalancer) {
	if b == other || !b.reaches(other) {
		return
	}
	p := b.latest()
	theirs := other.latest()
	peer := p.peer(other.name)
	peer.Hear(theirs.list.Summary(0))
	q, lacksSome := peer.Ask(p.list)
	fetches := lacksSome && h.rnd.IntN(5) > 0
	if fetches {
		peer.Learn(h.own(p), theirs.list.Answer(q, 0))
	}
	if lacksSome {
		h.note("%s, with %d lines, hears that %s has %d; fetched: %v", b.name, p.read, other.name, theirs.read, fetches)
	}
	b.knows = max(b.knows, theirs.read)
	b.isForgotten = b.isForgotten && b.side != 0
	h.review(b, p)
}

func (h *moveHistory) newProcess(b *listBalancer) {
	p := &listProcess{list: tenants.NewList(h.rules), peers: map[core.MemberID]*tenants.Peer{}}
	if b.state != nil {
		if err := json.Unmarshal(b.state, &p.peers); err != nil {
			panic(err)
		}
	}
	b.processes = append(b.processes, p)
	h.poll(b, p)
}

func (h *moveHistory) start(b *listBalancer) {
	h.note("%s starts with %d lines", b.name, b.file)
	h.newProcess(b)
	for _, other := range h.balancers {
		h.gossip(b, other)
	}
}

func (h *moveHistory) disturb(b *listBalancer) {
	switch n := h.rnd.IntN(20); {
	case b == h.straggler && b.isForgotten && len(h.lines) < b.file+4:
	case !b.isUp() && n < 8:
		h.start(b)
	case !b.isUp() && n < 11:
		h.note("%s loses its state", b.name)
		*b = listBalancer{name: b.name, side: b.side, file: h.rnd.IntN(b.file + 1), isForgotten: b.isForgotten, answered: map[int]bool{}}
	case !b.isUp() || (b.side != 0 && n < 10):
		h.note("%s is forgotten", b.name)
		b.isForgotten = true
	case b.side != 0:
		h.note("%s is reachable again", b.name)
		b.side = 0
	case n < 3:
		h.note("%s crashes", b.name)
		b.processes = nil
	case n < 6:
		b.side = 1 + h.rnd.IntN(2)
		h.note("%s is cut off, on side %d", b.name, b.side)
	case n < 9 && len(b.processes) < 3:
		h.note("%s is upgraded", b.name)
		h.newProcess(b)
	}
}

// nodeOf returns the node to which a process sends a tenant's new requests, or "".
func (h *moveHistory) nodeOf(p *listProcess, tenant string, isNew bool) core.NodeID {
	d := p.list.TenantList(p.peers, func(core.MemberID) bool { return false })
	t := h.view.FindTenant(d, []byte(tenant), h.view.Table.Hash.Sum([]byte(tenant)))
	if t.Obstacle != core.NoObstacle || (isNew && d.Obstacle != core.NoObstacle) {
		return ""
	}
	return t.Name
}

// write opens a connection, and writes on all that are open.
func (h *moveHistory) write(b *listBalancer) {
	if !b.isUp() {
		return
	}
	t := pickOne(h, h.tenants)
	p := pickOne(h, b.processes)
	if node := h.nodeOf(p, t.name, true); node != "" && len(p.open) < 3 {
		c := tenantConn{t, node, t.lastHold}
		hasHeard := t.lastHold <= p.read || (p == b.latest() && t.lastHold <= b.knows) // older processes have no gossip
		if !hasHeard && !b.answered[t.lastHold] {
			c.knownHold = -1
		}
		p.open = append(p.open, c)
	}
	for _, c := range p.open {
		h.writes++
		isResponsible := c.knownHold == c.tenant.lastHold || b.answered[c.tenant.lastHold]
		switch {
		case c.node == c.tenant.data:
		case !isResponsible:
			h.excused++
		default:
			h.failure = fmt.Sprintf("%s, with %d lines, writes for %s to %s after the hold in line %d; the data is on %q",
				b.name, p.read, c.tenant.name, c.node, c.tenant.lastHold, c.tenant.data)
		}
	}
}

func (h *moveHistory) closeMisplaced(b *listBalancer) {
	for _, p := range b.processes {
		p.open = slices.DeleteFunc(p.open, func(c tenantConn) bool { return h.nodeOf(p, c.tenant.name, false) != c.node || h.rnd.IntN(4) == 0 })
	}
	if len(b.processes) > 1 && len(b.processes[0].open) == 0 {
		b.processes = b.processes[1:]
	}
}

// checkRecovery ends all holds and delivers all lines. Every process must then serve every tenant, without any confirmation.
func (h *moveHistory) checkRecovery() {
	for _, t := range h.tenants {
		if t.hold != 0 {
			t.data = cmp.Or(t.data, "a")
			h.append(t.name, t.data)
		}
	}
	for _, b := range h.balancers {
		b.file = len(h.lines)
		if !b.isUp() {
			h.start(b)
		}
		for _, p := range b.processes {
			h.poll(b, p)
			for _, t := range h.tenants {
				if node := h.nodeOf(p, t.name, true); node != t.data {
					h.failure = fmt.Sprintf("with the whole file, %s sends %s to %q, want %s", b.name, t.name, node, t.data)
				}
			}
		}
	}
}
