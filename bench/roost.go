package main

import (
	"fmt"
	"path/filepath"
	"strings"
)

// roost configures Roost with its defaults, but with health checks only in a Realistic or Checking case. It has
// its store and the admin socket only at rest, where they could add to the cost.
func roost(s setup) ([]string, map[string]string, []string) {
	var b strings.Builder
	fmt.Fprintf(&b, "loops: %d\n", s.c.Threads)
	timeout := ""
	if s.c.Kind == Storm {
		timeout = ", head_timeout: 60s" // as in the peers; the load generator is slow to serve its many clients
	}
	fmt.Fprintf(&b, "listeners:\n  in:\n    address: \"127.0.0.1:%d\"\n    limits: { connections: %d%s }\n", s.port, s.conns(), timeout)
	key := "header:X-Key"
	switch s.c.Front {
	case Relay:
		b.WriteString("    protocol: tcp\n")
		key = "client_ip"
	case TLS:
		fmt.Fprintf(&b, "    tls: { certificates: [ { cert: %q, key: %q } ], min_version: \"1.3\" }\n", s.tls.cert, s.tls.key)
	}
	switch {
	case s.c.Rewrite:
		fmt.Fprintf(&b, `routes:
  - match: { path: %[1]s/* }
    key: %[2]q
    rewrite: /*
    request_headers: { X-Real-IP: "{client_ip}", X-Script-Name: %[1]s, X-Request-ID: "{request_id}" }
    response_headers: { Strict-Transport-Security: %[3]s }
`, appPrefix, key, hsts)
	case s.c.Auth:
		fmt.Fprintf(&b, "routes: [ { auth: { pool: login, path: %s, copy: [ %s ] }, key: %q, pool: app0 } ]\n", pathAuth, userHeader, key)
	case s.c.Gzip:
		fmt.Fprintf(&b, "routes: [ { match: { path: %s* }, key: %q, compress: true }, { key: %[2]q } ]\n", jsonPrefix, key)
	case s.c.JWT != "":
		fmt.Fprintf(&b, "routes: [ { match: { path: %s }, key: { from: \"jwt:sub\", verify: %q }, on_missing_key: reject }, { key: %q } ]\n",
			pathToken, s.issuer.publicKey, key)
	case s.c.Agent:
		fmt.Fprintf(&b, "routes: [ { match: { path: %s }, key: [ %s ], on_missing_key: reject }, { key: %q } ]\n", pathAgent, s.keys, key)
	case s.cookie:
		fmt.Fprintf(&b, "routes: [ { key: \"cookie:%s\", on_missing_key: set_cookie } ]\n", cookieName)
	case s.c.Pools > 0:
		b.WriteString("routes:\n")
		for i, p := range s.pools() {
			fmt.Fprintf(&b, "  - { match: { host: %s }, key: %q, pool: app%d }\n", p.host, key, i)
		}
	case s.c.Apps == 0:
		fmt.Fprintf(&b, "routes: [ { key: %q } ]\n", key)
	default:
		b.WriteString("routes:\n")
	}
	for i := range s.c.Apps {
		names := appHost(s.c.Apps, i)
		if i == 0 {
			names += ", " + host // the host that check uses
		}
		fmt.Fprintf(&b, "  - { match: { host: [ %s ] }, key: %q, pool: app%d }\n", names, key, i)
	}
	roostPools(&b, s)
	if s.c.Kind == Resting || s.c.Kind == Checking {
		fmt.Fprintf(&b, "state: %q\nadmin: { listen: \"off\", socket: %q }\n", filepath.Join(s.dir, "state"), s.adminSocket())
	} else {
		b.WriteString("state: \"off\"\nadmin: \"off\"\n")
	}
	if s.c.Realistic {
		fmt.Fprintf(&b, "log: { access: %q }\n", s.accessLog())
	}
	var env []string
	if len(s.gossip) > 0 {
		fmt.Fprintf(&b, "gossip: { member: lb%d, listen: \"127.0.0.1:%d\", join: [ \"127.0.0.1:%d\" ] }\n", s.member, s.gossip[s.member], s.gossip[0])
		env = append(env, "ROOST_GOSSIP_KEY="+s.secret)
	}
	conf := filepath.Join(s.dir, "roost.yaml")
	return []string{"serve", "-c", conf}, map[string]string{conf: b.String()}, env
}

// keeps returns the pools' setting keeps, or "" for its default. Most cases have a cache whatever the key, like the peers' hashes.
func (s setup) keeps() string {
	if s.c.Keeps != "" || s.cookie {
		return s.c.Keeps
	}
	return "cache"
}

func roostPools(b *strings.Builder, s setup) {
	b.WriteString("pools:\n")
	if s.c.Pools > 0 {
		settings := ""
		if keeps := s.keeps(); keeps != "" {
			settings = "keeps: " + keeps + ", "
		}
		if s.c.Kind != Checking {
			settings += "health: { probe: none }, "
		}
		for i, p := range s.pools() {
			fmt.Fprintf(b, "  app%d: { %snodes: [ %q, %q ] }\n", i, settings, p.nodes[0], p.nodes[1])
		}
		return
	}
	if s.c.Auth {
		fmt.Fprintf(b, "  login: { health: { probe: none }, nodes: [ \"127.0.0.1:%d\" ] }\n", s.nodes[0])
	}
	for i := range max(s.c.Apps, 1) {
		fmt.Fprintf(b, "  app%d:\n", i)
		if s.c.hasHTTPChecks() {
			fmt.Fprintf(b, "    health: { probe: %s }\n", s.healthPath())
		} else if s.c.Kind != Checking {
			b.WriteString("    health: { probe: none }\n")
		}
		if keeps := s.keeps(); keeps != "" {
			fmt.Fprintf(b, "    keeps: %s\n", keeps)
		}
		if s.c.NodeTLS {
			fmt.Fprintf(b, "    tls: { ca: %q, server_name: %s }\n", s.tls.cert, host)
		}
		b.WriteString("    nodes:\n")
		for _, address := range s.nodeAddresses() {
			fmt.Fprintf(b, "      - %q\n", address)
		}
	}
}

func (s setup) adminSocket() string { return filepath.Join(s.dir, "admin.sock") }

// appContestants replace the usual contestants in cases with Apps, which compare Roost with itself.
var appContestants = []contestant{
	{name: "3 applications", peer: true, apps: 3, bin: "roost", start: roost},
	{name: "300 applications", apps: 300, bin: "roost", start: roost},
}

// appHost returns the host that connection i requests, given the number of applications.
func appHost(apps, i int) string {
	if apps == 0 {
		return host
	}
	return fmt.Sprintf("app%d.bench.example", i%apps)
}
