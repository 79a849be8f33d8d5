package explain

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/format/human"
)

// Text writes an explanation in human-readable form.
func Text(w io.Writer, a *api.Explanation) {
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(tw, "listener\t%s\n", a.Listener)
	fmt.Fprintf(tw, "route\t%s\n", cmp.Or(a.Route, "none"))
	writeSteps(tw, a)
	if a.Pool != "" {
		fmt.Fprintf(tw, "pool\t%s\n", a.Pool)
		fmt.Fprintf(tw, "keeps\t%s\n", a.Keeps)
		fmt.Fprintf(tw, "table\tversion %s, %d slots\n", a.Epoch, a.Slots)
	}
	if a.HasKey {
		fmt.Fprintln(tw, PlacedBy(a.Listing, a.Slot, a.Exception, len(a.Candidates) > 0))
	}
	if a.Spread != nil && a.Live {
		fmt.Fprintf(tw, "uses\t%s\n", a.Spread)
	}
	if a.Remembered != nil {
		fmt.Fprintf(tw, "%s\t%s\n", RememberedLabel(a.Keeps), a.Remembered.Text)
	}
	if a.CookieAttributes != "" {
		fmt.Fprintf(tw, "cookie\tset %s; %s\n", a.SetCookie, a.CookieAttributes)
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
			mark := " "
			kind := "successor"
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
	switch {
	case a.Choice != "":
		fmt.Fprintf(w, "\nchoice: %s, because %s\n", a.Choice, describeChoice(a))
	case len(a.SentTo) > 0:
		names := make([]string, len(a.SentTo))
		for i, id := range a.SentTo {
			names[i] = string(id)
		}
		fmt.Fprintf(w, "\nchoice: %s, because the route has send_to: all\n", strings.Join(names, ", "))
	case a.Why == whyRespond || a.Why == whyRedirect:
		fmt.Fprintf(w, "\nno choice: the route responds itself\n")
	default:
		fmt.Fprintf(w, "\nno choice: %s\n", a.Why)
	}
	for _, n := range a.Notes {
		fmt.Fprintf(w, "note: %s\n", n)
	}
}

// RememberedLabel returns the label for the text of an api.Remembered in a pool with the given keeps.
func RememberedLabel(keeps string) string {
	if keeps == core.KeepsSessions.String() {
		return "session"
	}
	return "remember"
}

// writeSteps writes the steps between the route and the pool, in the order in which they apply.
func writeSteps(w io.Writer, a *api.Explanation) {
	switch {
	case a.Allowed == nil:
	case *a.Allowed:
		fmt.Fprintf(w, "allow\t%s is allowed\n", a.Client)
	default:
		fmt.Fprintf(w, "allow\t%s is not allowed\n", a.Client)
	}
	for _, limit := range a.Rates {
		fmt.Fprintf(w, "rate\t%s\n", limit)
	}
	for _, check := range a.Auth {
		fmt.Fprintf(w, "auth\tneeds %s\n", check)
	}
	switch {
	case a.Why == whyRedirect:
		fmt.Fprintf(w, "redirect\t%d to %s\n", a.Status, a.Location)
	case a.Why == whyRespond && a.BodyBytes > 0:
		fmt.Fprintf(w, "respond\t%d with %s of %s\n", a.Status, human.Count(int64(a.BodyBytes), "byte"), a.ContentType)
	case a.Why == whyRespond:
		fmt.Fprintf(w, "respond\t%d\n", a.Status)
	case a.HasKey:
		fmt.Fprintf(w, "key\t%q by %s%s\n", a.Key, a.KeyProgram, keyOptions(a))
	case a.Pool != "" && a.KeyProgram == "": // a rate limit may refuse a request before its key is read
		fmt.Fprintf(w, "key\tnone\n")
	}
	if a.Target != "" {
		fmt.Fprintf(w, "rewrite\t%s\n", a.Target)
	}
	writeHeaders(w, "request", a.RequestHeaders)
	writeHeaders(w, "response", a.ResponseHeaders)
	switch a.Compress {
	case "":
	case "identity":
		fmt.Fprintf(w, "compress\ton, but not for this request: it needs Accept-Encoding with gzip or zstd, and no HEAD, Range or no-transform\n")
	default:
		fmt.Fprintf(w, "compress\t%s, if the response's type and size allow it\n", a.Compress)
	}
}

func keyOptions(a *api.Explanation) (text string) {
	if a.KeyDecoded {
		text += ", decoded"
	}
	if a.KeyLowered {
		text += ", in lower case"
	}
	if a.Unverified {
		text += " (unverified token)"
	}
	return text
}

func writeHeaders(w io.Writer, label string, changes []api.HeaderChange) {
	for _, c := range changes {
		value := ""
		switch {
		case c.Hidden:
			value = ": (hidden)"
		case c.Value != "":
			value = ": " + strings.ReplaceAll(c.Value, "\t", " ")
		}
		fmt.Fprintf(w, "%s\t%s %s%s (%s)\n", label, c.Action, c.Name, value, c.From)
		label = ""
	}
}

// describeChoice is like describeWhy, but has other words for sessions and listed tenants.
func describeChoice(a *api.Explanation) string {
	if a.Listing == "listed" && a.Why == core.WhyHome.String() {
		return "the tenants file names it"
	}
	if a.Keeps == core.KeepsSessions.String() {
		switch a.Why {
		case core.WhyRemembered.String():
			return "it set the session's cookie or served its last request"
		case core.WhyLeastBusy.String():
			if a.Remembered != nil && a.Remembered.State == "moved" {
				return "the session has lost its node, and it is the least busy candidate"
			}
		case core.WhyBalance.String():
			return "the request has no key and may begin a session, and it is the least busy candidate"
		}
	}
	return describeWhy(a.Why)
}

// describeWhy returns the reason for a choice as a clause that follows "because". A reason that
// this release does not know is shown by its code.
func describeWhy(why string) string {
	switch why {
	case core.WhyHome.String():
		return "it is the key's first home (preferred node)"
	case core.WhyNextHome.String():
		return "the key's earlier homes are at their limit or unavailable"
	case core.WhyPin.String():
		return "the key is pinned to it"
	case core.WhyHot.String():
		return "the key is hot and is spread over several homes"
	case core.WhyCookie.String():
		return "the cookie names it"
	case core.WhyRemembered.String():
		return "it served the key's last request"
	case core.WhyLeastBusy.String():
		return "the key is new, and it is the least busy candidate"
	case core.WhyMoved.String():
		return "the key's group was moved to it"
	case core.WhySuccessor.String():
		return "none of the key's homes is available"
	case core.WhySpill.String():
		return "all of the key's homes are at their limit (overflow)"
	case core.WhyLeast.String():
		return "all nodes are at their limit, and it is the least loaded"
	case core.WhyBalance.String():
		return "the request has no key and is balanced by load"
	case core.WhyRetry.String():
		return "an earlier attempt failed"
	case core.WhyLastResort.String():
		return "no node is healthy, so unhealthy nodes are tried"
	}
	return "of reason " + why
}
