package intent

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"roost/internal/core"
)

const (
	// MaxPins is the maximum number of pins per pool created through the API. More manual placement
	// than that calls for a separate pool.
	MaxPins = 10_000
	// MaxEdits is the maximum total number of edited nodes, weights, holds and pins in all pools. A
	// change writes only the edits that it touches, but all edits are read at startup and held in
	// memory, at about 100 bytes each.
	MaxEdits = 100_000
	// MaxDeadline is the longest allowed drain deadline. Anything over a year is effectively no
	// deadline.
	MaxDeadline = 365 * 24 * time.Hour
)

// causeOperator is the cause of holds that operators set.
const causeOperator = "operator"

// Apply applies one change to the edits e, which it does not modify and which may be nil. It
// returns e itself if nothing changes. Otherwise it returns new edits with the next Rev that share
// their unchanged parts with e. The error is a *core.ChangeError. Merge applies every change that
// Apply accepts. starting lists the nodes of the pool that have yet to pass their health checks.
func Apply(cfg *core.Config, e *core.Edits, listed []core.Listing, c core.Change, starting ...core.NodeID) (*core.Edits, error) {
	id := c.On()
	i := slices.IndexFunc(cfg.Pools, func(p core.Pool) bool { return p.ID == id })
	if i < 0 {
		return nil, refuse(core.CodeNoPool, "there is no pool %s; to see them: roost pools ls", quoted(string(id)))
	}
	before := editsOf(e, id)
	listed = slices.DeleteFunc(slices.Clone(listed), func(l core.Listing) bool { return l.Pool != id })
	a := applier{merger: merge(&cfg.Pools[i], before, listed, nil), conf: &cfg.Pools[i], edits: before, listed: listed, starting: starting}
	if len(cfg.Pools) > 1 {
		a.flag = " --pool " + string(id)
	}
	changed, err := a.apply(c)
	switch {
	case err != nil:
		return nil, err
	case !changed:
		return e, nil
	case countEdits(a.edits) > countEdits(before) && countAllEdits(e) >= MaxEdits:
		return nil, refuse(core.CodeBadChange, "there are %d changes already, which is the limit; undo some, or write them into the configuration", MaxEdits)
	}
	next := &core.Edits{}
	if e != nil {
		*next = *e
	}
	next.Rev++
	next.Pools = maps.Clone(next.Pools)
	if next.Pools == nil {
		next.Pools = map[core.PoolID]core.PoolEdits{}
	}
	next.Pools[id] = a.edits
	if isEmpty(a.edits) {
		delete(next.Pools, id)
	}
	return next, nil
}

func countAllEdits(e *core.Edits) (n int) {
	if e != nil {
		for _, p := range e.Pools {
			n += countEdits(p)
		}
	}
	return n
}

func refuse(code, format string, args ...any) *core.ChangeError {
	return &core.ChangeError{Code: code, Text: fmt.Sprintf(format, args...)}
}

// applier applies one change to the edits of one pool.
type applier struct {
	merger // the merged pool before the change
	conf   *core.Pool
	listed []core.Listing // the listings for this pool
	edits  core.PoolEdits // shared with the previous edits, so copy before writing
	flag   string         // --pool flag for the commands suggested in errors

	starting []core.NodeID
}

func (a *applier) apply(c core.Change) (changed bool, err error) {
	if err := a.checkDataChange(c); err != nil {
		return false, err
	}
	switch c := c.(type) {
	case core.AddNode:
		return a.addNode(c.Node)
	case core.RemoveNode:
		return a.removeNode(c.Node)
	case core.SetWeight:
		return a.setWeight(c.Node, c.Weight)
	case core.SetHold:
		return a.setHold(c.Node, c.Hold, c.Force)
	case core.LiftHold:
		return a.liftHold(c.Node)
	case core.SetPin:
		if program := a.conf.ServedBy; program != "" {
			return false, refuse(core.CodeBadChange, "%s serves pool %s and places keys by its own hash, so a pin would have no effect", program, quoted(string(a.conf.ID)))
		}
		return a.setPin(c.Pin)
	case core.RemovePin:
		return a.removePin(c.Key)
	case core.SetHomes:
		return a.setHomes(c.Homes)
	}
	return false, nil
}

