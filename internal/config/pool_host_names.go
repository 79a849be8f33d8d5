package config

import (
	"strconv"

	"roost/internal/core"
)

// findHostNames sets the HostNames of the pools whose keys must stay on one server. A node stays one node if it
// has a name of its own, or if its host name is needed to reach it.
func (f *configDraft) findHostNames() {
	authenticates := map[core.PoolID]bool{} // a subrequest has the node's address as its Host
	for _, r := range f.routes {
		if r.rt.Auth != nil && r.rt.Auth.Host == "" {
			authenticates[r.rt.Auth.PoolID] = true
		}
	}
	for _, p := range f.pools {
		s := &p.conf.Settings
		verifiesHost := s.TLS != nil && s.TLS.ServerName == ""
		if s.Keeps == core.KeepsCache || s.Keeps == core.KeepsData || verifiesHost || authenticates[p.conf.ID] {
			continue
		}
		for i := range p.conf.Intent.Nodes {
			if n := &p.conf.Intent.Nodes[i]; n.IsNamedByHost() {
				host, port := core.SplitHostName(n.Addr)
				p.conf.HostNames = append(p.conf.HostNames, core.NodeSource{Scheme: core.HostScheme, Name: host, Port: strconv.Itoa(int(port))})
			}
		}
	}
}
