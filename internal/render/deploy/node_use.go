package deploy

import (
	"context"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"

	"roost/internal/core"
	"roost/internal/render"
)

// A program such as nginx uses a drained node until it has loaded the new file, and its old workers have finished their
// requests. It reports neither, so its connections are counted in the kernel.

// Use returns how the programs still use a node, or nil if none of them serves its pool.
func (f *Files) Use(ctx context.Context, pool core.PoolID, node *core.NodeStatus) *core.ProxyUse {
	cfg := f.o.Config()
	targets := slices.DeleteFunc(slices.Clone(*f.targets.Load()), func(t *target) bool { return !t.serves(cfg, pool) })
	if len(targets) == 0 {
		return nil
	}
	use := &core.ProxyUse{}
	isDraining := false // in some file; a node that is left out has lost its sessions
	for _, t := range targets {
		status := f.o.Status()
		render.TakeDownDead(status.Pools, t.name)
		wanted := nodeIn(render.WithNodes(cfg, status.Pools).Pools, pool, node.ID)
		if inForce := t.inForce.Load(); inForce == nil || !sameNode(nodeIn(*inForce, pool, node.ID), wanted) {
			use.Pending = append(use.Pending, t.name)
		}
		isDraining = isDraining || core.AdminStateOf(wanted.Holds) == core.AdminDraining
	}
	if node.AdminState != core.AdminUp.String() {
		use.Connections = len(findConnections(f.addressesOf(ctx, node), targets))
	}
	if isDraining {
		use.Sessions = f.sessionsAt(cfg, nodeKey{pool, node.ID}, time.Now())
	}
	return use
}

// serves reports whether the program may send requests to a pool. A template may use any.
func (t *target) serves(cfg *core.Config, pool core.PoolID) bool {
	i := slices.IndexFunc(cfg.Render, t.isFor)
	if i < 0 {
		return false
	}
	usesPool := func(r *core.Route) bool { return r.PoolID == pool || (r.Auth != nil && r.Auth.PoolID == pool) }
	return cfg.Render[i].TemplateFile != "" || slices.ContainsFunc(cfg.Listeners, func(l core.Listener) bool {
		return slices.Contains(cfg.Render[i].Listeners, l.Name) && slices.ContainsFunc(l.Routes, usesPool)
	})
}

// nodeIn returns a node of a pool, or the zero value.
func nodeIn(pools []core.Pool, pool core.PoolID, id core.NodeID) core.Node {
	if i := slices.IndexFunc(pools, func(p core.Pool) bool { return p.ID == pool }); i >= 0 {
		for _, n := range pools[i].Intent.Nodes {
			if n.ID == id {
				return n
			}
		}
	}
	return core.Node{}
}

// addressesOf returns the TCP addresses of all ports of a node.
func (f *Files) addressesOf(ctx context.Context, node *core.NodeStatus) map[netip.AddrPort]bool {
	all := map[netip.AddrPort]bool{}
	add := func(address string) {
		host, service, _ := net.SplitHostPort(address)
		port, err := strconv.ParseUint(service, 10, 16)
		if err != nil { // a unix socket
			return
		}
		ip, err := netip.ParseAddr(host)
		ips := []netip.Addr{ip}
		if err != nil && f.o.LookUp != nil {
			ips, _ = f.o.LookUp(ctx, host, 0) // the program cannot have connected to a name without addresses
		}
		for _, ip := range ips {
			all[netip.AddrPortFrom(ip.Unmap(), uint16(port))] = true
		}
	}
	add(node.Address)
	for _, address := range node.Ports {
		add(address)
	}
	return all
}

// tcpEstablished is the number of that state in /proc/net/tcp.
const tcpEstablished = 1

// findConnections returns the established connections of the programs to some addresses, by inode. Without /proc, it finds none.
func findConnections(to map[netip.AddrPort]bool, programs []*target) map[uint64]netip.AddrPort {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil
	}
	//lint:ignore SA1019 Netlink is faster, but needs a parser of our own, and this runs only during a drain.
	v4, _ := proc.NetTCP()
	//lint:ignore SA1019 As above.
	v6, _ := proc.NetTCP6() // fails if IPv6 is off
	var owners *socketOwners
	found := map[uint64]netip.AddrPort{}
	for _, c := range slices.Concat(v4, v6) {
		ip, _ := netip.AddrFromSlice(c.RemAddr)
		peer := netip.AddrPortFrom(ip.Unmap(), uint16(c.RemPort))
		if c.St != tcpEstablished || !to[peer] {
			continue
		}
		if owners == nil {
			owners = findOwners(proc, programs)
		}
		if owners.mayOwn(c.Inode, c.UID) {
			found[c.Inode] = peer
		}
	}
	return found
}

// socketOwners tells the sockets of the programs from those of others, such as a monitor, as far as this process can see.
type socketOwners struct {
	own, theirs map[uint64]bool // by inode
	users       map[uint64]bool // of the programs' processes whose sockets cannot be read
	isKnown     bool            // some process of the programs is visible
}

func findOwners(proc procfs.FS, programs []*target) *socketOwners {
	o := &socketOwners{own: map[uint64]bool{}, theirs: map[uint64]bool{}, users: map[uint64]bool{}}
	all, _ := proc.AllProcs()
	for _, p := range all {
		name, _ := p.Comm()
		switch {
		case p.PID == os.Getpid():
			addSockets(o.own, p)
		case slices.ContainsFunc(programs, func(t *target) bool { return strings.HasPrefix(name, t.name) }):
			o.isKnown = true
			if addSockets(o.theirs, p) == nil {
				continue
			}
			if status, err := p.NewStatus(); err == nil {
				o.users[status.UIDs[1]] = true // the effective one
			}
		}
	}
	return o
}

func addSockets(inodes map[uint64]bool, p procfs.Proc) error {
	links, err := p.FileDescriptorTargets()
	for _, link := range links {
		if number, ok := strings.CutPrefix(link, "socket:["); ok {
			inode, _ := strconv.ParseUint(strings.TrimSuffix(number, "]"), 10, 64)
			inodes[inode] = true
		}
	}
	return err
}

func (o *socketOwners) mayOwn(inode, user uint64) bool {
	return !o.own[inode] && (!o.isKnown || o.theirs[inode] || o.users[user])
}