func (a *applier) noNode(id core.NodeID) error {
	return refuse(core.CodeNoNode, "pool %s has no node %s; to see them: roost nodes ls%s", quoted(string(a.pool.ID)), quoted(string(id)), a.flag)
}

func (a *applier) addNode(n core.Node) (bool, error) {
	if a.pool.Announced {
		return false, refuse(core.CodeBadChange, "pool %s is an announced service: only its agents can add nodes", quoted(string(a.pool.ID)))
	}
	n.Sources = nil
	n.Holds = nil
	n.Ports = addPorts(nil, n.Ports)
	n.Public = strings.ToLower(strings.Trim(n.Public, "[]"))
	completeAddress(&n, &a.pool)
	if why := cmp.Or(nodeProblem(&n, a.pool.Settings.AllowLinkLocal), missingPort(&n, &a.pool)); why != "" {
		return false, refuse(core.CodeBadChange, "node %s cannot be added: %s", quoted(string(n.ID)), why)
	}
	mine, found := findNode(a.edits.Nodes, n.ID)
	switch {
	case found && sameNode(&a.edits.Nodes[mine], &n):
		return false, nil
	case found:
		return false, a.nodeExists(&a.edits.Nodes[mine], &n, "the API")
	}
	if have := a.node(n.ID); have != nil && !have.IsAbsent() {
		if sameNode(have, &n) {
			// The node already exists as requested. A second listing would outlive its removal from
			// the configuration.
			return false, nil
		}
		return false, a.nodeExists(have, &n, sourceName(have))
	}
	if i := slices.IndexFunc(a.pool.Intent.Nodes, func(o core.Node) bool { return o.Addr == n.Addr }); i >= 0 {
		return false, refuse(core.CodeNodeExists, "address %s is already used by node %s of pool %s; a node can have only one name", n.Addr,
			quoted(string(a.pool.Intent.Nodes[i].ID)), quoted(string(a.pool.ID)))
	}
	if len(a.pool.Intent.Nodes) >= core.MaxNodes || len(a.edits.Nodes) >= core.MaxNodes {
		return false, refuse(core.CodeBadChange, "pool %s has %d nodes, which is the limit; make another pool", quoted(string(a.pool.ID)), core.MaxNodes)
	}
	a.edits.Nodes = slices.Insert(slices.Clone(a.edits.Nodes), mine, n)
	return true, nil
}

// sameNode reports whether two nodes have the same settings.
func sameNode(a, b *core.Node) bool {
	return a.ID == b.ID && a.Addr == b.Addr && a.Weight == b.Weight && a.Zone == b.Zone && a.Host == b.Host && a.Sleeps == b.Sleeps &&
		a.Public == b.Public && maps.Equal(a.Ports, b.Ports)
}

// nodeExists returns the error for adding a node that already exists with different settings.
func (a *applier) nodeExists(have, requested *core.Node, source string) error {
	id := quoted(string(have.ID))
	switch {
	case have.Addr != requested.Addr:
		return refuse(core.CodeNodeExists, "node %s already exists at %s, listed by %s; use another name, or remove the existing node first", id, have.Addr, source)
	case have.Weight != requested.Weight:
		return refuse(core.CodeNodeExists, "node %s already exists with another weight, listed by %s; to change the weight: roost nodes weight%s %s WEIGHT", id, source, a.flag, have.ID)
	}
	return refuse(core.CodeNodeExists, "node %s already exists with other properties, listed by %s; remove the existing node first", id, source)
}

// findNode returns the index of a node in a sorted slice, or its insertion point, and whether it
// was found.
func findNode(nodes []core.Node, id core.NodeID) (int, bool) {
	return slices.BinarySearchFunc(nodes, id, func(n core.Node, id core.NodeID) int { return cmp.Compare(n.ID, id) })
}

