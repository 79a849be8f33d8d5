package certs

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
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

// Settings is the part of a configuration that a Manager follows. See SettingsOf.
type Settings struct {
	ACME       *core.ACME // nil turns the manager off
	Wants      map[string]renewal.Want
	Challenges []string // the types that the listeners can answer, best first
	Addresses  []string // of the listeners that can answer challenges
}

// target returns the zero Target if the manager is off.
func (s *Settings) target() renewal.Target {
	a := s.ACME
	if a == nil {
		return renewal.Target{}
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", []any{a.Directory, a.CA, a.Email, a.KeyType, a.AccountID, []byte(a.AccountKey), []byte(a.BalancerKey),
		s.Challenges, s.Addresses}))
	return renewal.Target{Directory: a.Directory, RSA: a.KeyType == "rsa", Settings: hex.EncodeToString(sum[:8])}
}

// SettingsOf finds the names of a configuration that need an automatic certificate: those of the
// listeners with acme, unless one of the listener's certificate files covers them or the
// authority cannot issue them.
func SettingsOf(cfg *core.Config) Settings {
	var s Settings
	var http, alpn, httpOn80 bool
	for i := range cfg.Listeners {
		l := &cfg.Listeners[i]
		if l.TLS == nil && l.Service == "" && l.Settings.Protocol == core.ServesHTTP {
			http = true
			httpOn80 = httpOn80 || strings.HasSuffix(l.Address, ":80")
			s.Addresses = append(s.Addresses, l.Address)
		}
		if l.TLS == nil || l.TLS.ACME == nil {
			continue
		}
		if s.ACME == nil {
			s.ACME = new(*l.TLS.ACME)
			s.Wants = map[string]renewal.Want{}
			s.ACME.Names = nil
		}
		alpn = alpn || l.ServedBy == ""
		s.Addresses = append(s.Addresses, l.Address)
		s.addNames(cfg, l)
	}
	switch {
	case s.ACME == nil:
		return Settings{}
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
		if !renewal.IsName(name) || !pki.CanIssue(s.ACME.Directory, name) {
			return
		}
		_, known := s.Wants[name]
		if (!known || service == "") && !slices.ContainsFunc(covered, func(c string) bool { return pki.Covers(c, name) }) {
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
