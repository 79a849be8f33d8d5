package config

import (
	"fmt"
	"slices"
	"strings"
)

// didYouMean returns a hint that suggests the known word closest to word, or "" if none is close.
func didYouMean(word string, known []string) string {
	if n := nearest(word, known); n != "" {
		return fmt.Sprintf("did you mean %q?", n)
	}
	return ""
}

// suggest is like didYouMean, but skips the search once no more errors will be shown. Thousands of
// routes may each name one of thousands of pools.
func (d *decoder) suggest(word string, known []string) string {
	if d.found.count(Error) > maxDiagnostics {
		return ""
	}
	return didYouMean(word, known)
}

// nearest returns the known word with the smallest edit distance, if that is at most a third of the
// word's length. The first wins a tie. If none is that close, nearest tries other proxies' terms
// for the same thing.
func nearest(word string, known []string) string {
	word = strings.ToLower(word)
	// Computing the distance is quadratic, and misspellings of longer words are rare.
	const longest = 40
	if word == "" || len(word) > longest {
		return ""
	}
	best := ""
	at := max(1, len(word)/3) + 1
	for _, k := range known {
		if d := distance(word, strings.ToLower(k)); d < at {
			best, at = k, d
		}
	}
	for _, k := range equivalentTerms(word) {
		if best == "" && slices.Contains(known, k) {
			best = k
		}
	}
	return best
}

// foreignHint returns a hint for a setting of other proxies that Roost has in another form, or does
// not have on purpose.
func foreignHint(name string) string {
	is := func(names ...string) bool {
		return slices.ContainsFunc(names, func(n string) bool { return sameName(n, name) })
	}
	switch {
	case is("gzip", "compress", "compression", "encode", "brotli"):
		return "write compress: true in the listener or the route, for gzip and zstd"
	case is("root", "alias", "file_server", "static", "try_files"):
		return "Roost does not serve folders; put a web server in a pool, or use respond: { file: FILE } for a single file"
	case is("cache", "proxy_cache"):
		return "Roost does not cache responses; put a cache in a pool, or set Cache-Control in response_headers"
	case is("lua", "script", "if", "sub_filter"):
		return "Roost has no scripts and does not change bodies; a route selects requests with match"
	case is("basic_auth", "auth_basic", "auth_basic_user_file", "htpasswd"):
		return "write auth: { users: FILE } in the route"
	case is("forward_auth", "auth_request"):
		return "write auth: { pool: POOL, path: /PATH } in the route"
	case is("path_reg", "path_regexp", "safe_regex"):
		return "write match: { path_regex: EXPRESSION } in the route"
	case is("strip_prefix"):
		return "write match: { path: /prefix/* } and rewrite: /* in the route; a GET of /prefix is then redirected to /prefix/"
	case is("path_prefix", "path_beg", "prefix", "location"):
		return "write match: { path: /prefix/* } in the route; it matches whole segments, so not /prefix2"
	case is("sticky"):
		return `write key: "cookie:NAME" in the route, and on_missing_key: set_cookie unless the nodes set that cookie`
	case is("proxy_timeout"):
		return "write limits.idle_timeout in the TCP listener"
	case is("backup"):
		return "put the backup nodes in a pool of their own, and write fallback: POOL in this pool"
	case is("balance", "lb_policy", "least_conn"):
		return "the route's key selects the node; key: none selects the least busy of a few, and key: client_ip hashes the source"
	case is("proxy_set_header", "header_up"):
		return "write request_headers in the listener or the route"
	case is("add_header", "header_down"):
		return "write response_headers in the listener or the route; NAME replaces the node's header, and +NAME adds to it"
	case is("limit_req", "limit_req_zone", "rate_limit", "throttle"):
		return "write rate: 12/s in the route; 12 requests may then arrive at once, unless you set its burst"
	case is("average"):
		return "write limit: 12/s in the route's rate; unlike in Traefik, its burst is then 12 unless you set it"
	case is("model", "models", "body"):
		return "a route selects requests by a member of their JSON body with match: { json: { model: NAME } }"
	case is("trust", "set_real_ip_from", "trusted_ips"):
		return "write trusted_proxies in the listener"
	case is("engine"):
		return "remove it; Roost has one engine, whose threads the setting loops counts"
	case is("deny"):
		return "list the networks that may connect in the route's allow, or refuse everybody with respond: 403"
	}
	return ""
}

