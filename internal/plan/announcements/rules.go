package announcements

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"roost/internal/core"
)

// Sign returns the signature of an announcement. It covers the address, so a copied signature
// cannot redirect traffic.
func Sign(a *core.Announcement, cluster string, token core.Secret) []byte {
	mac := hmac.New(sha256.New, token)
	for _, part := range append([]string{"roost announcement", cluster, string(a.Service), a.Protocol, a.Key, a.Addr}, a.Domains...) {
		fmt.Fprintf(mac, "%d:%s", len(part), part)
	}
	return mac.Sum(nil)
}

// Rules determines which domains may be announced, and which need a token.
type Rules struct {
	cluster  string
	all      []core.AnnounceRule
	byDomain map[string]int
	guarded  []string // the domains of rules with tokens or restrictions
}

// NewRules indexes the rules of a configuration.
func NewRules(cfg *core.Config) *Rules {
	r := &Rules{cluster: cfg.Cluster, all: cfg.Announced, byDomain: map[string]int{}}
	for i := range r.all {
		for _, domain := range r.all[i].Domains {
			r.byDomain[domain] = i
			if len(r.all[i].Tokens) > 0 || r.all[i].Restricts() {
				r.guarded = append(r.guarded, domain)
			}
		}
	}
	return r
}

// Find returns the index of the most specific rule that matches domain.
func (r *Rules) Find(domain string) (int, bool) {
	for more := true; more; domain = "*." + domain {
		if i, ok := r.byDomain[domain]; ok {
			return i, true
		}
		_, domain, more = strings.Cut(strings.TrimPrefix(domain, "*."), ".")
	}
	i, ok := r.byDomain["*"]
	return i, ok
}

// needsToken reports whether the rule for domain requires a token.
func (r *Rules) needsToken(domain string) bool {
	i, ok := r.Find(domain)
	return ok && len(r.all[i].Tokens) > 0
}

// forbids returns the reason why an announcement may not receive a domain's traffic, or "".
func (r *Rules) forbids(o offer, domain string) string {
	i, ok := r.Find(domain)
	switch {
	case !ok:
		return `no rule of "announced" allows this name`
	case r.signed(o, i):
	case len(o.Signature) == 0:
		return "this name needs a token, and the service has none"
	default:
		return "the service's token is not valid for this name"
	}
	// A wildcard also needs the tokens of the domains that it covers: *.example.com would get the
	// requests for pay.example.com while that is not announced. It would also get them without the
	// restrictions of that name.
	if suffix, wild := strings.CutPrefix(domain, "*"); wild {
		for _, inside := range r.guarded {
			switch rule := r.byDomain[inside]; {
			case rule == i || !strings.HasSuffix(inside, suffix):
			case r.all[rule].Restricts():
				return "this wildcard covers " + inside + ", which has restrictions of its own"
			case !r.signed(o, rule):
				return "this wildcard covers " + inside + ", which needs a token of its own"
			}
		}
	}
	return ""
}

// signed reports whether an announcement has the signature that a rule requires, if any.
func (r *Rules) signed(o offer, rule int) bool {
	tokens := r.all[rule].Tokens
	if len(tokens) == 0 {
		return true
	}
	ok, known := o.signedFor[rule]
	if !known {
		ok = slices.ContainsFunc(tokens, func(t core.Secret) bool { return hmac.Equal(o.Signature, Sign(o.Announcement, r.cluster, t)) })
		o.signedFor[rule] = ok
	}
	return ok
}
