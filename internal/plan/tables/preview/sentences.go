package preview

import (
	"fmt"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/format/human"
)

// maxNamed is the maximum number of nodes named in a sentence.
const maxNamed = 3

func (c *comparison) sentences() []string {
	var lines []string
	switch {
	case c.Next == c.Edits:
		return []string{"Nothing changes: this is already the current state."}
	case c.After.Table.Sharded:
		return withoutEmpty(c.describeData())
	case c.key != "":
		lines = []string{c.describeKey()}
	case c.drainsInSteps():
		lines = c.describeSteps()
	case c.After.KeepsSessions():
		lines = c.describeSessions()
	default:
		lines = []string{c.describeMoved(), c.describeDestinations(), c.describeStranded(), c.describePins()}
	}
	lines = append(lines, describeGroups(c.Groups, c.After.Settings.Moves)...)
	lines = append(lines, c.describeUnhealthy(), strings.TrimSpace(c.describeOthers()+" "+c.describeOpen()), c.describeRebalance(), c.describeFilling(), c.describeUncertainty())
	return withoutEmpty(lines)
}

func withoutEmpty(lines []string) []string {
	return slices.DeleteFunc(lines, func(line string) bool { return line == "" })
}

func (c *comparison) describeKey() string {
	k := c.keyHash()
	switch from, to := c.nodeOf(&c.Before, k), c.nodeOf(&c.After, k); {
	case to == core.NoNode || unhealthy(&c.After, to):
		return fmt.Sprintf("%q is left without a healthy home.", c.key)
	case from == core.NoNode:
		return fmt.Sprintf("%q goes to %s.", c.key, c.name(to))
	case from != to:
		return fmt.Sprintf("%q moves from %s to %s. Its next request may be cold.", c.key, c.name(from), c.name(to))
	case c.homesDiffer(k):
		return fmt.Sprintf("%q stays on %s. Its list of homes becomes: %s.", c.key, c.name(to), list(c.names(c.after)))
	default:
		return fmt.Sprintf("%q stays on %s.", c.key, c.name(to))
	}
}

func (c *comparison) describeSteps() []string {
	node := c.name(c.node)
	conns := 0
	groups := 0
	for _, n := range c.Loads {
		if n.ID == node {
			conns = n.Connections
			groups = n.Groups
		}
	}
	if c.After.Settings.Moves.WhenIdle {
		return []string{fmt.Sprintf("%s gets no new keys. Its %s until idle.", node, human.Plural(groups, "key in use stays", "keys in use stay"))}
	}
	leaving := c.subject(c.keys.later, c.slots.later, "leaves", "leave")
	if c.Groups != nil { // they are counted on all balancers, so a count of this balancer's keys would contradict them
		leaving = "Groups leave"
	}
	return []string{
		fmt.Sprintf("%s %s in steps, not at once.", leaving, node),
		fmt.Sprintf("Its %s group by group to the least loaded nodes, about %s a second to each.",
			human.Plural(conns, "long connection moves", "long connections move"), human.Thousands(c.After.Settings.Moves.Rate)),
		"Unused keys go first, sleeping groups and pinned keys last.",
	}
}

func (c *comparison) movesAny() bool { return c.slots.moved+c.exceptions.moved > 0 }

func (c *comparison) describeMoved() string {
	keys := c.keys.moved - c.keys.stranded
	slots := c.slots.moved - c.slots.stranded
	moved := c.subject(keys, slots, "gets", "get") + " a new home."
	switch {
	case keys > 0:
		whose := "Their"
		cold := "may be" // the keys may still be warm on their new node
		if c.round(keys) == 1 {
			whose = "Its"
		}
		if _, hold := c.Change.(core.SetHold); hold {
			cold = "is"
		}
		return fmt.Sprintf("%s %s next request %s cold.", moved, whose, cold)
	case slots > 0 && c.Remembered != nil && c.keys.all > 0:
		return moved + " Keys in use stay on their remembered nodes."
	case slots > 0 && c.About:
		return moved + " No sampled key is in those slots."
	case slots > 0:
		return moved + " No key in those slots is in use on this balancer."
	case c.exceptions.moved > c.exceptions.stranded:
		return human.Plural(int(c.exceptions.moved-c.exceptions.stranded), "individually placed key gets", "individually placed keys get") + " a new home."
	case c.movesAny():
		return ""
	case c.InSteps:
		return "No key moves at once."
	case len(c.Slots) > 0:
		return fmt.Sprintf("No key moves. The list of homes changes in %s of the slots.", human.PercentNonzero(float64(len(c.Slots))/c.slots.all))
	}
	return "No key moves."
}

func (c *comparison) describeDestinations() string {
	var nodes []string
	named := 0.0
	for i, to := range c.To {
		amount := human.Thousands(to.Keys)
		if c.InUse == 0 {
			amount = human.PercentNonzero(to.Share)
		} else if c.About {
			amount = "about " + amount
		}
		if nodes = append(nodes, fmt.Sprintf("%s (%s)", to.Node, amount)); i < maxNamed {
			named += to.Share
		}
	}
	switch {
	case len(nodes) == 0:
		return ""
	case len(nodes) == 1 && c.To[0].Keys == 1:
		return fmt.Sprintf("It goes to %s.", c.To[0].Node)
	case c.About && len(c.slots.to) > len(nodes): // the sample is too small for details
		return fmt.Sprintf("They spread over up to %s nodes.", human.Thousands(len(c.slots.to)))
	case len(nodes) == 1:
		return fmt.Sprintf("They go to %s.", c.To[0].Node)
	case len(nodes) > maxNamed && named > c.Moved.Share/2:
		return "Most go to " + list(nodes) + "."
	}
	return "They go to " + list(nodes) + "."
}

