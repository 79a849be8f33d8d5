package scrimplb

import (
	"bytes"
	"cmp"
	_ "embed"
	"encoding/json"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/plan/announcements"
)

//go:embed nginx.tmpl
var nginxTemplate string

// template returns the nginx template with the certificate paths filled in. Only nginx reads those
// files, so they are kept out of Roost's configuration.
func (f *File) template() []byte {
	escape := strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace
	lines := fmt.Sprintf("ssl_certificate \"%s\";\n\tssl_certificate_key \"%s\";", escape(f.TLSChain), escape(f.TLSKey))
	return fmt.Appendf(nil, `%s{{define "certificate"}}{{%q}}{{end}}`, nginxTemplate, lines)
}

func (o *Options) templateFile() string { return filepath.Join(o.State, "scrimplb.tmpl") }

// configuration returns a file for package config that serves an outcome. It is JSON, which is
// valid YAML. The pools get their nodes from listings.
func configuration(f *File, o *Options, served *outcome) []byte {
	type m = map[string]any
	listeners := m{"http": m{"address": ":80", "redirect": "https"}}
	listener := func(port uint16) string {
		name := fmt.Sprint("https-", port)
		listeners[name] = m{"address": fmt.Sprint(":", port)}
		return name
	}
	listener(httpsPort)
	pools := m{}
	var all []route
	for _, a := range served.Applications {
		pool := m{"nodes": []string{}}
		if a.Protocol == "https" {
			pool["tls"] = m{"verify": false}
		}
		pools[string(a.Name)] = pool
		all = append(all, routesOf(a)...)
	}
	slices.SortStableFunc(all, func(a, b route) int { return cmp.Compare(b.rank, a.rank) })
	var routes []m
	for _, r := range all {
		match := m{"listener": listener(served.ports[r.pool])}
		if r.hosts != nil {
			match["host"] = r.hosts
		}
		routes = append(routes, m{"name": r.name, "match": match, "key": "none", "on_missing_key": "balance", "pool": r.pool})
	}
	// Add the entry even without a target, since it keeps Roost from binding nginx's ports. Load
	// then removes it.
	nginx := m{"file": cmp.Or(f.Target, filepath.Join(o.State, "unused.conf")), "template": o.templateFile()}
	for name, command := range map[string]string{"test": o.Test, "reload": o.Reload} {
		if command != "" {
			nginx[name] = command
		}
	}
	root := m{"listeners": listeners, "render": m{core.Nginx: nginx}, "state": o.State, "admin": m{"listen": "off"}, "gossip": "off"}
	if len(routes) > 0 {
		root["routes"] = routes
		root["pools"] = pools
	}
	text, _ := json.MarshalIndent(root, "", " ")               // cannot fail for maps of strings
	return bytes.ReplaceAll(text, []byte("${"), []byte("$${")) // prevent variable expansion in user paths
}

// parseConfiguration parses a generated configuration and reports errors under the originating keys
// and flags. It drops warnings, since the user did not write the text.
func parseConfiguration(text []byte) (*core.Config, error) {
	cfg, diags := config.Parse("scrimplb", text)
	if mistakes, _ := diags.Mistakes(); len(mistakes) > 0 {
		keys := strings.NewReplacer("render.nginx.file", "load-balancer-config.generator-target", "render.nginx.", "-nginx-", "admin.socket", "-state")
		return nil, fmt.Errorf("%s: %s", keys.Replace(mistakes[0].Path), mistakes[0].Message)
	}
	cfg.Files = nil
	for i := range cfg.Listeners {
		if l := &cfg.Listeners[i]; l.Settings.RedirectPort == 0 {
			l.TLS = &core.TLS{} // only so that the status shows TLS
		}
	}
	return cfg, nil
}

type route struct {
	name  string
	pool  core.ServiceID
	hosts []string // nil matches any host
	rank  int      // highest first: exact names, then the longest wildcard, as in nginx
}

func routesOf(a announcements.Application) (routes []route) {
	add := func(rank int, hosts ...string) {
		routes = append(routes, route{fmt.Sprintf("%s.%d", a.Name, len(routes)), a.Name, hosts, rank})
	}
	var whole []string
	for _, domain := range a.Domains {
		switch {
		case domain == anyHost:
			add(0)
		case domain[0] == '*':
			add(len(domain), domain)
		default:
			whole = append(whole, domain)
		}
	}
	if whole != nil {
		add(math.MaxInt, whole...)
	}
	return routes
}
