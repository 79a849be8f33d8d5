package explain

import (
	"fmt"
	"io"
	"text/tabwriter"

	"roost"
	"roost/internal/admin/api"
)

// Text writes an explanation in human-readable form.
func Text(w io.Writer, a *api.Explanation) {
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(tw, "listener\t%s\n", a.Listener)
	if a.Route == "" {
		fmt.Fprintf(tw, "route\tnone\n")
	} else {
		fmt.Fprintf(tw, "route\t%s\n", a.Route)
		fmt.Fprintf(tw, "pool\t%s\n", a.Pool)
		fmt.Fprintf(tw, "table\tversion %s, %d slots\n", a.Epoch, a.Slots)
	}
	switch {
	case a.HasKey && a.Unverified:
		fmt.Fprintf(tw, "key\t%q by %s (unverified token)\n", a.Key, a.KeyProgram)
	case a.HasKey:
		fmt.Fprintf(tw, "key\t%q by %s\n", a.Key, a.KeyProgram)
	case a.Route != "":
		fmt.Fprintf(tw, "key\tnone\n")
	}
	if a.HasKey {
		fmt.Fprintf(tw, "slot\t%d", a.Slot)
		if a.Exception != "" {
			fmt.Fprintf(tw, ", but the key has an exception: %s", a.Exception)
		}
		fmt.Fprintln(tw)
	}
	if a.Spread != nil && a.Live {
		fmt.Fprintf(tw, "uses\t%s\n", a.Spread)
	}
	tw.Flush()
	if len(a.Candidates) > 0 {
		load := "assuming an idle pool; no running balancer was queried"
		if a.Live {
			load = "with the running balancer's current load"
		}
		fmt.Fprintf(w, "\ncandidates, best first (%s)\n", load)
		for i := range a.Candidates {
			c := &a.Candidates[i]
			mark, kind := " ", "successor"
			if c.Chosen {
				mark = "→"
			}
			if c.Home {
				kind = "home"
			}
			fmt.Fprintf(tw, "%s %d\t%s\t%s\t%s\t%s\trequests in flight: %d (limit %d)", mark, i+1, kind, c.Node, c.Health, c.AdminState, c.InFlight, c.Limit)
			if c.Elsewhere > 0 {
				fmt.Fprintf(tw, ", plus %g from other balancers", c.Elsewhere)
			}
			fmt.Fprintln(tw)
		}
		tw.Flush()
	}
	if a.Choice != "" {
		fmt.Fprintf(w, "\nchoice: %s, because %s\n", a.Choice, describeWhy(a.Why))
	} else {
		fmt.Fprintf(w, "\nno choice: %s\n", a.Why)
	}
	for _, n := range a.Notes {
		fmt.Fprintf(w, "note: %s\n", n)
	}
}

// describeWhy returns the reason for a choice as a clause that follows "because". A reason that
// this release does not know is shown by its code.
func describeWhy(why string) string {
	switch why {
	case roost.WhyHome.String():
		return "it is the key's first home (preferred node)"
	case roost.WhyNextHome.String():
		return "the key's earlier homes are at their limit or unavailable"
	case roost.WhyPin.String():
		return "the key is pinned to it"
	case roost.WhyHot.String():
		return "the key is hot and is spread over several homes"
	case roost.WhyMoved.String():
		return "the key's group was moved to it"
	case roost.WhySuccessor.String():
		return "none of the key's homes is available"
	case roost.WhySpill.String():
		return "all of the key's homes are at their limit (overflow)"
	case roost.WhyLeast.String():
		return "all nodes are at their limit, and it is the least loaded"
	case roost.WhyBalance.String():
		return "the request has no key and is balanced by load"
	case roost.WhyRetry.String():
		return "an earlier attempt failed"
	case roost.WhyPanic.String():
		return "no node is healthy, so unhealthy nodes are tried"
	}
	return "of reason " + why
}
