package preview

import (
	"fmt"
	"strings"

	"roost/internal/core"
	"roost/internal/format/human"
)

// describeData describes a change in a pool that keeps data. Only a pin gives a key another node there.
func (c *comparison) describeData() []string {
	if c.key != "" {
		return c.describeDataPin()
	}
	served := func(p *core.PoolView) bool {
		return int(c.node) < len(p.Nodes) && p.Table.Roster[c.node].IsOpen() && !p.Nodes[c.node].Unannounced
	}
	const stays = "No key gets another node."
	switch was, is := served(&c.Before), served(&c.After); {
	case was == is:
		return []string{stays, c.describeOpen()}
	case hasTenantsFile(&c.After) && is:
		return []string{stays, fmt.Sprintf("%s serves the tenants that belong to it; a line in the tenants file gives it one.", c.name(c.node))}
	case hasTenantsFile(&c.After):
		return []string{stays, fmt.Sprintf("The requests of any tenants on %s are refused until it is back.", c.name(c.node)), c.describeOpen()}
	case !c.hasData(c.node) && is:
		return []string{stays, fmt.Sprintf("%s is not a shard, so it gets only the keys that you pin to it.", c.name(c.node))}
	case !c.hasData(c.node):
		return []string{stays, c.describeOpen()}
	case is:
		return []string{stays, fmt.Sprintf("%s serves its keys again.", c.name(c.node))}
	}
	return []string{stays, fmt.Sprintf("The requests for %s are refused until it is back.", c.describeKeysOf(c.node)), c.describeOpen()}
}

func (c *comparison) describeDataPin() []string {
	k := c.keyHash()
	from := c.Before.Table.Roster[c.Before.Table.FirstHome(k)].ID
	to := c.name(c.After.Table.FirstHome(k))
	if from == to {
		return []string{fmt.Sprintf("%q stays on %s.", c.key, to), c.describeUnhealthy()}
	}
	return []string{
		fmt.Sprintf("%q goes to %s instead of %s. Roost does not copy its data.", c.key, to, from),
		c.describeUnhealthy(),
		"No other key moves. Open requests and connections stay where they are.",
	}
}

func hasTenantsFile(p *core.PoolView) bool { return p.Live != nil && p.Live.Tenants.Load() != nil }

// hasData reports whether a node has slots or pinned keys after the change.
func (c *comparison) hasData(ref core.NodeRef) bool {
	return c.After.Table.HomeSlots()[ref] > 0 || c.pinsOn(ref) > 0
}

func (c *comparison) pinsOn(ref core.NodeRef) (n int) {
	for _, page := range c.After.Table.Pages {
		for _, ex := range page.Exceptions {
			if ex.Homes[0] == ref {
				n++
			}
		}
	}
	return n
}

// describeKeysOf names a node, and the part of the keys that it has.
func (c *comparison) describeKeysOf(ref core.NodeRef) string {
	t := c.After.Table
	var parts []string
	if slots := t.HomeSlots()[ref]; slots > 0 {
		parts = append(parts, human.PercentNonzero(float64(slots)/float64(t.Slots()))+" of the keys")
	}
	if pins := c.pinsOn(ref); pins > 0 {
		parts = append(parts, human.Count(pins, "pinned key"))
	}
	return fmt.Sprintf("%s (%s)", c.name(ref), strings.Join(parts, " and "))
}
