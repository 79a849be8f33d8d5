package config

import (
	"bytes"
	"encoding/base64"
	"net/mail"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
	"roost/internal/format/pki"
	"roost/internal/format/textfile"
	"roost/internal/traffic/route"
)

const (
	letsEncrypt        = "https://acme-v02.api.letsencrypt.org/directory"
	letsEncryptStaging = "https://acme-staging-v02.api.letsencrypt.org/directory"
	// defaultOrders stays below the limit of Let's Encrypt, 300 orders in three hours.
	defaultOrders = 90
)

// readACME reads the acme setting, written as an address, as true, or as a block.
func (d *decoder) readACME(v value) *core.ACME {
	a := &core.ACME{Directory: letsEncrypt, MaxOrders: defaultOrders}
	switch {
	case d.collect != nil:
	case !v.written():
		return nil
	case v.n.Kind == yaml.ScalarNode:
		if text, ok := d.text(v); !ok || isOff(text) {
			return nil
		} else if !isOn(text) {
			a.Email = d.email(v)
		}
		return a
	}
	var id, key value
	d.section(v,
		setting{name: "email", kind: "e-mail address", read: func(v value) { a.Email = d.email(v) },
			doc: "The contact address of the account. Some authorities require one."},
		setting{name: "names", kind: "names", read: func(v value) {
			d.oneOrMore(d.splitList(v, maxHosts), maxHosts, func(v value) { a.Names = append(a.Names, d.certificateName(v)) })
		}, doc: "Names that need a certificate, in addition to those in the `match.host` of the listener's routes and to announced names."},
		setting{name: "directory", kind: "URL, or staging", words: []string{"staging"}, def: letsEncrypt, read: func(v value) { a.Directory = d.directory(v) },
			doc: "The authority. The default is Let's Encrypt, and `staging` is its test service, whose certificates browsers do not trust. Certificates are kept for each authority, so going back to an earlier one needs no new orders."},
		setting{name: "ca", kind: "file", read: func(v value) {
			if file, ok := d.readWatchedFile(v, "the CA certificates"); ok {
				authorities, err := pki.Certificates(file)
				if err != nil {
					d.fail(v, CodeFile, "", "the CA certificates cannot be used: %v", err)
				}
				a.CA = string(pki.PEM(authorities))
			}
		}, doc: "The CA certificates that verify the `directory` of a private authority. The default is the system's."},
		choice(d, "challenge", auto, []string{auto, "http-01", "tls-alpn-01"}, []string{"", "http-01", "tls-alpn-01"}, &a.Challenge,
			"How Roost proves that it serves a name: `http-01` on port 80, or `tls-alpn-01` on port 443. `auto` uses the one that the listeners allow, and alternates after a failure if they allow both."),
		choice(d, "key_type", "ecdsa", []string{"ecdsa", "rsa"}, []string{"", "rsa"}, &a.KeyType,
			"The certificates' keys: ECDSA P-256, or RSA with 2048 bits for old devices. Handshakes with RSA need much more CPU. If you change it, all certificates are ordered again."),
		setting{name: "account_id", kind: "text", read: func(v value) { id = v; a.AccountID, _ = d.text(v) },
			doc: "The key ID for external account binding, which ZeroSSL, Google and others require."},
		setting{name: "account_key", kind: "file", read: func(v value) { key = v; a.AccountKey = d.base64Secret(v, "the account key", 16) },
			doc: "A file with the HMAC key that belongs to `account_id`, in base64 as the authority shows it."},
		setting{name: "balancer_key", kind: "file", read: func(v value) { a.BalancerKey = d.base64Secret(v, "the balancer key", 32) },
			doc: "A file from `roost keygen` that all balancers have and no agent has. It encrypts the certificates that balancers exchange. Several balancers need it unless they share a `store`."},
		d.count("orders_per_hour", "90", 1, 100000, &a.MaxOrders, "The most orders in any hour. Let's Encrypt allows 300 in three hours. New announced names may use a third, so that no agent can hold up the other names."),
	)
	if id.written() != key.written() {
		d.fail(v, CodeMissing, "", "external account binding needs both account_id and account_key")
	}
	return a
}

func (d *decoder) email(v value) string {
	text, ok := d.text(v)
	if !ok || !d.checkLookalikes(v, text) {
		return ""
	}
	address, err := mail.ParseAddress(strings.TrimPrefix(strings.Trim(text, spaces), "mailto:"))
	if err != nil {
		d.fail(v, CodeValue, "write for example ops@example.com", "%s is not an e-mail address", quoted(text))
		return ""
	}
	v.setEffective(address.Address)
	return address.Address
}

func (d *decoder) directory(v value) string {
	if text, ok := d.text(v); !ok || text == "staging" {
		return letsEncryptStaging
	}
	url := d.callback(v)
	if url != "" && !strings.HasPrefix(lowerASCII(url), "https://") {
		d.fail(v, CodeValue, "for a private authority, name its CA in ca", "ACME needs https://")
	}
	return url
}

const wildcardFix = "add a certificate file that covers it, or list its names"

func (d *decoder) certificateName(v value) string {
	text, ok := d.text(v)
	if !ok || !d.checkLookalikes(v, text) {
		return ""
	}
	name, err := route.ParseHost(strings.Trim(text, spaces))
	_, notAddress := netip.ParseAddr(name)
	switch {
	case err != nil:
		d.failSyntax(v, CodePattern, err)
	case strings.HasPrefix(name, "*"):
		d.fail(v, CodeValue, wildcardFix, "a wildcard certificate needs access to DNS, which Roost does not have")
	case notAddress == nil:
		d.fail(v, CodeValue, "add a certificate file for it", "Roost orders certificates only for names")
	}
	return name
}