// foreignChoiceHint returns a hint for another proxy's value of a setting, if the closest keyword would
// mean something else.
func foreignChoiceHint(name, text string) string {
	switch name + ": " + lowerASCII(text) {
	case "protocol: https", "protocol: ssl", "protocol: tls":
		return "leave protocol out, and write tls: true"
	case "on_503: non_idempotent":
		return "write true to retry POSTs too; unlike nginx, Roost retries a 503 only if it has Retry-After"
	case "client_auth: require":
		return "write required, which also verifies the certificate against client_ca"
	case "status: permanent":
		return "write 301, or 308 to keep the method"
	case "status: temporary", "status: redirect":
		return "write 302, or 307 to keep the method"
	case "by: $binary_remote_addr", "by: $remote_addr", "by: client_ip", "by: ip":
		return "write client"
	}
	return ""
}

// equivalentTerms translates a term of other proxies to Roost's equivalents.
func equivalentTerms(word string) []string {
	switch word {
	case "upstreams", "clusters", "backends":
		return []string{"pools", "nodes"}
	case "servers", "endpoints", "targets", "members", "peers":
		return []string{"nodes"}
	case "entrypoints", "frontends", "servers_in":
		return []string{"listeners"}
	case "ports", "expose", "target_port", "container_port":
		return []string{"listeners", "port"}
	case "exec", "execstart", "exec_start", "cmd", "entrypoint", "program", "run":
		return []string{"command"}
	case "workingdirectory", "workdir", "cwd", "dir", "directory", "chdir":
		return []string{"working_dir"}
	case "env", "env_file", "environmentfile":
		return []string{"environment"}
	case "uid", "run_as", "dynamicuser":
		return []string{"user"}
	case "rules", "routers":
		return []string{"routes"}
	case "listen", "bind", "port", "url", "host", "addr":
		return []string{"address", "listen"}
	case "service", "upstream", "backend", "cluster":
		return []string{"pool"}
	case "replicas", "nodes_per_key", "candidates":
		return []string{"homes", "instances"}
	case "scale", "processes", "workers":
		return []string{"instances"}
	case "sleep", "scale_down", "stop_when_idle", "timeout_idle":
		return []string{"idle"}
	case "hash", "affinity", "hash_key":
		return []string{"key"}
	case "healthcheck", "health_check", "check":
		return []string{"health"}
	case "http", "tcp", "path", "uri", "endpoint":
		return []string{"probe"}
	case "warning":
		return []string{"warn"}
	case "trace", "verbose":
		return []string{"debug"}
	case "fatal", "critical", "err":
		return []string{"error"}
	case "http/1.1", "http/1", "h1":
		return []string{"http1"}
	case "http/2", "http2", "grpc":
		return []string{"h2", "h2c"}
	case "tlsv1.2", "tls1.2":
		return []string{"1.2"}
	case "tlsv1.3", "tls1.3":
		return []string{"1.3"}
	case "off", "false", "no", "none":
		return []string{"memory"}
	case "max_fails", "unhealthy_threshold":
		return []string{"fall"}
	case "code", "status_code":
		return []string{"status"}
	case "require_and_verify", "requireandverifyclientcert":
		return []string{"required"}
	case "every":
		return []string{"interval"}
	}
	return nil
}

// distance returns the edit distance, counting insertions, deletions, substitutions and adjacent
// transpositions (optimal string alignment).
func distance(a, b string) int {
	two := make([]int, len(b)+1)
	one := make([]int, len(b)+1)
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		two, one, row = one, row, two
		row[0] = i + 1
		for j := range len(b) {
			change := one[j]
			if a[i] != b[j] {
				change++
			}
			row[j+1] = min(change, one[j+1]+1, row[j]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				row[j+1] = min(row[j+1], two[j-1]+1)
			}
		}
	}
	return row[len(b)]
}
