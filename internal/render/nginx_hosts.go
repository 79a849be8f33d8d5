package render

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"roost/internal/core"
)

// server is an nginx server block: a set of hosts that match the same routes.
type server struct {
	hosts  []string // empty for the default server
	routes []int
	cert   int
}

// serversOf groups routes by host. The first server is the default for all other hosts. Hosts in
// certified always get a server, even without routes of their own.
func serversOf(w *writer, broken *RuleErrors, routes []*core.Route, certified []string, certOf func(host string) int) []server {
	at := map[string][]int{}
	for _, host := range certified {
		if host = strings.ToLower(host); isHost(host) {
			at[host] = nil
		}
	}
	for i, r := range routes {
		if len(r.Match.Hosts) == 0 {
			at[""] = append(at[""], i)
		}
		for _, host := range r.Match.Hosts {
			host = strings.ToLower(host)
			if isHost(host) && host != MarkHost {
				at[host] = append(at[host], i)
			} else {
				w.note("", "route %s: its host %s cannot be rendered", r.Name, host)
				broken.omit(r, unusualHost)
			}
		}
	}
	servers := []server{{routes: at[""]}}
	same := map[string]int{}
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

// maxHashedHost is the longest host that fits in nginx's server name hash by default. The file
// cannot raise server_names_hash_bucket_size, because that is an error if another file sets it too.
const maxHashedHost = 40

// orderHosts determines which hosts must be written as regular expressions: long ones, and the
// wildcards that would otherwise take precedence over those. nginx tries regular expressions last
// and in order, so the more specific ones are sorted first.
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
