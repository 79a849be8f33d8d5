package changes

import (
	"cmp"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"roost/internal/core"
)

// This file, routes.go and groups.go write the texts of the fields whose tags have the option custom.

func gossipSettings(g *core.Gossip) []setting {
	join := slices.Clone(g.Join)
	for _, s := range g.Seeds {
		join = append(join, s.Text)
	}
	return []setting{custom("join", join)}
}

func listenerSettings(l *core.Listener) []setting {
	s := &l.Settings
	http2 := strconv.FormatBool(s.HTTP2)
	if s.HTTP2Only {
		http2 = "only"
	}
	keepAlive := s.KeepAlive.String()
	if s.KeepAlive == 0 {
		keepAlive = "auto"
	} else if s.KeepAlive < 0 {
		keepAlive = "off"
	}
	return appendHeaderSettings(append(tlsSettings(l.TLS), custom("tcp_keepalive", keepAlive), custom("http2", http2)), &s.Headers)
}

func tlsSettings(t *core.TLS) []setting {
	t = cmp.Or(t, &core.TLS{})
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
	return []setting{custom("tls.certificates", strings.Join(files, ", ")), custom("tls.min_version", version(t.MinVersion)), custom("tls.ciphers", ciphers)}
}

func poolSettings(p *core.Pool) []setting {
	probe := [...]string{"tcp", p.Health.Path, "none", "mqtt"}[p.Health.Kind]
	return []setting{custom("health.probe", probe), custom("fallback", fallback(&p.Settings)), custom("tls", describeNodeTLS(p.Settings.TLS)), custom("moves", movesText(p))}
}

func fallback(s *core.PoolSettings) string {
	switch {
	case s.RefuseUnhealthy:
		return "refuse"
	case s.TriesWrites:
		return "try"
	}
	return cmp.Or(string(s.Fallback), "the default")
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

func announcedSettings(r *core.AnnounceRule) []setting {
	var pins []string
	for _, pin := range r.Pool.Intent.Pins {
		pins = append(pins, fmt.Sprintf("%q:%v/%d", pin.Key, pin.Nodes, pin.Homes))
	}
	return append(poolSettings(&r.Pool), custom("rate", ratesText(r.Rates)), custom("pool.pins", pins))
}

func serviceSettings(s *core.Service) []setting {
	environment := sha256.Sum256([]byte(strings.Join(s.Environment, "\x00"))) // it may hold secrets
	return []setting{custom("environment", fmt.Sprintf("%x", environment[:4])), custom("instances", fmt.Sprintf("%d-%d", s.Min, s.Max))}
}

func renderSettings(r *core.Render) []setting {
	template := sha256.Sum256([]byte(r.Template))
	return []setting{custom("template", fmt.Sprintf("%s %x", r.TemplateFile, template[:4]))}
}

// tracingSettings lists the tracing settings, showing only fingerprints of values that may be secret.
func tracingSettings(t *core.Tracing) []setting {
	endpoint := "off"
	headers := ""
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
	return []setting{custom("endpoint", endpoint), custom("sample", fmt.Sprintf("%.6g%%", 100*t.Sample)),
		custom("headers", strings.TrimPrefix(headers, ", ")), custom("resource attributes", strings.Join(resource, ", "))}
}