func (c *comparison) describeStranded() string {
	if c.keys.stranded+c.slots.stranded == 0 {
		return ""
	}
	return c.subject(c.keys.stranded, c.slots.stranded, "is", "are") + " left without a healthy home."
}

// describePins reports only the number of pinned keys, because the text is displayed and a key may
// be a session cookie.
func (c *comparison) describePins() string {
	if len(c.Pins) == 0 {
		return ""
	}
	return fmt.Sprintf("The homes of %s change.", human.Plural(len(c.Pins), "pinned key", "pinned keys"))
}

// describeUnhealthy explains why a node will not receive the keys that the change assigns to it.
func (c *comparison) describeUnhealthy() string {
	ref := c.node
	if ex := c.After.Table.Exception(c.keyHash()); c.key != "" && ex != nil && len(ex.Homes) > 0 {
		ref = ex.Homes[0]
	}
	if ref == core.NoNode || c.After.Table.Roster[ref].Weight == 0 {
		return ""
	}
	if _, hold := c.Change.(core.SetHold); !hold && c.After.Table.Roster[ref].Closed {
		return fmt.Sprintf("%s is %s, and takes no keys for now.", c.name(ref), c.After.Nodes[ref].AdminState)
	}
	if unhealthy(&c.After, ref) {
		return fmt.Sprintf("%s is unhealthy, and serves no keys for now.", c.name(ref))
	}
	return ""
}

func (c *comparison) describeOthers() string {
	switch {
	case c.keys.others+c.slots.others > 0:
		return c.subject(c.keys.others, c.slots.others, "moves", "move") + " between other nodes."
	case c.exceptions.others > 0:
		return human.Plural(int(c.exceptions.others), "pinned key moves", "pinned keys move") + " between other nodes."
	case c.movesAny() && c.startsRebalance() && (c.InSteps || c.Stopped):
		return "No other key moves at once."
	case c.movesAny() || c.drainsInSteps() || c.key != "":
		return "No other key moves."
	}
	return ""
}

// describeOpen describes the effect on open requests and connections.
func (c *comparison) describeOpen() string {
	hold, held := c.Change.(core.SetHold)
	switch {
	case held && hold.Hold.Kind == core.Down:
		return "Open requests finish where they are; long connections there are closed."
	case held && hold.Hold.Deadline > 0:
		return fmt.Sprintf("Long connections that are still there after %v are closed.", hold.Hold.Deadline)
	case c.movesAny() && c.hasGroups() && !c.startsRebalance() && !c.After.Settings.Moves.WhenIdle:
		return "Long connections follow their keys."
	case held || c.movesAny():
		return "Open requests finish where they are."
	}
	return ""
}

func (c *comparison) describeRebalance() string {
	switch {
	case !c.startsRebalance():
		return ""
	case c.returning() > 0:
		return fmt.Sprintf("Then its own %s in steps.", human.Plural(c.returning(), "group returns", "groups return"))
	case c.After.Settings.Moves.WhenRequired:
		return "Existing groups stay on their nodes, unless you run 'roost rebalance start'."
	case c.Stopped:
		return "Groups with long connections stay until 'roost rebalance start'."
	}
	return "Then a rebalance evens out the nodes: groups with long connections move in steps."
}

// describeFilling describes how a broker that joins a pool with groups gets its share.
func (c *comparison) describeFilling() string {
	_, adds := c.Change.(core.AddNode)
	poolHasGroups := slices.ContainsFunc(c.Loads, func(n core.NodeLoad) bool { return n.Groups > 0 })
	if !adds || c.node == core.NoNode || !c.After.Settings.Moves.OnDisk || !poolHasGroups {
		return ""
	}
	return fmt.Sprintf("%s gets all new groups until it has its share.", c.name(c.node))
}

func (c *comparison) describeUncertainty() string {
	switch {
	case c.Foreign:
		return "This balancer does not serve the pool, so it has no health or connection data for it: use a balancer that does."
	case c.Differs:
		return "The outcome may differ: the leader has other settings for the pool, or has not caught up."
	case c.Delayed && c.movesAny():
		return fmt.Sprintf("The keys move after a short wait. If a node leaves by then, %s takes that node's keys instead.", c.name(c.node))
	}
	return ""
}

// subject returns the start of a sentence, up to and including the verb, about a number of keys, or
// about slots if keys is zero.
func (c *comparison) subject(keys, slots float64, one, many string) string {
	if keys == 0 {
		return human.PercentNonzero(slots/c.slots.all) + " of the slots " + many
	}
	share := " (" + human.PercentNonzero(keys/c.keys.all) + ") "
	text := human.Plural(c.round(keys), "key"+share+one, "keys"+share+many)
	if c.About {
		return "About " + text
	}
	return text
}

func list[T ~string](all []T) string {
	var parts []string
	for _, name := range all[:min(len(all), maxNamed)] {
		parts = append(parts, string(name))
	}
	if more := len(all) - maxNamed; more > 0 {
		parts = append(parts, human.Plural(more, "other", "others"))
	}
	return strings.Join(parts, ", ")
}
