package render

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"roost"
)

// server is a set of hosts that the same routes take.
type server struct {
	hosts  []string // none: all others
	routes []int
	cert   int
}

func isCertified(names []string, host string) bool {
	_, parent, _ := strings.Cut(host, ".")
	return slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, host) || strings.EqualFold(name, "*."+parent) })
}

// serversOf sorts routes by host. The first server is for all hosts that no other one has. Those in certified have a server in any case.
func serversOf(w *writer, routes []*roost.Route, certified []string, certOf func(host string) int) []server {
	at := map[string][]int{}
	for _, host := range certified {
		if host = strings.ToLower(host); isHost(host) {
			at[host] = nil
		}
	}
	for i, r := range routes {
		if r.Match.HostCount() == 0 {
			at[""] = append(at[""], i)
		}
		for j := range r.Match.HostCount() {
			host := strings.ToLower(r.Match.HostAt(j))
			if isHost(host) && host != MarkHost {
				at[host] = append(at[host], i)
			} else {
				w.note("", "route %s: its host %s cannot be written here", r.Name, host)
			}
		}
	}
	servers, same := []server{{routes: at[""]}}, map[string]int{}
	hosts, byRegexp := orderHosts(slices.Sorted(maps.Keys(at)))
	for _, host := range hosts {
		if host == "" {
			continue
		}
		takes := slices.Concat(at[""], at[host])
		for _, rest, more := strings.Cut(strings.TrimPrefix(host, "*."), "."); more; _, rest, more = strings.Cut(rest, ".") {
			takes = append(takes, at["*."+rest]...)
		}
		slices.Sort(takes)
		takes = slices.Compact(takes)
		cert := certOf(host)
		if byRegexp[host] {
			expr := "~^" + strings.NewReplacer(".", "[.]", "*", ".+").Replace(host) + "$"
			servers = append(servers, server{hosts: []string{expr}, routes: takes, cert: cert})
			continue
		}
		key := fmt.Sprint(cert, takes)
		if _, ok := same[key]; !ok {
			same[key] = len(servers)
			servers = append(servers, server{routes: takes, cert: cert})
		}
		s := &servers[same[key]]
		s.hosts = append(s.hosts, host)
	}
	return servers
}

// maxHashedHost is what fits into nginx's table of names by default. The file cannot raise server_names_hash_bucket_size: that is an
// error if another file sets it too.
const maxHashedHost = 40

// orderHosts finds the hosts that must be regular expressions: long ones, and wildcards that would win over those. nginx tries them
// last, and in order, so the narrower ones come first.
func orderHosts(hosts []string) (ordered []string, byRegexp map[string]bool) {
	byRegexp = map[string]bool{}
	for _, host := range hosts {
		if len(host) <= maxHashedHost {
			continue
		}
		byRegexp[host] = true
		for _, rest, more := strings.Cut(host, "."); more; _, rest, more = strings.Cut(rest, ".") {
			byRegexp["*."+rest] = true
		}
	}
	rank := func(host string) int {
		if !byRegexp[host] {
			return 0
		}
		return len(strings.TrimPrefix(host, "*"))
	}
	slices.SortStableFunc(hosts, func(a, b string) int { return rank(b) - rank(a) })
	return hosts, byRegexp
}
