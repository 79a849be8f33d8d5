package sim

import (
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

// In these histories operators move and remove tenants, and shorten the file, while balancers crash, split, lose their state, are
// upgraded, and get their files late. Some tenants are moved by hand, and the others by commands (tenant_commands_test.go). The lists,
// the claims, the steps of a command and the choice of a node are the real ones. Package tenantfile, which connects them to files and
// sockets, is modelled here, and covered by the end-to-end tests.
//
// No write may reach a node that lacks the tenant's data, or whose data is being copied. A balancer that was forgotten, or has lost its
// state, is excused until it has heard from a peer that has the hold, and whose file was shortened as often as its own.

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
		total.byCommand += h.byCommand
		total.removals += h.removals
		total.confirmations += h.confirmations
		total.lateLines += h.lateLines
		total.shortenings += h.shortenings
	}
	t.Logf("%d histories had %+v", *seeds, total)
	n := int(*seeds)
	hasEnough := min(total.moves, total.byCommand, total.writes/100) >= n && min(total.removals, total.lateLines, total.shortenings) >= n/20
	if n >= defaultSeeds && total.confirmations > total.shortenings/4 {
		t.Error("too many shortenings have needed a further confirmation")
	}
	if n >= defaultSeeds && !hasEnough {
		t.Error("the histories have too few moves or writes to show anything")
	}
}

type moveCounts struct {
	moves, byCommand, removals, shortenings int
	confirmations                           int // further ones, which a shortening has needed
	lateLines                               int // for a hold that had ended, while another one applied
	writes                                  int
	excused                                 int // misplaced writes of excused balancers
}

// shortFile is the output of 'roost tenants list', which replaces the first lines of the operator's file.
type shortFile struct {
	lines    []tenants.Line
	replaces int
}

// moveHistory is the state of one history.
type moveHistory struct {
	moveCounts
	rnd       *rand.Rand
	rules     tenants.Rules
	view      *core.PoolView
	lines     []tenants.Line // the operator's file, of which each balancer has a part
	list      *tenants.List  // of all those lines
	short     *shortFile     // the latest
	holds     int            // names that were given out
	tenants   []*movingTenant
	balancers []*listBalancer
	straggler *listBalancer // stays away for several moves, and gets its lines one by one; nil in half of the histories
	events    []string
	failure   string
}

type movingTenant struct {
	name     string
	commands []*moveCommand // one for each machine of an operator; none if it is moved by hand
	data     core.NodeID    // the node that has its data; "" during a copy, and after its removal
	copies   []core.NodeID  // during a copy, the nodes that have all of its data
	hold     int            // the number of the line that holds it, or 0
	lastHold int            // that of the last hold for which wait-held has succeeded
	// version is that of a run of wait-held, and confirmed has the balancers that have answered it. It is nil between runs.
	version   int
	unnamed   tenants.Mark
	confirmed map[*listBalancer]bool
}

type listBalancer struct {
	name        core.MemberID
	side        int        // of a split
	short       *shortFile // the start of its file
	file        int        // the number of the operator's lines on its disk
	remaps      int
	isForgotten bool
	knows       int            // it is responsible for the holds up to this line
	answered    map[int]bool   // and for those that it has confirmed
	state       []byte         // of its latest process
	processes   []*listProcess // the latest is the last; none while it is down
}

