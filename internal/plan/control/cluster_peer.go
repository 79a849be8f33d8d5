package control

import (
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/moves"
)

// peer holds the state of one member, which may be this balancer. It is a part of clusterState, and only the methods
// of these two types change it.
type peer struct {
	member     core.Member
	reachable  bool
	since      mono.Time // when it last became reachable or unreachable
	caughtUp   bool      // its State has arrived since then, and we have had a manifest of its term
	forgotten  bool      // an operator has removed it permanently
	state      State
	lists      *Lists // nil if none were received
	listsSaved bool   // lists were restored from disk, not received by this process
	ceded      ceded
	reports    map[nodeKey]NodeReport
	lost       core.Incarnation // the incarnation that last became unreachable
	voted      core.Incarnation // the last incarnation that was a voter
	groups     Groups
	histories  []moves.History     // not yet given to a planner; our own come from the previous process
	memory     []core.MemoryReport // memory use of an agent's nodes

	historyWanted bool // it has become reachable, and its histories have not been fetched since
	lent          loan

	announced   []core.Announcement
	announcedBy core.Incarnation
}

// clearMessages drops the messages that describe only the member's running process.
func (p *peer) clearMessages() {
	p.state = State{}
	p.reports = nil
	p.groups = Groups{}
	p.memory = nil
}

func (p *peer) setLists(l *Lists) {
	p.lists = l
	p.listsSaved = false
	p.ceded = ceded{}
}

func (p *peer) setAnnounced(services []core.Announcement) {
	p.announced = services
	p.announcedBy = p.member.Incarnation
}

func (p *peer) setGroups(g Groups)              { p.groups = g }
func (p *peer) setMemory(m []core.MemoryReport) { p.memory = m }

// setReports replaces all of the member's node reports.
func (p *peer) setReports(reports []NodeReport) {
	p.reports = make(map[nodeKey]NodeReport, len(reports))
	for _, r := range reports {
		p.reports[nodeKey{r.Pool, r.Node}] = r
	}
}

// noteLoan records that the member has answered a request for a version of the addresses.
func (p *peer) noteLoan(version string) { p.lent = loan{version, p.state.Epoch} }

// noteHistoriesFetched records that the member has answered a request for its histories.
func (p *peer) noteHistoriesFetched() { p.historyWanted = false }

// setHistory replaces the member's history of one pool.
func (p *peer) setHistory(h moves.History) {
	p.dropHistory(h.Pool)
	p.histories = append(p.histories, h)
}

func (p *peer) dropHistory(pool core.PoolID) {
	p.histories = slices.DeleteFunc(p.histories, func(h moves.History) bool { return h.Pool == pool })
}
