// Package changes describes the differences between two configurations, using the setting names of
// the configuration file.
package changes

import (
	"cmp"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"roost/internal/core"
)

// maxChanges limits the number of lines in a report, to keep it readable.
const maxChanges = 200

// part is a named part of a configuration, with its settings.
type part struct {
	name     string
	settings []setting
}

type setting struct{ name, value string }

// settings builds settings from alternating names and values. The names are those of the
// configuration file.
func settings(pairs ...any) []setting {
	return appendSettings(make([]setting, 0, len(pairs)/2), pairs...)
}

// appendSettings is like settings, but appends to s.
func appendSettings(s []setting, pairs ...any) []setting {
	for i := 0; i < len(pairs); i += 2 {
		value := valueText(pairs[i+1])
		if value == "" || value == "[]" {
			value = "none"
		}
		s = append(s, setting{pairs[i].(string), value})
	}
	return s
}

// valueText is like fmt.Sprint, but faster for the most common values.
func valueText(v any) string {
	switch v := v.(type) {
	case string:
		return v
	case core.PoolID:
		return string(v)
	case bool:
		return strconv.FormatBool(v)
	case int:
		return strconv.Itoa(v)
	case time.Duration:
		return v.String()
	case []string:
		if len(v) == 0 {
			return ""
		}
		return "[" + strings.Join(v, " ") + "]"
	}
	return fmt.Sprint(v)
}

// withoutEqualPools returns copies of two configurations without the pools that are identical in
// both. Comparing a pool is much faster than describing it.
func withoutEqualPools(was, now core.Config) (_, _ *core.Config) {
	before, equal := make(map[core.PoolID]*core.Pool, len(was.Pools)), make(map[core.PoolID]bool, len(was.Pools))
	for i := range was.Pools {
		before[was.Pools[i].ID] = &was.Pools[i]
	}
	for i := range now.Pools {
		equal[now.Pools[i].ID] = reflect.DeepEqual(before[now.Pools[i].ID], &now.Pools[i])
	}
	for _, c := range []*core.Config{&was, &now} {
		var differing []core.Pool
		for i := range c.Pools {
			if !equal[c.Pools[i].ID] {
				differing = append(differing, c.Pools[i])
			}
		}
		c.Pools = differing
	}
	return &was, &now
}

// Between returns one line for each difference between two configurations: an added part, a removed
// part, or a changed setting.
func Between(was, now *core.Config) []string {
	was, now = withoutEqualPools(*was, *now)
	before, after := map[string]part{}, map[string]bool{}
	wasParts := parts(was, true)
	for _, p := range wasParts {
		before[p.name] = p
	}
	var lines []string
	for _, p := range parts(now, true) {
		after[p.name] = true
		old, known := before[p.name]
		if !known {
			lines = append(lines, p.name+": added")
			continue
		}
		for i, s := range p.settings {
			if o := old.settings[i]; o != s {
				lines = append(lines, fmt.Sprintf("%s: %s %s", p.name, s.name, change(o.value, s.value)))
			}
		}
	}
	if !sameOrder(routeNames(was), routeNames(now)) {
		lines = append(lines, "routes: order changed")
	}
	for _, p := range wasParts {
		if !after[p.name] {
			lines = append(lines, p.name+": removed")
		}
	}
	if more := len(lines) - maxChanges; more > 0 {
		lines = append(lines[:maxChanges], fmt.Sprintf("and %d more", more))
	}
	return lines
}

// longList is the maximum combined length in bytes at which the old and new list are shown in full.
const longList = 200

// change describes how a value changed. For long lists it shows only removed and added items.
func change(was, now string) string {
	if len(was)+len(now) <= longList || !strings.HasPrefix(was, "[") && !strings.HasPrefix(now, "[") {
		return was + " → " + now
	}
	items := func(list string) []string {
		if list == "none" {
			return nil
		}
		return strings.Fields(strings.Trim(list, "[]"))
	}
	before, after := items(was), items(now)
	text := fmt.Sprintf("%d → %d", len(before), len(after))
	for _, d := range []struct {
		what string
		list []string
	}{{"removed", without(before, after)}, {"added", without(after, before)}} {
		if len(d.list) == 0 {
			continue
		}
		text += fmt.Sprintf(", %s: %s", d.what, strings.Join(d.list[:min(len(d.list), 3)], " "))
		if more := len(d.list) - 3; more > 0 {
			text += fmt.Sprintf(" and %d more", more)
		}
	}
	return text
}

// without returns the items of list that are not in other.
func without(list, other []string) []string {
	in := make(map[string]bool, len(other))
	for _, s := range other {
		in[s] = true
	}
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return in[s] })
}

