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

	"roost"
	"roost/internal/config"
	"roost/internal/plan/apps"
)

//go:embed nginx.tmpl
var nginxTemplate string

// template has the certificate's files. They are nginx's alone to read, so the configuration does not name them.
func (f *File) template() []byte {
	escape := strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace
	lines := fmt.Sprintf("ssl_certificate \"%s\";\n\tssl_certificate_key \"%s\";", escape(f.TLSChain), escape(f.TLSKey))
	return fmt.Appendf(nil, `%s{{define "certificate"}}{{%q}}{{end}}`, nginxTemplate, lines)
}

func (o *Options) templateFile() string { return filepath.Join(o.State, "scrimplb.tmpl") }

// configuration writes the file of package config that serves an outcome (JSON is YAML). Its pools get their nodes by listings.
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
		pools[string(a.Name)], all = pool, append(all, routesOf(a)...)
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
	// Without a target there is an entry too, since it keeps Roost from binding nginx's ports. Load drops it.
	nginx := m{"file": cmp.Or(f.Target, filepath.Join(o.State, "unused.conf")), "template": o.templateFile()}
	for name, command := range map[string]string{"test": o.Test, "reload": o.Reload} {
		if command != "" {
			nginx[name] = command
		}
	}
	root := m{"listeners": listeners, "render": m{roost.Nginx: nginx}, "state": o.State, "admin": m{"listen": "off"}, "gossip": "off"}
	if len(routes) > 0 {
		root["routes"], root["pools"] = routes, pools
	}
	text, _ := json.MarshalIndent(root, "", " ")               // maps of texts can't fail
	return bytes.ReplaceAll(text, []byte("${"), []byte("$${")) // users' paths hold no variables
}

// parseConfiguration reports mistakes under the keys and flags that they come from. Warnings would be about a text that no user wrote.
func parseConfiguration(text []byte) (*roost.Config, error) {
	cfg, diags := config.Parse("scrimplb", text)
	if mistakes, _ := diags.Mistakes(); len(mistakes) > 0 {
		keys := strings.NewReplacer("render.nginx.file", "load-balancer-config.generator-target", "render.nginx.", "-nginx-", "admin.socket", "-state")
		return nil, fmt.Errorf("%s: %s", keys.Replace(mistakes[0].Path), mistakes[0].Message)
	}
	cfg.Files = nil
	for i := range cfg.Listeners {
		if l := &cfg.Listeners[i]; l.Settings.RedirectPort == 0 {
			l.TLS = &roost.TLS{} // for the status
		}
	}
	return cfg, nil
}

type route struct {
	name  string
	pool  roost.ServiceID
	hosts []string // nil: any
	rank  int      // the highest comes first: whole names, then the longest wildcard, as in nginx
}

func routesOf(a apps.Application) (routes []route) {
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
