package config

import (
	"slices"
	"strings"
	"time"

	"roost/internal/core"
)

// The configuration only names a tenants file. Package tenantfile reads it, so that neither can keep the other from applying.

// tenantsValues holds the settings of a pool's tenants file.
type tenantsValues struct {
	tenants     value
	tenantsFile core.TenantsFile
}

func (p *poolDraft) tenantsSetting(d *decoder) setting {
	read := func(v value) {
		p.tenants = v
		p.tenantsFile.Path = d.fileName(v)
	}
	return setting{name: "tenants", kind: "file", ifWritten: true, read: read,
		doc: "With `keeps: data`: a file with two columns, a tenant and its node. Only append to it; new lines apply at once. Without `shards`, a tenant that it does not list is refused. See [Tenants and repositories](../uses/stores.md#tenants-and-repositories)."}
}

func (p *poolDraft) moveWaitSetting(d *decoder) setting {
	return d.duration("move_wait", "30s", 0, 10*time.Minute, &p.tenantsFile.MoveWait,
		"With `tenants`: how long a request or connection of a held tenant waits before it is refused.")
}

// moveWait returns the pool's block if that has move_wait. With a value of its own, the setting could not share its default among pools.
func (p *poolDraft) moveWait() value {
	if p.block.contains("move_wait") {
		return p.block
	}
	return value{}
}

// checkTenants completes the settings of the tenants file of a pool that keeps data.
func (p *poolDraft) checkTenants(d *decoder) {
	in := &p.conf.Intent
	if p.tenantsFile.Path == "" {
		if p.moveWait().isExplicit() && !p.tenants.written() {
			d.fail(p.moveWait(), CodeConflict, "leave it out, or write tenants: FILE", "move_wait applies only to a pool with a tenants file")
		}
		p.block.dropEffective("move_wait")
		return
	}
	p.conf.Tenants = new(p.tenantsFile)
	in.Unhashed = !p.shards.written()
	isReserved := func(id core.NodeID) bool {
		return strings.EqualFold(string(id), string(core.HeldNode)) || strings.EqualFold(string(id), string(core.RemovedNode))
	}
	if slices.ContainsFunc(in.Shards, isReserved) || slices.ContainsFunc(in.Nodes, func(n core.Node) bool { return isReserved(n.ID) }) {
		d.fail(p.tenants, CodeConflict, "give that node another name", "a node cannot be named held or removed, because those words have a meaning in the tenants file")
	}
}

// spellTenants gives the tenants file of p the spelling of its routes' keys.
func (d *decoder) spellTenants(p *poolDraft, routes []*routeDraft) {
	var first *core.KeyProgram
	areHostNames := true
	for _, r := range routes {
		for i := range r.rt.Keys {
			k := &r.rt.Keys[i]
			if first == nil {
				first = k
			}
			if k.Decode != first.Decode || k.Lower != first.Lower {
				d.fail(r.key, CodeConflict, "give all keys of the pool the same decode and lower",
					"the keys of pool %s differ in decode or lower, so a name in its tenants file could stand for two tenants", p.conf.ID)
				return
			}
			isOtherPart := func(op core.KeyOp) bool { return op.From != core.FromHost && op.From != core.FromSNI }
			areHostNames = areHostNames && !slices.ContainsFunc(k.Ops, isOtherPart)
		}
	}
	if first != nil {
		p.conf.Tenants.Decode = first.Decode
		p.conf.Tenants.Lower = first.Lower || areHostNames
	}
}
