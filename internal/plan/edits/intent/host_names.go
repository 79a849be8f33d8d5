package intent

import (
	"slices"
	"strings"

	"roost/internal/core"
)

// replaceHostNames removes each node whose host name is also listed as its addresses; see core.Pool.HostNames. Those
// get the node's settings.
func replaceHostNames(offers []listedNode) []listedNode {
	byName := map[string][]*listedNode{}
	for i := range offers {
		if o := &offers[i]; len(o.Sources) > 0 {
			if address, ok := strings.CutPrefix(o.Sources[0].Kind, core.HostScheme+":"); ok {
				byName[address] = append(byName[address], o)
			}
		}
	}
	if len(byName) == 0 {
		return offers
	}
	isReplaced := func(o listedNode) bool { return byName[o.Addr] != nil && o.IsNamedByHost() }
	for _, named := range slices.Backward(offers) { // the first offer has precedence
		if !isReplaced(named) {
			continue
		}
		for _, o := range byName[named.Addr] {
			o.Weight = named.Weight
			o.Zone = named.Zone
			o.Ports = named.Ports
			o.Holds = slices.Concat(o.Holds, named.Holds)
		}
	}
	return slices.DeleteFunc(offers, isReplaced)
}