func routeNames(c *core.Config) (names []string) {
	for _, r := range c.Routes {
		names = append(names, r.Name)
	}
	return names
}

// sameOrder reports whether the items common to both lists are in the same order.
func sameOrder(a, b []string) bool {
	return slices.Equal(without(a, without(a, b)), without(b, without(b, a)))
}

// parts lists a configuration's parts. Listeners are identified by address, as their sockets are.
func parts(c *core.Config, withNodes bool) []part {
	g := &c.Gossip
	var keys []string
	for _, k := range g.Keys {
		keys = append(keys, k.Fingerprint())
	}
	join := slices.Clone(g.Join)
	for _, s := range g.Seeds {
		join = append(join, s.Text)
	}
	ps := []part{{"cluster", settings("name", c.Cluster)}, {"process", settings("engine", c.Engine, "loops", c.Loops)},
		{"gossip", settings("member", g.Member, "listen", g.Listen, "advertise", g.Advertise, "join", join, "key", keys)}}
	on := map[string][]string{}     // listener names by route name
	before := map[string][]string{} // of these, the listeners whose redirect to HTTPS the route precedes
	for i := range c.Listeners {
		conf := &c.Listeners[i]
		name := "listener " + conf.Address
		if strings.HasSuffix(conf.Address, ":0") { // several listeners may use port 0
			name += " " + conf.Name
		}
		ps = append(ps, part{name, append(settings("name", conf.Name, "service", conf.Service, "served by", conf.ServedBy), slices.Concat(tlsSettings(conf.TLS), acmeSettings(conf.TLS), listenerSettings(&conf.Settings))...)})
		for _, r := range conf.Routes {
			on[r.Name] = append(on[r.Name], conf.Name)
			if r.NamesListener && conf.Settings.RedirectPort != 0 {
				before[r.Name] = append(before[r.Name], conf.Name)
			}
		}
	}
	lookups := lookupTexts{}
	ps = slices.Grow(ps, len(c.Routes)+len(c.Pools))
	var s []setting
	for _, r := range c.Routes {
		s = routeSettings(make([]setting, 0, len(s)), r, on[r.Name]) // all routes have as many settings
		s = routeActions(routeGroups(s, r, lookups), r)
		s = appendSettings(s, "before the redirect of", before[r.Name])
		ps = append(ps, part{"route " + r.Name, s})
	}
	for i := range c.Pools {
		p := &c.Pools[i]
		if i == 0 || !sameSettings(c.Pools[i-1], *p) { // a file with many pools usually repeats their settings
			s = poolSettings(p)
		}
		ps = appendPoolParts(ps, p, s, withNodes)
	}
	for i := range c.Announced {
		r := &c.Announced[i]
		var tokens []string
		for _, t := range r.Tokens {
			tokens = append(tokens, t.Fingerprint())
		}
		var pins []string
		for _, pin := range r.Pool.Intent.Pins {
			pins = append(pins, fmt.Sprintf("%q:%v/%d", pin.Key, pin.Nodes, pin.Homes))
		}
		ps = append(ps, part{"announced " + strings.Join(r.Domains, ", "), append(settings("listeners", r.Listeners, "token", tokens, "pool.pins", pins), poolSettings(&r.Pool)...)})
	}
	for i := range c.Services {
		s := &c.Services[i]
		environment := sha256.Sum256([]byte(strings.Join(s.Environment, "\x00"))) // it may hold secrets
		ps = append(ps, part{"service " + string(s.ID), settings("command", s.Command, "working_dir", s.Dir, "user", s.User, "environment", fmt.Sprintf("%x", environment[:4]),
			"port", s.Port, "instances", fmt.Sprintf("%d-%d", s.Min, s.Max), "idle.freeze", s.Freeze, "idle.stop", s.Stop,
			"ready.http", s.Ready.HTTP, "ready.command", s.Ready.Command, "ready.protocol", s.Ready.Protocol, "ready.delay", s.Ready.Delay,
			"stop_timeout", s.StopTimeout, "depends_on", s.DependsOn)})
	}
	for _, r := range c.Render {
		template := sha256.Sum256([]byte(r.Template))
		ps = append(ps, part{"render " + r.Name, settings("file", r.File, "listeners", r.Listeners, "template", fmt.Sprintf("%s %x", r.TemplateFile, template[:4]),
			"test", r.Test, "reload", r.Reload, "check", r.Check, "working_dir", r.Dir, "socket", r.Socket, "interval", r.Interval, "timeout", r.Timeout)})
	}
	a := &c.Admin
	return append(ps,
		part{"admin", append(settings("listen", a.Address, "socket", a.Socket, "token", a.Token, "names", a.Names, "open_metrics", a.OpenMetrics,
			"metrics_listen", a.MetricsAddress, "show_keys", [...]string{"auto", "all", "none"}[a.ShowKeys]), tlsSettings(a.TLS)...)},
		part{"log", settings("level", c.Log.Level, "format", c.Log.Format, "access", c.Log.Access)},
		part{"tracing", tracing(&c.Tracing)})
}

