package certs

import (
	"os"
	"slices"
	"strings"

	"roost/internal/cluster/certs/renewal"
	"roost/internal/core"
	"roost/internal/format/pki"
)

const (
	httpChallenge = "http-01"
	alpnChallenge = "tls-alpn-01"
)

// SettingsOf finds the names of a configuration that need an automatic certificate: those of the
// listeners with acme, unless one of the listener's certificate files covers them.
func SettingsOf(cfg *core.Config) Settings {
	var s Settings
	var http, alpn, httpOn80 bool
	for i := range cfg.Listeners {
		l := &cfg.Listeners[i]
		if l.TLS == nil && l.Service == "" && l.Settings.Protocol == core.ServesHTTP {
			http, httpOn80 = true, httpOn80 || strings.HasSuffix(l.Address, ":80")
		}
		if l.TLS == nil || l.TLS.ACME == nil {
			continue
		}
		if s.ACME == nil {
			s.ACME, s.Wants = new(*l.TLS.ACME), map[string]renewal.Want{}
			s.ACME.Names = nil
		}
		alpn = alpn || l.ServedBy == ""
		s.addNames(cfg, l)
	}
	switch {
	case s.ACME == nil:
	case s.ACME.Challenge != "":
		s.Challenges = []string{s.ACME.Challenge}
	case !alpn:
		s.Challenges = []string{httpChallenge}
	case !http:
		s.Challenges = []string{alpnChallenge}
	case httpOn80:
		s.Challenges = []string{httpChallenge, alpnChallenge}
	default: // port 80 may still lead here, as in a container
		s.Challenges = []string{alpnChallenge, httpChallenge}
	}
	return s
}

func (s *Settings) addNames(cfg *core.Config, l *core.Listener) {
	var covered []string
	for _, f := range l.TLS.Certificates {
		text, _ := os.ReadFile(f.Cert) // the listener reports unreadable files
		covered = append(covered, pki.LeafNames(text)...)
	}
	add := func(name string, service core.ServiceID) {
		_, known := s.Wants[name]
		if (!known || service == "") && renewal.IsName(name) && !slices.ContainsFunc(covered, func(c string) bool { return pki.Covers(c, name) }) {
			s.Wants[name] = renewal.Want{Name: name, Service: service}
		}
	}
	for _, name := range l.TLS.ACME.Names {
		add(name, "")
	}
	for _, r := range l.Routes {
		var service core.ServiceID
		if r.Reply == nil && cfg.Pools[r.Pool].Announced {
			service = core.ServiceID(r.PoolID)
		}
		for _, host := range r.Match.Hosts {
			add(host, service)
		}
	}
}
