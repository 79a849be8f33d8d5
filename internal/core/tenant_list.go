package core

import (
	"time"
)

// These words stand in a tenants file in place of a node.
const (
	HeldNode    NodeID = "held"    // the tenant is being moved
	RemovedNode NodeID = "removed" // the tenant is refused, until it signs up again
)

// TenantsFile holds the settings of a pool's tenants file, which is read apart from the configuration.
type TenantsFile struct {
	Path     string        `setting:"tenants,local"`
	MoveWait time.Duration `setting:"move_wait"`
	// Decode and Lower are how the pool's routes spell their keys.
	Decode bool `setting:"-"`
	Lower  bool `setting:"-"`
}

// TenantList is what requests see of a pool's tenants file, and of the other balancers' files. It is immutable, except that Log grows.
type TenantList struct {
	Log      *TenantLog
	Unhashed bool // see Intent.Unhashed
	MoveWait time.Duration
	// Obstacle, unless it is NoObstacle, applies to the new requests of all tenants.
	Obstacle Obstacle
	// Claims has the tenants to which other balancers give a node by lines that Log lacks. A claim can only keep a
	// tenant from its node here. It never gives it one.
	Claims map[string]Claim
	// IsMoving is set while some tenants may have responses open at a node that they must leave.
	IsMoving bool
	// IsUnread is set while a reload has yet to read the file, so that Log says nothing about open connections.
	IsUnread bool
}

// NodeOf returns the node in a tenant's last line, which may be HeldNode or RemovedNode, or "" if it has none. d may be nil.
func (d *TenantList) NodeOf(tenant string) NodeID {
	if d != nil {
		if node, _ := d.Log.Find([]byte(tenant)); node != nil {
			return NodeID(node.Name)
		}
	}
	return ""
}

// Claim is another balancer's last line for a tenant.
type Claim struct {
	Node    NodeID `json:"node"`    // or HeldNode or RemovedNode; "" if several balancers disagree
	Version int    `json:"version"` // 1 for the tenant's first valid line, 2 for its second, and so on
}

// IsMove reports whether the line is part of a move, rather than a sign-up.
func (c Claim) IsMove() bool { return c.Version > 1 || c.Node == HeldNode }

// UnreadTenants returns the list of a pool whose file is about to be read. It makes all tenants wait.
func UnreadTenants(moveWait time.Duration) *TenantList {
	return &TenantList{Log: NewTenantLog(), MoveWait: moveWait, Obstacle: TenantHeld, IsUnread: true}
}

// Tenant is the place of a key in a pool that keeps data.
type Tenant struct {
	Name     NodeID  // of its node; "" if it has none
	Node     NodeRef // NoNode if it has none, or if the pool lacks that node
	IsListed bool    // it has a line in the tenants file
	IsPinned bool    // it has no line, but a pin
	// Obstacle is why this tenant may not use its node, or has none: TenantHeld, TenantUnknown or LayoutsDiffer.
	Obstacle Obstacle
}

// FindTenant returns the place of a key in p, which must keep data. d is the pool's list, or nil. hash is by p.Table.
func (p *PoolView) FindTenant(d *TenantList, key []byte, hash KeyHash) Tenant {
	if d == nil {
		return p.tenantByTable(hash)
	}
	var t Tenant
	switch node, _ := d.Log.Find(key); {
	case node != nil && NodeID(node.Name) == HeldNode:
		return Tenant{Node: NoNode, IsListed: true, Obstacle: TenantHeld}
	case node != nil && NodeID(node.Name) == RemovedNode:
		t = Tenant{Node: NoNode, IsListed: true, Obstacle: TenantUnknown}
	case node != nil:
		t = Tenant{Name: NodeID(node.Name), Node: p.listedNode(node), IsListed: true}
	case d.Unhashed && p.Table.Exception(hash) == nil:
		t = Tenant{Node: NoNode, Obstacle: TenantUnknown}
	default:
		t = p.tenantByTable(hash)
	}
	switch claim, isClaimed := d.Claims[string(key)]; {
	case !isClaimed, claim.Node == t.Name && t.Name != "", claim.Node == RemovedNode && t.Name == "":
	case claim.IsMove(), t.Name == "": // the lines are probably on their way
		t.Obstacle = TenantHeld
	default:
		t.Obstacle = LayoutsDiffer
	}
	return t
}

// NodeBeforeHold returns the node that has the data of a held tenant, or "" if the tenant is not held.
func (p *PoolView) NodeBeforeHold(d *TenantList, key []byte) NodeID {
	if d == nil {
		return ""
	}
	node, number := d.Log.Find(key)
	if node == nil || NodeID(node.Name) != HeldNode {
		return ""
	}
	if previous := d.Log.At(number).Previous; previous > 0 {
		return NodeID(d.Log.At(previous).Node.Name)
	}
	return p.tenantByTable(p.Table.Hash.Sum(key)).Name
}

func (p *PoolView) tenantByTable(hash KeyHash) Tenant {
	w := p.Table.Walk(hash)
	ref, _ := w.Next()
	if ref == NoNode {
		return Tenant{Node: NoNode}
	}
	return Tenant{Name: p.Nodes[ref].ID, Node: ref, IsPinned: w.Cause == Pin}
}

// listedNode returns the node of p that a tenants file names, or NoNode.
func (p *PoolView) listedNode(n *TenantNode) NodeRef {
	isIt := func(i int) bool { return p.Nodes[i].ID == NodeID(n.Name) && p.Nodes[i].Listed }
	if i := int(n.Hint.Load()); i < len(p.Nodes) && isIt(i) {
		return NodeRef(i)
	}
	for i := range p.Nodes {
		if isIt(i) {
			n.Hint.Store(uint32(i))
			return NodeRef(i)
		}
	}
	return NoNode
}

// RefusingState returns the state in which a node gets no requests of its tenants, or "". ref may be NoNode.
func (p *PoolView) RefusingState(ref NodeRef) string {
	if ref == NoNode {
		return "absent"
	}
	switch n := &p.Nodes[ref]; {
	case n.Unannounced || n.Addr == "":
		return "absent"
	case n.AdminState != AdminUp:
		return n.AdminState.String()
	case n.Declines && n.Health != Unhealthy:
		return "not ready"
	case !p.TriesTenantsAt(ref):
		return "unhealthy"
	}
	return ""
}