// tracing lists the tracing settings, showing only fingerprints of values that may be secret.
func tracing(t *core.Tracing) []setting {
	endpoint, headers := "off", ""
	if u, err := url.Parse(t.Endpoint); err == nil && t.Endpoint != "" {
		endpoint = fmt.Sprintf("%s://%s%s (%s)", u.Scheme, u.Host, u.Path, core.Secret(t.Endpoint).Fingerprint())
	}
	for _, name := range slices.Sorted(maps.Keys(t.Headers)) {
		headers += fmt.Sprintf(", %s (%s)", name, t.Headers[name].Fingerprint())
	}
	var resource []string
	for _, key := range slices.Sorted(maps.Keys(t.Resource)) {
		resource = append(resource, key+"="+t.Resource[key])
	}
	return settings("endpoint", endpoint, "sample", fmt.Sprintf("%.6g%%", 100*t.Sample), "service_name", t.ServiceName, "headers", strings.TrimPrefix(headers, ", "),
		"resource attributes", strings.Join(resource, ", "))
}

func tlsSettings(t *core.TLS) []setting {
	if t == nil {
		return settings("tls", "off", "tls.certificates", "", "tls.min_version", "", "tls.client_auth", "", "tls.client_ca", "", "tls.client_crl", "", "tls.ciphers", "", "tls.ticket_keys", "")
	}
	var files []string
	for _, f := range t.Certificates {
		text := f.Cert + " with " + f.Key
		if f.OCSP != "" {
			text += " and " + f.OCSP
		}
		files = append(files, text)
	}
	var ciphers []string
	for _, id := range t.Ciphers {
		ciphers = append(ciphers, tls.CipherSuiteName(id))
	}
	return settings("tls", "on", "tls.certificates", strings.Join(files, ", "), "tls.min_version", version(t.MinVersion),
		"tls.client_auth", [...]string{"off", "optional", "required"}[t.ClientAuth], "tls.client_ca", t.ClientCA,
		"tls.client_crl", t.ClientCRL, "tls.ciphers", ciphers, "tls.ticket_keys", t.TicketKeys)
}

func acmeSettings(t *core.TLS) []setting {
	a, on := &core.ACME{}, t != nil && t.ACME != nil
	if on {
		a = t.ACME
	}
	fingerprint := func(s core.Secret) string {
		if s == nil {
			return ""
		}
		return s.Fingerprint()
	}
	return settings("tls.acme", on, "tls.acme.email", a.Email, "tls.acme.names", a.Names, "tls.acme.directory", a.Directory, "tls.acme.ca", contentText(a.CA),
		"tls.acme.challenge", a.Challenge, "tls.acme.orders_per_hour", a.MaxOrders, "tls.acme.account_id", a.AccountID,
		"tls.acme.account_key", fingerprint(a.AccountKey), "tls.acme.balancer_key", fingerprint(a.BalancerKey))
}

func fallback(s *core.PoolSettings) string {
	if s.RefuseUnhealthy {
		return "refuse"
	}
	return cmp.Or(string(s.Fallback), "try")
}

// describeNodeTLS describes a pool's TLS settings for nodes. The contents of the files are
// represented by a digest.
func describeNodeTLS(t *core.NodeTLS) string {
	if t == nil {
		return "off"
	}
	return fmt.Sprintf("verify %v, server_name %q, min_version %s, files %v", !t.Insecure, t.ServerName, version(t.MinVersion), t.ID)
}

func version(v uint16) string {
	if v == 0 {
		return ""
	}
	return fmt.Sprintf("1.%d", v-0x0301) // crypto/tls numbers versions from 0x0301 for TLS 1.0
}