type listProcess struct {
	list  *tenants.List
	short *shortFile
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
	h.list = tenants.NewList(h.rules)
	h.short = &shortFile{}
	for _, n := range h.view.Table.Roster {
		h.view.Nodes = append(h.view.Nodes, core.NodeView{ID: n.ID, NodeUses: core.NodeUses{Listed: true}})
	}
	for i := range 2 + h.rnd.IntN(3) {
		b := &listBalancer{name: core.MemberID(fmt.Sprint("lb", i+1)), short: h.short, answered: map[int]bool{}}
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
		case n == 932 && h.rnd.IntN(3) == 0:
			h.shorten()
		case n < 945 && n > 932 && b.short != h.short && b.side == 0:
			h.replaceFile(b)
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

// append adds a line to the operator's file, and checks that it gives the tenant only a node that has its data.
func (h *moveHistory) append(t *movingTenant, node core.NodeID, hold string) {
	line := tenants.Line{Tenant: []byte(t.name), Node: node, Hold: hold}
	h.lines = append(h.lines, line)
	before := h.placeOf(t)
	refusal := h.list.Add(line, 0)
	h.note("line %d: %s,%s,%s %s", len(h.lines), t.name, node, hold, refusal.Cause)
	switch after := h.placeOf(t); {
	case refusal.Cause != "" && len(t.commands) == 0:
		h.failure = "a line of the recipe is ignored: " + refusal.Cause
	case refusal.Cause != "" && before.IsHeld && node != core.HeldNode:
		h.lateLines++
	case after.IsHeld && !before.IsHeld:
		t.hold = len(h.lines)
	case before.IsHeld && !after.IsHeld:
		h.endHold(t, node)
	}
}

func (h *moveHistory) endHold(t *movingTenant, node core.NodeID) {
	if node != t.data && !slices.Contains(t.copies, node) {
		h.failure = fmt.Sprintf("a line gives %s the node %s, which lacks its data", t.name, node)
	}
	t.data = h.placeOf(t).Node
	t.copies = nil
	t.hold = 0
	t.confirmed = nil
}

// beginCopy records that the tenant's data is being read, so that no write may reach it any more.
func (h *moveHistory) beginCopy(t *movingTenant) {
	t.lastHold = t.hold
	if t.data != "" {
		t.copies = []core.NodeID{t.data}
		t.data = ""
	}
}

func (h *moveHistory) placeOf(t *movingTenant) tenants.Place {
	return tenants.Own{List: h.list, Placed: h.placed}.PlaceOf(t.name)
}

func (h *moveHistory) signUp() {
	t := &movingTenant{name: fmt.Sprint("tenant", len(h.tenants)+1)}
	if h.rnd.IntN(2) == 0 {
		t.commands = []*moveCommand{{}, {}}
	}
	t.data = h.placed(t.name)
	if h.rules.Unhashed {
		h.giveNode(t)
	}
	h.tenants = append(h.tenants, t)
}

func (h *moveHistory) giveNode(t *movingTenant) {
	t.data = pickOne(h, h.view.Nodes).ID
	h.append(t, t.data, "")
}

// shorten prints the list, once all balancers have the last one. Each of them gets the new file later.
func (h *moveHistory) shorten() {
	if slices.ContainsFunc(h.balancers, func(b *listBalancer) bool { return b.short != h.short }) {
		return
	}
	h.short = &shortFile{lines: slices.Collect(tenants.Own{List: h.list, Placed: h.placed}.Shortest("")), replaces: len(h.lines)}
	h.shortenings++
	h.note("the first %d lines are shortened to %d", len(h.lines), len(h.short.lines))
}

// replaceFile gives a balancer the shortened file. The operator confirms that, or replaces the balancer with one that has no state.
func (h *moveHistory) replaceFile(b *listBalancer) {
	b.short = h.short
	b.file = max(b.file, h.short.replaces)
	if !b.isUp() || h.rnd.IntN(3) == 0 {
		h.note("%s is replaced, with the shortened file", b.name)
		*b = listBalancer{name: b.name, short: b.short, file: b.file, isForgotten: b.isForgotten, answered: map[int]bool{}}
		h.start(b)
		return
	}
	h.note("%s confirms the shortened file", b.name)
	b.remaps++
	h.readFromStart(b, b.latest())
	h.confirm(b)
}

// confirm does what 'roost reload --remap' does to the claims of a balancer's peers.
func (h *moveHistory) confirm(b *listBalancer) {
	p := b.latest()
	for _, other := range h.balancers {
		if peer := p.peers[other.name]; peer != nil {
			peer.Excuse(p.list, b.reaches(other))
		}
	}
	b.knows = 0
	h.poll(b, p)
}

func (h *moveHistory) readFromStart(b *listBalancer, p *listProcess) {
	p.list = tenants.NewList(h.rules)
	p.short = b.short
	p.read = b.short.replaces
	for _, line := range b.short.lines {
		if refusal := p.list.Add(line, 0); refusal.Cause != "" {
			h.failure = "a line of the shortened file is ignored: " + refusal.Cause
		}
	}
	for ; p.read < b.file; p.read++ {
		p.list.Add(h.lines[p.read], 0)
	}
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
	case len(t.commands) > 0:
		h.operateByCommand(t, b)
	case t.hold == 0 && h.rnd.IntN(12) > 0: // otherwise nearly every file would end with a hold
	case t.hold == 0:
		h.append(t, core.HeldNode, "")
	case t.data == "":
		to := pickOne(h, h.view.Nodes).ID
		t.copies = append(t.copies, to)
		h.moves++
		h.append(t, to, "")
	case h.rnd.IntN(60) == 0: // the move is called off
		h.append(t, t.data, "")
	case t.confirmed == nil && b.isUp() && b.latest().read >= t.hold: // the operator appends the line here first
		t.version = b.latest().list.Last(t.name).Version
		t.unnamed = b.latest().list.UnnamedHold(t.name)
		t.confirmed = map[*listBalancer]bool{}
	case t.confirmed != nil:
		h.askForHold(t, b)
	}
}

// askForHold gets the answer of one balancer. Anything may happen between two answers.
func (h *moveHistory) askForHold(t *movingTenant, b *listBalancer) {
	if !b.isUp() || b.latest().list.UnnamedHold(t.name) != t.unnamed || !h.confirmsHold(t, b, t.version) {
		return
	}
	t.confirmed[b] = true
	if !slices.ContainsFunc(h.balancers, func(b *listBalancer) bool { return !b.isForgotten && !t.confirmed[b] }) {
		h.note("wait-held %s succeeds for line %d", t.name, t.hold)
		h.beginCopy(t)
	}
}

// confirmsHold reports whether a balancer has a tenant's hold, and nothing of the tenant open.
func (h *moveHistory) confirmsHold(t *movingTenant, b *listBalancer, version int) bool {
	if !b.isUp() || b.side != 0 || b.latest().list.HoldProblem(t.name, version) != "" {
		return false
	}
	for _, p := range b.processes {
		if p != b.latest() && !p.peer("").Obey(h.own(p), t.name, version, p.short == b.short) {
			return false
		}
		if slices.ContainsFunc(p.open, func(c tenantConn) bool { return c.tenant == t }) {
			return false
		}
	}
	if len(t.commands) == 0 || h.own(b.latest()).PlaceOf(t.name) == h.placeOf(t) {
		b.answered[t.hold] = true
	}
	return true
}

func (p *listProcess) peer(member core.MemberID) *tenants.Peer {
	if p.peers[member] == nil {
		p.peers[member] = &tenants.Peer{}
	}
	return p.peers[member]
}

func (h *moveHistory) poll(b *listBalancer, p *listProcess) {
	for ; p.read < b.file && p.short == b.short; p.read++ { // an older process does not follow a shortened file
		p.list.Add(h.lines[p.read], 0)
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
	if other.remaps > peer.Summary.Remaps || peer.HasDiffered { // that may withdraw its claims
		b.knows = p.read
	}
	peer.Hear(theirs.list.Summary(other.remaps))
	q, lacksSome := peer.Ask(p.list)
	fetches := lacksSome && h.rnd.IntN(5) > 0
	if fetches {
		peer.Learn(h.own(p), theirs.list.Answer(q, other.remaps))
	}
	if lacksSome {
		h.note("%s, with %d lines, hears that %s has %d; fetched: %v", b.name, p.read, other.name, theirs.read, fetches)
	}
	if p.short == theirs.short {
		b.knows = max(b.knows, theirs.read)
	}
	b.isForgotten = b.isForgotten && b.side != 0
	h.review(b, p)
}

func (h *moveHistory) newProcess(b *listBalancer) {
	p := &listProcess{peers: map[core.MemberID]*tenants.Peer{}}
	h.readFromStart(b, p)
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
		*b = listBalancer{name: b.name, side: b.side, short: b.short, file: max(b.short.replaces, h.rnd.IntN(b.file+1)), isForgotten: b.isForgotten,
			answered: map[int]bool{}}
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

// checkRecovery ends all holds and delivers all lines. Every process that follows the file must then serve every tenant. That may
// need a further confirmation only after a shortening, because a peer that is replaced can look as if it had lost lines.
func (h *moveHistory) checkRecovery() {
	for _, t := range h.tenants {
		if place := h.placeOf(t); place.IsHeld {
			h.append(t, place.Node, place.Hold)
		}
	}
	for _, b := range h.balancers {
		b.side = 0
		b.file = len(h.lines)
		if b.short != h.short {
			h.replaceFile(b)
		}
		if !b.isUp() {
			h.start(b)
		}
		for _, p := range b.processes {
			h.poll(b, p)
		}
	}
	for _, b := range h.balancers {
		if h.shortenings > 0 { // the claims from a longer file may need the peer's present lines
			for range 20 {
				for _, other := range h.balancers {
					h.gossip(b, other)
				}
			}
			if len(b.latest().peers) > 0 {
				h.confirmations++
				h.confirm(b)
			}
		}
		for _, p := range b.processes {
			h.checkServes(b, p)
		}
	}
}

func (h *moveHistory) checkServes(b *listBalancer, p *listProcess) {
	if p != b.latest() && h.shortenings > 0 {
		return
	}
	for _, t := range h.tenants {
		if node := h.nodeOf(p, t.name, true); node != t.data {
			h.failure = fmt.Sprintf("with the whole file, %s sends %s to %q, want %q; it knows of its peers: %s", b.name, t.name, node, t.data, b.state)
		}
	}
}
