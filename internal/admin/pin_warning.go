package admin

import (
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/format/human"
)

// pinWarning returns the reasons why a pin by command may not have the intended effect, or "".
func (s *Server) pinWarning(pool core.PoolID, key string) string {
	var warnings []string
	if s.options.Key != nil {
		k, _ := s.options.Key(pool, key) // fails only for a pool of another balancer, whose routes are unknown
		warnings = append(warnings, k.Warning)
	}
	if s.options.Status != nil {
		warnings = append(warnings, dataPinWarnings(new(s.options.Status()), pool)...)
	}
	return strings.Join(slices.DeleteFunc(warnings, func(w string) bool { return w == "" }), "; ")
}

// dataPinWarnings returns the ways in which a tenant could leave the node of its pin, if the pool stores data.
func dataPinWarnings(s *core.Status, pool core.PoolID) (warnings []string) {
	storesData := func(p core.PoolStatus) bool {
		return p.ID == pool && (p.Data != nil || (p.Moves != nil && p.Moves.StoresData))
	}
	if !slices.ContainsFunc(s.Pools, storesData) {
		return nil
	}
	var unreachable []string
	for _, m := range s.Members.Members {
		isOtherBalancer := m.ID != s.Members.Self && strings.Contains(m.Roles, core.Balancer.String())
		if isOtherBalancer && !m.Heard {
			unreachable = append(unreachable, string(m.ID))
		}
	}
	warnings = append(warnings, "a pin by command is lost with the state of the balancers that have it: add it to the pool's pins in the file")
	if len(unreachable) > 0 {
		warnings = append(warnings, "until the pin reaches "+human.FirstFew(unreachable)+", the key keeps its previous node there")
	}
	return warnings
}

// unpinWarning returns a reminder if the pool keeps data, or else "".
func (s *Server) unpinWarning(pool core.PoolID) string {
	keepsData := func(p core.PoolStatus) bool { return p.ID == pool && p.Data != nil }
	if s.options.Status == nil || !slices.ContainsFunc(s.options.Status().Pools, keepsData) {
		return ""
	}
	return "on each balancer, the key now follows its pin in the file, or else its shard: check with 'roost keys where' that this node has its data"
}