func listenerSettings(s *core.ListenerSettings) []setting {
	http2 := fmt.Sprint(s.HTTP2)
	if s.HTTP2Only {
		http2 = "only"
	}
	var connections, keepAlive any = s.MaxConns, s.KeepAlive
	if s.MaxConns == 0 {
		connections = "auto"
	}
	if s.KeepAlive == 0 {
		keepAlive = "auto"
	} else if s.KeepAlive < 0 {
		keepAlive = "off"
	}
	return settings("protocol", [...]string{"http", "tcp"}[s.Protocol], "proxy_protocol", s.ProxyProtocol, "tcp_keepalive", keepAlive,
		"limits.tls_record", cmp.Or(s.MaxRecord, 16<<10), "limits.connections", connections, "limits.streams", s.MaxStreams,
		"limits.head", s.MaxHead, "limits.fields", s.MaxFields, "limits.body", s.MaxBody,
		"limits.head_timeout", s.HeadTimeout, "limits.idle_timeout", s.IdleTimeout, "limits.body_timeout", s.BodyTimeout,
		"limits.send_timeout", s.SendTimeout, "limits.min_body_rate", s.MinBodyRate, "trusted_proxies", s.Trust, "forwarded", [...]string{"x", "rfc7239", "both", "off"}[s.Forwarded],
		"via", s.Via, "http2", http2, "upgrades", s.Upgrades, "debug_header", s.DebugHeader, "redirect", s.RedirectPort,
		"request_headers", headerTexts(s.Headers.Request), "response_headers", headerTexts(s.Headers.Response), "error_page", contentText(s.ErrorPage))
}

func routeSettings(s []setting, r *core.Route, listeners []string) []setting {
	m := &r.Match
	var keys []string
	for i := range r.Keys {
		keys = append(keys, keyText(&r.Keys[i]))
	}
	hosts := any(m.Hosts)
	if len(m.Hosts) == 1 {
		hosts = m.Hosts[0]
	}
	return appendSettings(s, "listeners", listeners, "match.host", hosts, "match.path", pathsText(m), "match.methods", m.Methods, "match.headers", conditions(m.Fields),
		"key", strings.Join(keys, ", "), "key.verify", verifiers(r), "on_missing_key", r.OnMissing, "pool", r.PoolID)
}

// verifiers returns the fingerprints of the public keys and secrets that verify a route's JWTs.
func verifiers(r *core.Route) (fingerprints []string) {
	for i := range r.Keys {
		for _, op := range r.Keys[i].Ops {
			if keys, ok := op.Verify.(interface{ Fingerprint() string }); ok {
				fingerprints = append(fingerprints, keys.Fingerprint())
			}
		}
	}
	return slices.Compact(fingerprints)
}

func keyText(k *core.KeyProgram) string {
	text := k.Text
	if k.Regexp != nil {
		text += fmt.Sprintf(" by %v", k.Regexp)
	}
	if k.Decode {
		text += ", decoded"
	}
	if k.Lower {
		text += ", in lower case"
	}
	for i := range k.Ops {
		if op := &k.Ops[i]; op.From == core.FromJWT {
			if text += fmt.Sprintf(" of the token in %s%s", op.Field, op.Token.Name); op.Verify == nil {
				text += ", unverified"
			}
		}
	}
	return text
}

// sameSettings reports whether two pools differ at most in their names, nodes and pins.
func sameSettings(a, b core.Pool) bool {
	b.ID, b.Intent.Nodes, b.Sources, b.Intent.Pins = a.ID, a.Intent.Nodes, a.Sources, a.Intent.Pins
	return reflect.DeepEqual(&a, &b)
}

func poolSettings(p *core.Pool) []setting {
	in, h, s := &p.Intent, &p.Health, &p.Settings
	list := settings(
		"service", p.Service, "homes", in.Policy.Homes, "spread", !s.NoSpread, "remember", s.Remember, "fallback", fallback(s), "owner", [...]string{"none", "available", "strict"}[in.Policy.Owner], "hold_for", in.Policy.HoldFor, "walk_floor", in.Policy.WalkFloor,
		"allow_link_local", s.AllowLinkLocal || h.AllowLinkLocal, "protocol", [...]string{"auto", "http1", "h2c"}[max(s.Protocol, h.Protocol)],
		"tls", describeNodeTLS(cmp.Or(s.TLS, h.TLS)), "health.probe", [...]string{"tcp", h.Path, "none", "mqtt"}[h.Kind], "health.host", h.Host, "health.expect", h.Expect,
		"health.min_version", h.MinVersion, "health.interval", h.Interval, "health.timeout", h.Timeout, "health.rise", h.Rise,
		"health.fall", h.Fall, "health.slow_start", h.SlowStart, "health.burst", h.Burst, "health.eject", h.Eject,
		"limits.in_flight", s.MaxInFlight, "limits.connect_timeout", s.ConnectTimeout, "limits.head_timeout", s.HeadTimeout,
		"limits.body_timeout", s.BodyTimeout, "limits.idle_connections", s.IdleConns, "limits.idle_timeout", s.IdleTimeout,
		"queue.length", s.QueueLen, "queue.timeout", s.QueueTimeout, "retry.tries", s.MaxTries, "retry.body", s.ReplayBody,
		"retry.on_503", [...]string{"idempotent", "true", "false"}[s.RetryOn503], "retry.on_timeout", s.RetryOnTimeout, "relay", [...]string{"auto", "always", "off"}[s.Relay], "send_proxy", [...]string{"off", "v1", "v2"}[max(s.SendProxy, h.SendProxy)])
	return append(list, poolGroups(p)...)
}