func (a *applier) removeNode(id core.NodeID) (bool, error) {
	mine, found := findNode(a.edits.Nodes, id)
	if other := a.listedElsewhere(id); other != nil {
		return false, refuse(core.CodeListedElsewhere, "node %s of pool %s is listed by %s; remove it there, or disable it: roost nodes down%s %s", quoted(string(id)),
			quoted(string(a.pool.ID)), sourceName(other), a.flag, id)
	}
	if n := a.node(id); n != nil && n.IsAbsent() {
		return false, refuse(core.CodeListedElsewhere, "node %s of pool %s is already absent; it is shown while shards or a pin names it",
			quoted(string(id)), quoted(string(a.pool.ID)))
	}
	if !found {
		return false, a.noNode(id)
	}
	if a.isLastAvailable(id) {
		return false, refuse(core.CodeLastNode, "node %s is the last available node of pool %s: without it every request there fails; drain it first, with --force",
			quoted(string(id)), quoted(string(a.pool.ID)))
	}
	a.edits.Nodes = slices.Delete(slices.Clone(a.edits.Nodes), mine, mine+1)
	// A later node with this name is a new node, so drop its weight and hold. Pins belong to their
	// keys and are kept.
	a.edits.Weights = without(a.edits.Weights, id)
	a.edits.Holds = without(a.edits.Holds, id)
	return true, nil
}

// listedElsewhere returns the node as listed by a source other than the API, even if that listing
// is not in effect. It returns nil if there is none.
func (a *applier) listedElsewhere(id core.NodeID) *core.Node {
	others := listedNodes(a.conf, core.PoolEdits{}, a.listed)
	if i := slices.IndexFunc(others, func(o listedNode) bool { return o.ID == id }); i >= 0 {
		return &others[i].Node
	}
	return nil
}

func (a *applier) setWeight(id core.NodeID, weight uint32) (bool, error) {
	was, set := a.edits.Weights[id]
	switch {
	case weight > core.MaxWeight:
		return false, refuse(core.CodeBadChange, "weight must be at most %d", core.MaxWeight/core.WeightOne)
	case a.node(id) == nil && (weight > 0 || !set):
		return false, a.noNode(id)
	case weight == was:
		return false, nil
	case weight == 0:
		a.edits.Weights = without(a.edits.Weights, id)
	default:
		a.edits.Weights = with(a.edits.Weights, id, weight)
	}
	return true, nil
}

func (a *applier) setHold(id core.NodeID, h core.Hold, force bool) (bool, error) {
	h.Cause = causeOperator
	was, held := a.edits.Holds[id]
	switch {
	case h.Kind != core.Draining && h.Kind != core.Down:
		return false, refuse(core.CodeBadChange, "invalid hold: it must either drain the node or take it down")
	case h.Kind == core.Down && h.Deadline != 0:
		return false, refuse(core.CodeBadChange, "cannot take a node down with a deadline: its connections are closed at once; to give them until the deadline: roost nodes drain%s %s", a.flag, id)
	case h.Deadline < 0 || h.Deadline > MaxDeadline:
		return false, refuse(core.CodeBadChange, "a drain's deadline must be above zero and at most a year; without one, connections may stay open indefinitely")
	case a.node(id) == nil:
		return false, a.noNode(id)
	case held && was.Kind == h.Kind && was.Deadline == h.Deadline:
		return false, nil // keep the existing hold, so that a repeated request does not extend the deadline
	case !force && a.isLastAvailable(id):
		return false, refuse(core.CodeLastNode, "node %s is the last available node of pool %s: without it every request there fails; use --force to do it anyway",
			quoted(string(id)), quoted(string(a.pool.ID)))
	}
	a.edits.Holds = with(a.edits.Holds, id, h)
	return true, nil
}

