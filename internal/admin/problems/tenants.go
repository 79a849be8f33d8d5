package problems

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/format/columns"
	"roost/internal/format/human"
)

// lateAfter is how long another balancer's lines may take to arrive before that is a problem.
const lateAfter = 5 * time.Second

// tenantsFile reports the problems of a pool's tenants file.
func (f *finder) tenantsFile(p *core.PoolStatus) {
	if p.Data == nil || p.Data.Tenants == nil {
		return
	}
	d := p.Data.Tenants
	subject := poolSubject(p.ID, "")
	const restore = "Restore the file, and only append to it. If it is right as it is, run 'roost reload --remap'."
	switch {
	case d.Refused:
		f.errorf("tenants_file_failed", subject, "The tenants of pool %s are refused, because %s", p.ID, d.Fault).
			fix(restore + " An older file would send moved tenants back to their old copies.")
	case d.IsStalled:
		f.errorf("tenants_file_failed", subject, "Sign-ups and moves in pool %s do not apply, because %s", p.ID, d.Fault).
			fix("Check the disk or the share that has %s.", d.File)
	case d.Fault != "":
		f.errorf("tenants_file_failed", subject, "Sign-ups and moves in pool %s do not apply, because %s", p.ID, d.Fault).
			fix(restore + " With --dry-run, that lists the tenants which change.")
	}
	if len(d.Ignored) > 0 {
		f.warnf("tenant_lines_ignored", subject, "Some lines of %s are ignored, and later ones still apply", d.File).
			fix("Follow the advice for each line by appending. Do not correct them in place.").Details = d.Ignored
	}
	if len(d.Overdue) > 0 {
		f.overdueTenants(p, d.Overdue)
	}
	f.absentNodesOfTenants(p)
	for i := range d.Peers {
		f.otherTenants(p, &d.Peers[i])
	}
}

// overdueTenants reports the tenants that have been held for longer than move_wait.
func (f *finder) overdueTenants(p *core.PoolStatus, overdue []core.HeldTenant) {
	var names []string
	for _, t := range overdue {
		names = append(names, fmt.Sprintf("%q on %s", t.Name, t.Node))
	}
	first := overdue[0]
	callOff := strings.TrimSuffix(fmt.Sprintf("%s,%s,%s", columns.Quoted(first.Name), first.Node, first.Hold), ",")
	f.errorf("tenant_held", poolSubject(p.ID, ""), "Pool %s refuses tenants that have been held for longer than its move_wait: %s", p.ID, strings.Join(names, ", ")).
		since(first.Since).fix("Let the move finish, or run its command again if that has crashed. The line %s calls the oldest move off; its old copy must then accept writes again.", callOff)
}

// absentNodesOfTenants reports the nodes that only the tenants file names.
func (f *finder) absentNodesOfTenants(p *core.PoolStatus) {
	const most = 10
	absent := maps.Clone(p.Data.Tenants.ByNode)
	for _, n := range slices.Concat(p.Nodes, p.NotReady) {
		delete(absent, n.ID)
	}
	for _, id := range slices.Sorted(maps.Keys(absent))[:min(len(absent), most)] {
		f.errorf("shard_absent", poolSubject(p.ID, id), "Node %s of pool %s is absent, so %s", id, p.ID, refusedTenants(p, id)).
			fix("Add it under that name. If the name in the tenants file is wrong, run 'roost tenants move' for those tenants, with 'true' as the script.")
	}
}

func (f *finder) otherTenants(p *core.PoolStatus, peer *core.DirectoryPeer) {
	effect := "no tenant is refused for that"
	switch {
	case peer.BlocksAll:
		effect = "all tenants are refused, because its lines cannot be fetched"
	case peer.BlockedCount > 0:
		effect = "these tenants are refused here: " + quoteAll(peer.Blocked, peer.BlockedCount)
	}
	isRefusing := peer.BlocksAll || peer.BlockedCount > 0
	subject := poolSubject(p.ID, "")
	const confirm = " If that member's file is wrong, and the member is gone, run 'roost reload --remap' here."
	const sameFile = "Give all balancers the file that shows where the data is, and run 'roost reload --remap' where it replaces another."
	const differs = "The tenants file of pool %s differs from that of member %s; %s"
	const behind = "The tenants file of pool %s lacks lines that member %s has; %s"
	switch {
	case peer.Differs && isRefusing:
		f.errorf("tenants_differ", subject, differs, p.ID, peer.Member, effect).since(peer.Since).fix(sameFile + confirm)
	case peer.Differs:
		f.warnf("tenants_differ", subject, differs, p.ID, peer.Member, effect).since(peer.Since).fix(sameFile)
	case f.now.Sub(peer.Since) < lateAfter:
	case isRefusing:
		f.errorf("tenants_behind", subject, behind, p.ID, peer.Member, effect).since(peer.Since).fix("Bring this balancer's file up to date." + confirm)
	default:
		f.warnf("tenants_behind", subject, behind, p.ID, peer.Member, effect).since(peer.Since).fix("Bring this balancer's file up to date.")
	}
}

// quoteAll lists the first names of count.
func quoteAll(names []string, count int) string {
	var quoted []string
	for _, name := range names {
		quoted = append(quoted, strconv.Quote(name))
	}
	text := strings.Join(quoted, ", ")
	if count > len(names) {
		text += fmt.Sprintf(" and %s more", human.Thousands(count-len(names)))
	}
	return text
}
