package inplace

// This file compares listeners, the rules for announced services, and the admin interface.

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/plan/announcements"
)

// listener names a restriction that l might lift. l succeeds the listeners with its name or its address. If there is none,
// it must be able to succeed one of those that served its pools.
func (c *comparison) listener(l *core.Listener) (lifted string) {
	isNew := true
	for i := range c.was.Listeners {
		old := &c.was.Listeners[i]
		if old.Name != l.Name && (old.Address != l.Address || strings.HasSuffix(l.Address, ":0")) {
			continue
		}
		isNew = false
		if lifted := c.succession(old, l); lifted != "" {
			return lifted
		}
	}
	if !isNew {
		return ""
	}
	for i := range c.was.Listeners {
		old := &c.was.Listeners[i]
		if !c.sharesNodes(old, l) {
			continue
		}
		cause := c.succession(old, l)
		if cause == "" {
			return ""
		}
		lifted = cmp.Or(lifted, cause+", through the new listener "+l.Name)
	}
	return lifted
}

// succession names a restriction of old that l might lift if it took its place.
func (c *comparison) succession(old, l *core.Listener) string {
	lifted := liftedOfListener(old, l)
	if lifted == "" && !seesSameClients(&old.Settings, &l.Settings) && c.restrictsOn(old) {
		lifted = "the restrictions that depend on trusted_proxies, trusted_header and proxy_protocol"
	}
	if lifted != "" {
		return lifted + " of listener " + old.Name
	}
	return cmp.Or(c.restrictedRoutes(old, l), c.gainedRoutes(old, l))
}

// sharesNodes reports whether the new listener l leads to a pool or a service of old.
func (c *comparison) sharesNodes(old, l *core.Listener) bool {
	isShared := func(rt *core.Route) bool { return c.serves[servedPool{old, rt.PoolID}] && forwards(l, rt) }
	return (l.Service != "" && l.Service == old.Service) || slices.ContainsFunc(l.Routes, isShared)
}

// forwards reports whether requests on l may reach nodes through rt. A trusted proxy can skip a redirect to HTTPS.
func forwards(l *core.Listener, rt *core.Route) bool {
	return rt.Reply == nil && (l.Settings.RedirectPort == 0 || rt.NamesListener || len(l.Settings.Trust) > 0)
}

// seesSameClients reports whether requests get the same client address under both settings. Less trust is no safer, because
// the address of the proxy then counts.
func seesSameClients(a, b *core.ListenerSettings) bool {
	return slices.Equal(a.Trust, b.Trust) && a.ProxyProtocol == b.ProxyProtocol && a.TrustedHeader == b.TrustedHeader
}

func (c *comparison) restrictsOn(l *core.Listener) bool {
	byRoute := func(rt *core.Route) bool { return accessOf(rt).restricts() || rt.Match.Clients != nil }
	byRule := func(r core.AnnounceRule) bool {
		return accessOfRule(&r).restricts() && slices.Contains(r.Listeners, l.Name)
	}
	return l.Settings.RedirectPort != 0 || l.Settings.ProxyProtocol || slices.ContainsFunc(l.Routes, byRoute) || slices.ContainsFunc(c.was.Announced, byRule)
}

// liftedOfListener names a protection of old that l lacks, apart from those of its routes.
func liftedOfListener(old, l *core.Listener) string {
	if old.Settings.RedirectPort != 0 && l.Settings.RedirectPort == 0 && l.TLS == nil {
		return "the redirect to HTTPS"
	}
	return cmp.Or(liftedOfTLS(old.TLS, l.TLS), liftedOfAddress(old.Address, l.Address))
}

func liftedOfTLS(was, now *core.TLS) string {
	switch {
	case was == nil:
		return ""
	case now == nil:
		return "the TLS"
	case now.ClientAuth < was.ClientAuth:
		return "the client_auth"
	case was.ClientAuth != core.ClientAuthOff && !isSubset(now.ClientCA, was.ClientCA):
		return "the client_ca"
	case !isSubset(was.ClientCRL, now.ClientCRL):
		return "the client_crl"
	case now.MinVersion < was.MinVersion:
		return "the min_version"
	case !isSubset(now.Ciphers, was.Ciphers) || (len(now.Ciphers) == 0 && len(was.Ciphers) > 0):
		return "the ciphers"
	}
	return ""
}