// isLastAvailable reports whether a node is the only one in its pool whose holds allow new
// requests, or the only healthy one of those.
func (a *applier) isLastAvailable(id core.NodeID) bool {
	healthy := !slices.Contains(a.starting, id)
	open := func(n *core.Node) bool {
		isWorse := healthy && slices.Contains(a.starting, n.ID)
		return core.AdminStateOf(n.Holds) < core.AdminDraining && !isWorse && !n.IsAbsent()
	}
	for i := range a.pool.Intent.Nodes {
		if n := &a.pool.Intent.Nodes[i]; n.ID != id && open(n) {
			return false
		}
	}
	n := a.node(id)
	return n != nil && open(n)
}

func (a *applier) liftHold(id core.NodeID) (bool, error) {
	if n := a.node(id); n != nil && slices.ContainsFunc(n.Holds, func(h core.Hold) bool { return h.Cause == core.CauseConfiguration }) {
		return false, refuse(core.CodeListedElsewhere, "the configuration drains node %s of pool %s; remove its drain: true from the file of every balancer",
			quoted(string(id)), quoted(string(a.pool.ID)))
	}
	if _, held := a.edits.Holds[id]; !held {
		if a.node(id) == nil {
			return false, a.noNode(id)
		}
		return false, nil
	}
	a.edits.Holds = without(a.edits.Holds, id)
	return true, nil
}

func (a *applier) setPin(p core.PinIntent) (bool, error) {
	if why := pinProblem(&p); why != "" {
		return false, refuse(core.CodeBadChange, "key %s cannot be pinned: %s", quoted(p.Key), why)
	}
	for _, id := range p.Nodes {
		if a.node(id) == nil {
			return false, a.noNode(id)
		}
	}
	i, found := a.findPin(p.Key)
	switch {
	case found && comparePins(a.edits.Pins[i], p) == 0:
		return false, nil
	case !found && len(a.edits.Pins) >= MaxPins:
		return false, refuse(core.CodeBadChange, "pool %s has %d pins, which is the limit; use another pool for more", quoted(string(a.pool.ID)), MaxPins)
	}
	p.Nodes = slices.Clone(p.Nodes)
	pins := slices.Clone(a.edits.Pins)
	if found {
		pins[i] = p
	} else {
		pins = slices.Insert(pins, i, p)
	}
	a.edits.Pins = pins
	return true, nil
}

func (a *applier) findPin(key string) (int, bool) {
	return slices.BinarySearchFunc(a.edits.Pins, key, func(p core.PinIntent, key string) int { return cmp.Compare(p.Key, key) })
}

func (a *applier) removePin(key string) (bool, error) {
	i, found := a.findPin(key)
	if !found {
		if slices.ContainsFunc(a.conf.Intent.Pins, func(p core.PinIntent) bool { return p.Key == key }) {
			return false, refuse(core.CodeListedElsewhere, "the configuration pins key %s of pool %s; remove the pin there, or override it with another: roost keys pin%s KEY NODE...",
				quoted(key), quoted(string(a.pool.ID)), a.flag)
		}
		return false, refuse(core.CodeNoPin, "pool %s has no pin of key %s; to see them: roost keys ls%s", quoted(string(a.pool.ID)), quoted(key), a.flag)
	}
	a.edits.Pins = slices.Delete(slices.Clone(a.edits.Pins), i, i+1)
	return true, nil
}

func (a *applier) setHomes(homes uint8) (bool, error) {
	if homes > core.MaxHomes {
		return false, refuse(core.CodeBadChange, "the number of homes must be 1 to %d; to give one key more, pin it: roost keys pin%s", core.MaxHomes, a.flag)
	}
	changed := homes != a.edits.Homes
	a.edits.Homes = homes
	return changed, nil
}

// with returns a copy of m in which k maps to v.
func with[V any](m map[core.NodeID]V, k core.NodeID, v V) map[core.NodeID]V {
	next := make(map[core.NodeID]V, len(m)+1)
	maps.Copy(next, m)
	next[k] = v
	return next
}

// without returns a copy of m without k, or nil if the copy would be empty.
func without[V any](m map[core.NodeID]V, k core.NodeID) map[core.NodeID]V {
	next := maps.Clone(m)
	delete(next, k)
	if len(next) == 0 {
		return nil
	}
	return next
}
