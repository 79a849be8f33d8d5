package cli

import (
	"fmt"
	"maps"
	"slices"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/format/human"
	"roost/internal/plan/tenants"
	"roost/internal/serve/tenantfile"
)

// checkTenants reads the tenants files of cfg as a balancer does.
func checkTenants(cfg *core.Config) (all config.Diagnostics) {
	for i := range cfg.Pools {
		if cfg.Pools[i].Tenants != nil {
			all = append(all, checkTenantsOf(&cfg.Pools[i])...)
		}
	}
	return all
}

func checkTenantsOf(p *core.Pool) (all config.Diagnostics) {
	report := func(severity config.Severity, line int, message, fix string) {
		all = append(all, config.Diagnostic{Severity: severity, Code: config.CodeFile, File: p.Tenants.Path, Line: line, Col: min(line, 1),
			Path: "pools." + string(p.ID) + ".tenants", Message: message, Fix: fix})
	}
	r, err := tenantfile.Read(tenantfile.SettingsOf(p, nil), mono.Now())
	if err != nil {
		report(config.Error, 0, fmt.Sprintf("the tenants cannot be read: %v", err), "create the file, which may be empty")
		return all
	}
	ignored := r.Ignored
	if line, ok := r.Unfinished(); ok {
		ignored = append(ignored, line)
	}
	for _, line := range ignored {
		report(config.Warning, line.Line, "this line is ignored: "+line.Cause, line.Fix)
	}
	if len(p.Sources) > 0 || !p.NoAgents {
		return all
	}
	const mostNodes = 10
	var absent []string
	refused := 0
	counts := tenants.Own{List: r.List, Placed: func(string) core.NodeID { return "" }}.CountByNode()
	for _, id := range slices.Sorted(maps.Keys(counts)) {
		if !slices.ContainsFunc(p.Intent.Nodes, func(node core.Node) bool { return node.ID == id }) {
			absent = append(absent, fmt.Sprintf("%q", id))
			refused += counts[id]
		}
	}
	if absent != nil {
		report(config.Warning, 0, fmt.Sprintf("the pool has no node %s, which refuses %s", human.FirstFew(absent[:min(len(absent), mostNodes)]), human.Count(refused, "tenant")),
			"add the node, or give those tenants another with 'roost tenants move'")
	}
	return all
}