// appendPoolParts appends the parts of a pool, whose own settings are given.
func appendPoolParts(ps []part, p *core.Pool, own []setting, withNodes bool) []part {
	name, in := "pool "+string(p.ID), &p.Intent
	ps = append(ps, part{name, own})
	for i := 0; withNodes && i < len(in.Nodes); i++ {
		n := &in.Nodes[i]
		ps = append(ps, part{fmt.Sprintf("%s: node %s", name, n.ID),
			settings("address", n.Addr, "zone", n.Zone, "weight", float64(n.Weight)/core.WeightOne, "ports", portList(n.Ports), "public", n.Public)})
	}
	for _, s := range p.Sources {
		ps = append(ps, part{fmt.Sprintf("%s: nodes from %s", name, s), nil})
	}
	for _, pin := range in.Pins {
		ps = append(ps, part{fmt.Sprintf("%s: pin %q", name, pin.Key), settings("nodes", pin.Nodes, "homes", pin.Homes)})
	}
	return ps
}

// digestValue returns the value of a setting for the digest, or "" to omit it. It adjusts settings
// that the released version lacks or spells differently, so that both versions compute the same
// digest for the same file.
func digestValue(s setting) string {
	switch s {
	// This default used to be called true. Files that differ only in these two values therefore
	// have the same digest.
	case setting{"retry.on_503", "idempotent"}:
		return "true"
	case setting{"owner", "none"}:
		return "0"
	case setting{"owner", "available"}:
		return "1"
	case setting{"retry.on_timeout", "false"}, setting{"service", "none"}, setting{"port", "none"}, setting{"key.look_up", "none"},
		setting{"redirect_to_node", "none"}, setting{"ports", "none"}, setting{"health.port", "none"}, setting{"moves", "default"}, setting{"spread", "true"},
		setting{"remember", "0s"}, setting{"fallback", "try"}, setting{"match.query", "none"}, setting{"allow", "none"}, setting{"respond", "none"}, setting{"redirect", "none"},
		setting{"rewrite", "none"}, setting{"request_headers", "none"}, setting{"response_headers", "none"}, setting{"rate", "none"}:
		return ""
	}
	return s.value
}

// isMissingInReleases reports whether released versions accept a setting but leave it out of their
// digest. Adding it would make a cluster of mixed versions report different configurations.
func isMissingInReleases(s setting) bool { return s.name == "key.verify" || s.name == "pool.pins" }

// isLocal reports whether a setting may differ between the balancers of a cluster.
func isLocal(s setting) bool {
	return slices.Contains([]string{"listeners", "before the redirect of", "source", "key.look_up.file", "redirect_to_node.balancer", "secrets in URLs"}, s.name)
}

// ClusterDigest returns a digest of the settings that all balancers of a cluster should have in common.
func ClusterDigest(c *core.Config) core.Digest {
	h := sha256.New()
	var name, lines []byte
	for _, p := range parts(c, false) { // balancers merge their node lists
		if strings.Contains(p.name, ": node ") {
			continue // a pin with such a key, which releases omit too
		}
		if strings.HasPrefix(p.name, "cluster") || strings.HasPrefix(p.name, "route ") || strings.HasPrefix(p.name, "pool ") || strings.HasPrefix(p.name, "announced ") {
			name, lines = appendQuoted(name[:0], p.name, ' '), lines[:0]
			for _, s := range p.settings {
				if value := digestValue(s); value != "" && !isLocal(s) && !isMissingInReleases(s) {
					lines = appendQuoted(appendQuoted(append(lines, name...), s.name, ' '), value, '\n')
				}
			}
			h.Write(lines)
		}
	}
	return core.Digest(h.Sum(nil))
}

// appendQuoted appends s as formatted by %q, and then end.
func appendQuoted(b []byte, s string, end byte) []byte {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			return append(strconv.AppendQuote(b, s), end)
		}
	}
	return append(append(append(b, '"'), s...), '"', end)
}