// base64Secret reads a file with a secret of at least the given size, in either base64 alphabet.
func (d *decoder) base64Secret(v value, what string, size int) core.Secret {
	file, ok := d.readSecretFile(v, what)
	if !ok {
		return nil
	}
	v.addComment("the key in the file is not shown")
	file, err := textfile.Decode(file)
	if err != nil {
		d.fail(v, CodeFile, "", "%s cannot be used: %v", what, err)
		return nil
	}
	text := strings.Trim(string(file), spaces+"=")
	secret, err := base64.RawURLEncoding.DecodeString(strings.NewReplacer("+", "-", "/", "_").Replace(text))
	if err != nil || len(secret) < size {
		d.fail(v, CodeFile, "", "%s must be one line of base64, for at least %d bytes", what, size)
	}
	return secret
}

// checkACME checks the acme settings of all listeners against the rest of the configuration.
func (d *decoder) checkACME(f *configDraft) {
	var first *listenerDraft
	for _, l := range f.listeners {
		if l.conf.TLS == nil || l.conf.TLS.ACME == nil {
			continue
		}
		d.checkACMENames(f, l)
		if first == nil {
			first = l
			d.checkACMESetup(f, l)
			continue
		}
		a, b := *first.conf.TLS.ACME, *l.conf.TLS.ACME
		a.Names = nil
		b.Names = nil
		if !reflect.DeepEqual(a, b) {
			d.fail(l.at, CodeConflict, "write acme in the top-level tls, and tls: true in both listeners",
				"a balancer has one ACME account, but acme differs from that of listener %s in more than its names", first.conf.Name)
		}
	}
}

func (d *decoder) checkACMESetup(f *configDraft, l *listenerDraft) {
	a := l.conf.TLS.ACME
	gossip := &f.cfg.Gossip
	clearText := func(l *listenerDraft) bool {
		return l.conf.TLS == nil && l.conf.Service == "" && l.conf.Settings.Protocol == core.ServesHTTP
	}
	terminatesTLS := func(l *listenerDraft) bool {
		return l.conf.TLS != nil && l.conf.TLS.ACME != nil && l.conf.ServedBy == ""
	}
	onlyRendered := !slices.ContainsFunc(f.listeners, terminatesTLS)
	switch {
	case f.cfg.State == "":
		d.fail(l.at, CodeMissing, "write state: DIRECTORY", "automatic certificates need a state directory, or they would be ordered again at every start")
	case onlyRendered && a.Challenge == "tls-alpn-01":
		d.fail(l.at, CodeConflict, "use the challenge http-01", "the challenge tls-alpn-01 is supported only by Roost itself, but %s serves listener %s", l.conf.ServedBy, l.conf.Name)
	case (onlyRendered || a.Challenge == "http-01") && !slices.ContainsFunc(f.listeners, clearText):
		d.fail(l.at, CodeMissing, `add the listener plain: { address: ":80", redirect: https }`, "the challenge http-01 needs an HTTP listener without TLS")
	case slices.ContainsFunc(gossip.Keys, func(key core.Secret) bool { return bytes.Equal(key, a.BalancerKey) }):
		d.fail(l.at, CodeConflict, "make another key with roost keygen", "balancer_key is the gossip key, so every agent could read the private keys")
	case a.BalancerKey == nil && !shared(f.cfg.Store) && len(gossip.Join)+len(gossip.Seeds) > 0:
		d.warn(l.at, CodeMissing, "make a key with roost keygen, copy it to the balancers only, and name it in acme.balancer_key",
			"other balancers will not get the certificates: they need a secret that agents do not have")
	}
}

// checkACMENames reports wildcard hosts and private names that no certificate file covers, and
// listeners that have no name to order a certificate for.
func (d *decoder) checkACMENames(f *configDraft, l *listenerDraft) {
	var covered []string
	for _, c := range l.conf.TLS.Certificates {
		file, _ := d.read(c.Cert) // checkCertificate reports the error
		covered = append(covered, pki.LeafNames(file)...)
	}
	listed := l.conf.TLS.ACME.Names
	hasNames := len(listed) > 0 || f.servesAnnounced(l.conf.Name)
	reported := map[string]bool{}
	checkPublic := func(at value, name string) {
		if name == "" || reported[name] || pki.CanIssue(l.conf.TLS.ACME.Directory, name) ||
			slices.ContainsFunc(covered, func(c string) bool { return pki.Covers(c, name) }) {
			return
		}
		reported[name] = true
		d.warn(at, CodeCertificate, "add a certificate file that covers it, or name a private authority in acme.directory",
			"listener %s orders no certificate for %s, because a public authority cannot validate a private name", l.conf.Name, name)
	}
	for _, name := range listed {
		checkPublic(l.at, name)
	}
	for _, r := range l.rules {
		for _, host := range r.rt.Match.Hosts {
			parent, wildcard := strings.CutPrefix(host, "*")
			hasNames = true
			if !wildcard {
				checkPublic(r.hosts, host)
			}
			if wildcard && !slices.ContainsFunc(covered, func(c string) bool { return strings.EqualFold(c, host) }) &&
				!slices.ContainsFunc(listed, func(name string) bool { return strings.HasSuffix(name, parent) }) {
				d.fail(r.hosts, CodeMissing, wildcardFix+" in acme.names", "listener %s cannot obtain a certificate for %s, because wildcards need access to DNS", l.conf.Name, host)
			}
		}
	}
	if !hasNames {
		d.fail(l.at, CodeMissing, "write match: { host: NAME } in a route, or acme: { names: NAME }", "acme has no name to obtain a certificate for")
	}
}
