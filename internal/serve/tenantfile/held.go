package tenantfile

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tenants"
)

// A tenant's data may be copied once no process of any balancer can reach it. Each balancer confirms that it has the same hold,
// and only then counts what is open, so nothing can open after the count. The hold lasts until a later line arrives.

// answerLimit is how long a balancer waits for its loops and its older processes. It is below callTimeout.
const answerLimit = time.Second

// newerProcess stands for the process that has replaced this one, among the peers of a pool.
const newerProcess core.MemberID = ""

// hold identifies the line that holds a tenant, or else the tenant's last line.
type hold struct {
	Tenant  string       `json:"tenant"`
	Version int          `json:"version"`           // see core.Claim
	Written string       `json:"written,omitempty"` // the tenant's name in the file, which other pools may spell differently
	Unnamed tenants.Mark `json:"unnamed,omitzero"`  // see List.UnnamedHold
}

// holdAnswer is the answer to a question about a hold. Any other JSON is no confirmation.
type holdAnswer struct {
	IsHeld  bool   `json:"held"`
	Problem string `json:"problem,omitempty"` // why IsHeld is not set; a clause without its subject
	// Place is the tenant's state. Doubt is why a move must not rely on it, as a clause without its subject.
	Place *tenants.Place `json:"place,omitempty"`
	Doubt string         `json:"doubt,omitempty"`
}

// Hold asks all balancers for the state of a tenant, and whether they hold it and have nothing of it open. That covers every
// pool that reads the same file. If the pool has no accepted list, or no line can name the tenant, the error is a *core.ChangeError.
func (k *Keeper) Hold(ctx context.Context, id core.PoolID, name string) (api.TenantHold, error) {
	k.Poll()
	h, result, err := k.lastLineOf(id, name)
	if err != nil {
		return result, err
	}
	members := k.o.Peers.KnownBalancers()
	answers := make([]holdAnswer, len(members))
	own := k.holdAnswer(ctx, id, h)
	var calls sync.WaitGroup
	for i, member := range members {
		calls.Go(func() { answers[i] = k.askForHold(ctx, member, id, h) })
	}
	calls.Wait()

	place := *cmp.Or(own.Place, &tenants.Place{})
	result.Node = place.Node
	result.HasHold = place.IsHeld
	result.Hold = place.Hold
	result.Balancers = 1 + len(members)
	addAnswer(&result, "this balancer", own, place)
	if k.o.StartsBlank && !k.hasMetPeer.Load() {
		addAnswer(&result, "this balancer", noAnswer("is new, and has not found the others of its cluster"), place)
	}
	for i, member := range members {
		if !own.IsHeld && answers[i].Place != nil { // the others would only repeat this balancer's obstacle
			answers[i].IsHeld = true
		}
		addAnswer(&result, string(member), answers[i], place)
	}
	result.Held = len(result.Obstacles) == 0
	return result, nil
}

// lastLineOf returns the question about a tenant, and the parts of the result that need no answer.
func (k *Keeper) lastLineOf(id core.PoolID, name string) (hold, api.TenantHold, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	p, err := k.poolWithList(id)
	if err != nil {
		return hold{}, api.TenantHold{}, err
	}
	tenant := p.settings.Spell(name)
	if !p.settings.canList(tenant) {
		return hold{}, api.TenantHold{}, &core.ChangeError{Code: core.CodeBadChange, Text: fmt.Sprintf("no line of a tenants file can name %s", quote(name))}
	}
	result := api.TenantHold{Tenant: tenant, Column: p.settings.column(tenant), Obstacles: []string{}, Doubts: []string{}}
	version := p.list.Last(tenant).Version
	result.OnlyPinned = version == 0 && p.settings.Rules.Pins[tenant] != ""
	return hold{Tenant: tenant, Version: version, Written: name, Unnamed: p.list.UnnamedHold(tenant)}, result, nil
}

// addAnswer adds the answer of one balancer to result. place is the tenant's state on this balancer.
func addAnswer(result *api.TenantHold, subject string, a holdAnswer, place tenants.Place) {
	differs := a.Place != nil && *a.Place != place
	switch {
	case !a.IsHeld:
		result.Obstacles = append(result.Obstacles, subject+" "+a.Problem)
	case differs && place.IsHeld:
		result.Obstacles = append(result.Obstacles, subject+" "+otherLines)
	}
	switch {
	case a.Doubt != "":
		result.Doubts = append(result.Doubts, subject+" "+a.Doubt)
	case a.Place == nil:
		result.Doubts = append(result.Doubts, subject+" runs a release that ignores the names of holds")
	case differs:
		result.Doubts = append(result.Doubts, subject+" "+otherLines)
	}
}

const otherLines = "has other lines for it"

func noAnswer(why string) holdAnswer { return holdAnswer{Problem: why, Doubt: why} }

func (k *Keeper) askForHold(ctx context.Context, member core.MemberID, id core.PoolID, h hold) (answer holdAnswer) {
	if err := k.call(ctx, member, question{Pool: id, Hold: &h}, &answer); err != nil {
		return noAnswer(fmt.Sprintf("does not respond (if it is down, run 'roost members forget %s')", member))
	}
	return answer
}

// poolHold is a tenant's hold in one pool.
type poolHold struct {
	pool core.PoolID
	hold
}

