package peers

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"roost/internal/cluster/messages"
	"roost/internal/core"
	"roost/internal/plan/control"
)

var errNoCluster = &core.ChangeError{Code: core.CodeBadChange, Text: "this balancer is not in a cluster: start it with --gossip"}

// Join tries to join members at the given addresses and returns the number of successful joins.
func (p *Peers) Join(ctx context.Context, addresses []string) (int, error) {
	cluster := p.Cluster()
	if cluster == nil {
		return 0, errNoCluster
	}
	return cluster.Join(ctx, addresses)
}

// Forget removes a permanently departed member from all balancers.
func (p *Peers) Forget(ctx context.Context, id core.MemberID) error {
	cluster := p.Cluster()
	if cluster == nil {
		return errNoCluster
	}
	known, err := p.control.Knows(ctx, id)
	if err != nil {
		return err
	}
	if !known && !slices.Contains(p.KnownBalancers(), id) {
		return &core.ChangeError{Code: core.CodeNoMember, Text: fmt.Sprintf("there is no member %q", id)}
	}
	if err := p.forgetHere(ctx, id); err != nil {
		return &core.ChangeError{Code: core.CodeMemberReachable, Text: err.Error()}
	}
	p.callAll(ctx, messages.Question{Forget: id}) // unreachable balancers get this from the manifest and the record
	if _, err := cluster.Forget(ctx, id); err != nil {
		p.o.Log.Info("failed to remove a member from gossip", "member", string(id), "error", err)
	}
	return nil
}

// forgetHere removes a member from this balancer's control loop and record. It fails if the member is reachable.
func (p *Peers) forgetHere(ctx context.Context, id core.MemberID) error {
	p.recordVoters()
	if err := p.control.Handle(ctx, control.MemberForgotten{Member: id}); err != nil {
		return err
	}
	p.known.forget(id)
	return nil
}

// Seeds returns the status of the seed sources in gossip.join.
func (p *Peers) Seeds() []core.SeedStatus {
	if p.finder == nil {
		return nil
	}
	return p.finder.Status()
}

// Describe adds the state of the links to the members in s, and the missing balancers.
func (p *Peers) Describe(s *core.Status) {
	p.describeMissing(s)
	cluster := p.Cluster()
	if cluster == nil {
		return
	}
	blocked := cluster.Blocked()
	if len(blocked) == 0 {
		return
	}
	s.Members.Members = slices.Clone(s.Members.Members)
	for i := range s.Members.Members {
		if m := &s.Members.Members[i]; m.Heard {
			m.Blocked = blocked[m.ID]
		}
	}
	s.Members.Summary = s.Members.Sentence()
}

func (p *Peers) Stats() core.GossipStats {
	cluster := p.Cluster()
	if cluster == nil {
		return core.GossipStats{}
	}
	s := cluster.Stats()
	return core.GossipStats{Refused: map[string]uint64{"key": s.Refused.Key, "cluster": s.Refused.Cluster, "protocol": s.Refused.Protocol,
		"replayed": s.Refused.Replayed}, Dropped: s.Dropped, Malformed: s.Malformed, DuplicateNames: s.Duplicates}
}

// callAll sends a request to all other reachable balancers. It returns the responses and the
// balancers that gave none.
func (p *Peers) callAll(ctx context.Context, q messages.Question) (answers map[core.MemberID][]byte, missed []core.MemberID) {
	answers = map[core.MemberID][]byte{}
	var mu sync.Mutex // guards answers and missed
	var asked sync.WaitGroup
	for _, m := range p.control.Status().Members.Members {
		if !m.Heard || m.ID == p.o.Self.ID || !strings.Contains(m.Roles, core.Balancer.String()) {
			continue // agents do not handle these requests
		}
		asked.Go(func() {
			body, err := p.ask(ctx, m.ID, q)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				missed = append(missed, m.ID)
				return
			}
			answers[m.ID] = body
		})
	}
	asked.Wait()
	slices.Sort(missed)
	return answers, missed
}

// Balancers returns the other reachable members that claim to be balancers.
func (p *Peers) Balancers() (ids []core.MemberID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range p.balancers {
		ids = append(ids, m.ID)
	}
	return ids
}
