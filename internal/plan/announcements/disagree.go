package announcements

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// group is a list of offers for one service. The first offer determines the service's settings.
type group []offer

// settle returns the offers of a service that are served. If they disagree, a signed version wins,
// then the version announced by the most agents, then the oldest.
func (d *decision) settle(offers []offer) group {
	slices.SortFunc(offers, compareAge)
	versions := map[string]group{}
	for _, o := range offers {
		v := o.version()
		versions[v] = append(versions[v], o)
	}
	signed := func(g group) bool { return slices.ContainsFunc(g[0].allowed, d.rules.needsToken) }
	winner := slices.MinFunc(slices.Collect(maps.Values(versions)), func(a, b group) int {
		return cmp.Or(trueFirst(signed(a), signed(b)), cmp.Compare(b.votes(), a.votes()), compareAge(a[0], b[0]))
	})
	served := slices.Clone(winner)
	version := winner[0].version()
	for _, o := range offers {
		if o.version() != version && d.joins(o, winner) {
			served = append(served, o)
		}
	}
	return served
}

// joins reports whether an offer that differs from the winners is served along with them. This
// keeps all machines in service during a rolling change of domains or key.
func (d *decision) joins(o offer, winner group) bool {
	w := winner[0]
	name := string(o.Service)
	isServed := func(domain string) bool { _, found := slices.BinarySearch(w.allowed, domain); return found }
	switch lacks := slices.IndexFunc(w.allowed, func(domain string) bool { return d.rules.forbids(o, domain) != "" }); {
	case o.Protocol != w.Protocol:
		d.leaveOut(o, name, "uses protocol "+o.Protocol+"; "+winner.precedenceClause(w.Protocol))
		return false
	case !slices.ContainsFunc(o.allowed, isServed):
		d.leaveOut(o, name, "announces "+enumerate(o.allowed)+"; "+winner.precedenceClause(enumerate(w.allowed)))
		return false
	case lacks >= 0:
		d.leaveOut(o, name, "lacks the token for "+w.allowed[lacks]+", which is a name of this service")
		return false
	}
	for _, domain := range o.allowed {
		if !isServed(domain) {
			d.leaveOut(o, domain, "most agents of service "+name+" must announce this name first")
		}
	}
	if o.Key != w.Key {
		d.leaveOut(o, name, fmt.Sprintf("its key is not used; %s", winner.precedenceClause(cmp.Or(w.Key, "no key"))))
	}
	return true
}

// version returns a string that is equal for offers that agree.
func (o offer) version() string {
	return o.Protocol + " " + strings.Join(o.allowed, ",") + " " + o.Key
}

// votes counts the offers that are not draining.
func (g group) votes() (n int) {
	for _, o := range g {
		if o.Draining == 0 {
			n++
		}
	}
	return n
}

// precedenceClause returns a clause stating that the winning agents announce the given value.
func (g group) precedenceClause(what string) string {
	var members []string
	for _, o := range g {
		members = append(members, string(o.from.Member.ID))
	}
	slices.Sort(members)
	if members = slices.Compact(members); len(members) == 1 {
		return fmt.Sprintf("%s announces %s and takes precedence", members[0], what)
	}
	return fmt.Sprintf("%s announce %s and take precedence", enumerate(members), what)
}

// enumerate formats a list in English, abbreviating it if it has more than three items.
func enumerate(all []string) string {
	switch n := len(all); {
	case n == 1:
		return all[0]
	case n <= 3:
		return strings.Join(all[:n-1], ", ") + " and " + all[n-1]
	default:
		return fmt.Sprintf("%s, %s and %d more", all[0], all[1], n-2)
	}
}

// compareAge orders offers oldest first, with draining offers last.
func compareAge(a, b offer) int {
	return cmp.Or(trueFirst(a.Draining == 0, b.Draining == 0), cmp.Compare(a.Since, b.Since), cmp.Compare(a.Service, b.Service),
		cmp.Compare(a.from.Member.ID, b.from.Member.ID), cmp.Compare(a.index, b.index))
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}