// holdAnswer returns the answer of all processes of this balancer.
func (k *Keeper) holdAnswer(ctx context.Context, id core.PoolID, h hold) holdAnswer {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	answer, holds := k.answerFromLists(id, h)
	for _, in := range holds {
		answer.Problem = cmp.Or(answer.Problem, k.whatIsOpen(ctx, in))
	}
	answer.IsHeld = answer.Problem == ""
	return answer
}

// whatIsOpen returns why some process of this balancer may still reach the data of a held tenant, or "".
func (k *Keeper) whatIsOpen(ctx context.Context, h poolHold) string {
	request, _ := json.Marshal(question{Pool: h.pool, Hold: &h.hold}) // cannot fail for this type
	problem := k.countOpen(ctx, h.pool, h.Tenant).Problem
	links, _ := k.o.Older.Links()
	for _, link := range links {
		var answer holdAnswer
		if text, err := link.Call(ctx, request); err != nil || json.Unmarshal(text, &answer) != nil || !answer.IsHeld {
			problem = "has a process from before an upgrade, which may have its connections"
		}
	}
	return problem
}

// answerFromLists answers as far as the lists can. If they have the hold, it also returns that for each pool of the file.
func (k *Keeper) answerFromLists(id core.PoolID, h hold) (holdAnswer, []poolHold) {
	k.mu.Lock()
	defer k.mu.Unlock()
	p := k.pools[id]
	switch {
	case k.o.Upgrading.Load(): // the new process may have read the file before the hold
		return noAnswer("is being upgraded"), nil
	case !k.mayWrite: // the links to older processes are not in use yet
		return noAnswer("is starting"), nil
	case p == nil || p.settings.Path == "":
		return noAnswer("has no tenants file for this pool"), nil
	case p.list == nil:
		return noAnswer("reads no new lines, because " + p.fault), nil
	case p.paused:
		return noAnswer("is reloading"), nil
	}
	own := k.own(p)
	answer := holdAnswer{Place: new(own.PlaceOf(h.Tenant)), Doubt: cmp.Or(p.doubt(own, h), k.doubtOfOtherPools(p, h)), Problem: p.list.HoldProblem(h.Tenant, h.Version)}
	if answer.Problem == "" && h.Unnamed != (tenants.Mark{}) && h.Unnamed != p.list.UnnamedHold(h.Tenant) {
		answer.Problem = "has other lines before that hold"
	}
	if answer.Problem != "" {
		if why := p.whyNoNewLines(); why != "" {
			answer.Problem = "reads no new lines, because " + why
		}
		return answer, nil
	}
	holds := []poolHold{{id, h}}
	for _, other := range k.pools {
		if other == p || !other.sharesFileWith(p) {
			continue
		}
		tenant := other.settings.Spell(cmp.Or(h.Written, h.Tenant))
		if !other.isLevelWith(p) || k.own(other).Serves(tenant) {
			answer.Problem = fmt.Sprintf("does not hold it in pool %s, which reads the same file", other.id)
			return answer, nil
		}
		holds = append(holds, poolHold{other.id, hold{Tenant: tenant, Version: other.list.Last(tenant).Version}})
	}
	return answer, holds
}

// doubt returns why a move must not rely on the place of a tenant here, or "". The pool must have a list.
func (p *pool) doubt(own tenants.Own, h hold) string {
	if why := p.whyNoNewLines(); why != "" {
		return "reads no new lines, because " + why
	}
	if p.reader == nil {
		return "is reading its file again"
	}
	if _, isUnfinished := p.reader.Unfinished(); isUnfinished {
		return "has a file whose last line has no line break"
	}
	if p.list.Last(h.Tenant).Version != h.Version {
		return otherLines
	}
	for _, member := range slices.Sorted(maps.Keys(p.Peers)) {
		if p.Peers[member].Disputes(own, h.Tenant) {
			return fmt.Sprintf("lacks lines for it that %s has or had", member)
		}
	}
	return ""
}

// doubtOfOtherPools is like doubt, for the pools that read the same file as p. One script cannot move a tenant that they place
// or spell differently, and the last line would give it one node in all of them.
func (k *Keeper) doubtOfOtherPools(p *pool, h hold) string {
	for _, id := range slices.Sorted(maps.Keys(k.pools)) {
		other := k.pools[id]
		switch {
		case other == p || !other.sharesFileWith(p):
		case !other.isLevelWith(p):
			return fmt.Sprintf("has not read the same lines in the pools %s and %s", p.id, id)
		case other.list.Mark() != p.list.Mark() || k.own(other).PlaceOf(h.Tenant) != k.own(p).PlaceOf(h.Tenant):
			return fmt.Sprintf("places or spells the tenants of one file differently in the pools %s and %s", p.id, id)
		}
	}
	return ""
}

func (p *pool) sharesFileWith(other *pool) bool {
	haveTargets := p.reader != nil && other.reader != nil
	return p.settings.Path == other.settings.Path || (haveTargets && p.reader.target == other.reader.target)
}

// isLevelWith reports whether two pools have accepted the same part of their file.
func (p *pool) isLevelWith(other *pool) bool {
	follows := func(p *pool) bool { return p.fault == "" && !p.paused && p.reader != nil && p.list == p.reader.List }
	return follows(p) && follows(other) && p.reader.offset == other.reader.offset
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
		isHeld := p.peer(newerProcess).Obey(k.own(p), h.Tenant, h.Version, p.fault == "")
		k.apply(p, mono.Now())
		return isHeld
	}
	return true
}
