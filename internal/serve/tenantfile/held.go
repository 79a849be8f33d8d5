package tenantfile

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/core/mono"
)

// A tenant's data may be copied once no process of any balancer can reach it. Each balancer confirms that it has the same hold,
// and only then counts what is open, so nothing can open after the count. The hold lasts until a later line arrives.

// answerLimit is how long a balancer waits for its loops and its older processes. It is below callTimeout.
const answerLimit = time.Second

// newerProcess stands for the process that has replaced this one, among the peers of a pool.
const newerProcess core.MemberID = ""

// hold identifies the line that holds a tenant.
type hold struct {
	Tenant  string `json:"tenant"`
	Version int    `json:"version"` // see core.Claim
}

// holdAnswer is the answer to a question about a hold. Any other JSON is no confirmation.
type holdAnswer struct {
	IsHeld  bool   `json:"held"`
	Problem string `json:"problem,omitempty"` // a clause without its subject
}

// Hold asks all balancers whether they hold a tenant, and have nothing of it open. If the pool has no tenants file, the
// error is a *core.ChangeError.
func (k *Keeper) Hold(ctx context.Context, id core.PoolID, name string) (api.TenantHold, error) {
	k.Poll()
	k.mu.Lock()
	p := k.pools[id]
	if p == nil || p.settings.Path == "" {
		k.mu.Unlock()
		return api.TenantHold{}, &core.ChangeError{Code: core.CodeBadChange, Text: fmt.Sprintf("pool %s has no tenants file in effect", id)}
	}
	h := hold{Tenant: p.settings.Spell(name)}
	if p.list != nil {
		h.Version = p.list.Last(h.Tenant).Version
	}
	k.mu.Unlock()

	result := api.TenantHold{Tenant: h.Tenant, Balancers: 1, Obstacles: []string{}}
	if own := k.holdAnswer(ctx, id, h); !own.IsHeld {
		result.Obstacles = append(result.Obstacles, "this balancer "+own.Problem)
		return result, nil
	}
	members := k.o.Peers.KnownBalancers()
	if k.o.StartsBlank && !k.hasMetPeer.Load() {
		result.Obstacles = append(result.Obstacles, "this balancer is new, and has not found the others of its cluster")
	}
	obstacles := make([]string, len(members))
	var calls sync.WaitGroup
	for i, member := range members {
		calls.Go(func() { obstacles[i] = k.askForHold(ctx, member, id, h) })
	}
	calls.Wait()
	result.Obstacles = append(result.Obstacles, slices.DeleteFunc(obstacles, func(text string) bool { return text == "" })...)
	result.Balancers += len(members)
	result.Held = len(result.Obstacles) == 0
	return result, nil
}

// askForHold returns why another balancer may still reach a tenant's data, or "".
func (k *Keeper) askForHold(ctx context.Context, member core.MemberID, id core.PoolID, h hold) string {
	var answer holdAnswer
	switch err := k.call(ctx, member, question{Pool: id, Hold: &h}, &answer); {
	case err != nil:
		return fmt.Sprintf("%s does not respond (if it is down, run 'roost members forget %[1]s')", member)
	case !answer.IsHeld:
		return fmt.Sprintf("%s %s", member, answer.Problem)
	}
	return ""
}

// holdAnswer returns the answer of all processes of this balancer.
func (k *Keeper) holdAnswer(ctx context.Context, id core.PoolID, h hold) holdAnswer {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	if problem := k.holdProblem(id, h); problem != "" {
		return holdAnswer{Problem: problem}
	}
	request, _ := json.Marshal(question{Pool: id, Hold: &h}) // cannot fail for this type
	result := k.countOpen(ctx, id, h.Tenant)
	links, _ := k.o.Older.Links()
	for _, link := range links {
		var answer holdAnswer
		if text, err := link.Call(ctx, request); err != nil || json.Unmarshal(text, &answer) != nil || !answer.IsHeld {
			result = holdAnswer{Problem: "has a process from before an upgrade, which may have its connections"}
		}
	}
	return result
}

func (k *Keeper) holdProblem(id core.PoolID, h hold) string {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch p := k.pools[id]; {
	case k.o.Upgrading.Load(): // the new process may have read the file before the hold
		return "is being upgraded"
	case !k.mayWrite: // the links to older processes are not in use yet
		return "is starting"
	case p == nil || p.settings.Path == "":
		return "has no tenants file for this pool"
	case p.list == nil, p.fault != "" && p.list.HoldProblem(h.Tenant, h.Version) != "":
		return "reads no new lines, because " + p.fault
	default:
		return p.list.HoldProblem(h.Tenant, h.Version)
	}
}

func (k *Keeper) countOpen(ctx context.Context, id core.PoolID, tenant string) holdAnswer {
	switch open, err := k.o.Engine.OpenFor(ctx, id, tenant); {
	case err != nil:
		return holdAnswer{Problem: "is too busy to count its requests"}
	case open > 0:
		return holdAnswer{Problem: fmt.Sprintf("has %d of its requests or connections open", open)}
	}
	return holdAnswer{IsHeld: true}
}

// AnswerProcess answers the latest process of this balancer, if request is about a hold. This process then holds the
// tenant too, because it may follow another file, or none.
func (k *Keeper) AnswerProcess(request []byte) (reply []byte, ok bool) {
	var q question
	if json.Unmarshal(request, &q) != nil || q.Hold == nil {
		return nil, false
	}
	var answer holdAnswer
	if k.obeyHold(q.Pool, *q.Hold) {
		ctx, cancel := context.WithTimeout(context.Background(), answerLimit)
		defer cancel()
		answer = k.countOpen(ctx, q.Pool, q.Hold.Tenant)
	}
	reply, _ = json.Marshal(answer)
	return reply, true
}

// obeyHold reports whether this process sends no new request of a tenant to a node, until its file ends the hold.
func (k *Keeper) obeyHold(id core.PoolID, h hold) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch p := k.pools[id]; {
	case p == nil:
		return k.o.Snapshot.Load().Pool(id) == nil
	case p.list != nil:
		p.peer(newerProcess).Claim(k.own(p), h.Tenant, core.Claim{Node: core.HeldNode, Version: h.Version})
		k.apply(p, mono.Now())
	}
	return true
}
