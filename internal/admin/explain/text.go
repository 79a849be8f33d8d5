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
		load := "idle pool; no running balancer was asked"
		if a.Live {
			load = "loads of the running balancer"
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
			fmt.Fprintf(tw, "%s %d\t%s\t%s\t%s\t%s\t%d in flight of %d", mark, i+1, kind, c.Node, c.Health, c.AdminState, c.InFlight, c.Limit)
			if c.Elsewhere > 0 {
				fmt.Fprintf(tw, ", and %g from other balancers", c.Elsewhere)
			}
			fmt.Fprintln(tw)
		}
		tw.Flush()
	}
	if a.Choice != "" {
		why := a.Why
		if why == roost.WhySpill.String() {
			why = "overflow"
		}
		fmt.Fprintf(w, "\nchoice: %s, because: %s\n", a.Choice, why)
	} else {
		fmt.Fprintf(w, "\nno choice: %s\n", a.Why)
	}
	for _, n := range a.Notes {
		fmt.Fprintf(w, "note: %s\n", n)
	}
}