func isSubset[T comparable](part, whole []T) bool {
	return !slices.ContainsFunc(part, func(item T) bool { return !slices.Contains(whole, item) })
}

// liftedOfAddress returns "" unless other machines may reach now that could not reach was. An empty address is closed.
func liftedOfAddress(was, now string) string {
	host, ip := hostOf(now)
	if now == "" || host == "unix" || host == "localhost" || ip.IsLoopback() {
		return ""
	}
	oldHost, oldIP := hostOf(was)
	if was != "" && (oldHost == "" || oldIP.IsUnspecified() || oldHost == host) {
		return ""
	}
	return "the limited address"
}

// hostOf returns the host of a listener's address, or "unix". ip is valid if the host is an IP address.
func hostOf(address string) (host string, ip netip.Addr) {
	if strings.HasPrefix(address, "unix:") {
		return "unix", ip
	}
	host, _, _ = strings.CutLast(address, ":")
	ip, _ = netip.ParseAddr(strings.Trim(host, "[]"))
	return host, ip
}

// announced compares the rules that each domain has in the two configurations.
func (c *comparison) announced() string {
	oldRules, newRules := announcements.NewRules(c.was), announcements.NewRules(c.now)
	for _, named := range slices.Concat(c.was.Announced, c.now.Announced) {
		for _, domain := range named.Domains {
			rule := &core.AnnounceRule{}
			if i, ok := newRules.Find(domain); ok {
				rule = &c.now.Announced[i]
			}
			i, hadRule := oldRules.Find(domain)
			if !hadRule {
				if lifted := c.liftedOfCatchAll(rule); lifted != "" {
					return lifted + ", through the announced domain " + domain
				}
			} else if lifted := c.liftedOfRule(&c.was.Announced[i], rule); lifted != "" {
				return lifted + " of the announced domain " + domain
			}
		}
	}
	return ""
}

func (c *comparison) liftedOfRule(old, rule *core.AnnounceRule) string {
	if len(old.Tokens) > 0 && len(rule.Tokens) == 0 {
		return "the token"
	}
	for i := range c.now.Listeners {
		l := &c.now.Listeners[i]
		isModel := func(o core.Listener) bool {
			return slices.Contains(old.Listeners, o.Name) && (o.Name == l.Name || (liftedOfListener(&o, l) == "" && seesSameClients(&o.Settings, &l.Settings)))
		}
		onlyRedirects := l.Settings.RedirectPort != 0 && len(l.Settings.Trust) == 0
		if slices.Contains(rule.Listeners, l.Name) && !onlyRedirects && !slices.ContainsFunc(c.was.Listeners, isModel) {
			return "the choice of listeners"
		}
	}
	lifted := accessOfRule(old).liftedBy(accessOfRule(rule))
	return cmp.Or(lifted, liftedOfNodeTLS(old.Pool.Settings.TLS, rule.Pool.Settings.TLS))
}

// liftedOfCatchAll names a restriction of the last routes that the services of a new rule would precede.
func (c *comparison) liftedOfCatchAll(rule *core.AnnounceRule) string {
	for _, rt := range slices.Backward(c.was.Routes) {
		if !isCatchAll(rt) {
			break
		}
		if lifted := accessOf(rt).liftedBy(accessOfRule(rule)); lifted != "" && rt.Reply == nil {
			return fmt.Sprintf("%s of %s", lifted, describe(rt))
		}
	}
	return ""
}

func liftedOfAdmin(was, now *core.Admin) string {
	lifted := cmp.Or(liftedOfAddress(was.Address, now.Address), liftedOfAddress(was.MetricsAddress, now.MetricsAddress))
	switch {
	case lifted != "" || was.Address == "" || now.Address == "":
	case was.Token != now.Token:
		lifted = "the token"
	case now.OpenMetrics && !was.OpenMetrics:
		lifted = "the token for the metrics"
	case !isSubset(now.Names, was.Names):
		lifted = "the list of names"
	default:
		lifted = liftedOfTLS(was.TLS, now.TLS)
	}
	if lifted == "" {
		return ""
	}
	return lifted + " of the admin listener"
}
