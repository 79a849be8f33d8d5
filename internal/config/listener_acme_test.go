package config

import (
	"io/fs"
	"reflect"
	"strings"
	"testing"

	"roost/internal/core"
)

// acmeSystem returns testSystem with the file one.key, in the format of 'roost keygen'.
func acmeSystem(t *testing.T) system {
	w := testSystem(t)
	read := w.read
	stat := w.stat
	w.read = func(name string) ([]byte, error) {
		if strings.HasSuffix(name, "one.key") {
			return []byte(gossipKey(1) + "\n"), nil
		}
		return read(name)
	}
	if stat != nil {
		w.stat = func(name string) (fs.FileInfo, error) { return stat(strings.Replace(name, "one.key", "gossip.key", 1)) }
	}
	return w
}

// acmeFile returns a configuration with the given acme setting, a host, and more lines.
func acmeFile(acme, more string) string {
	text := "listeners: { web: { address: ':443', tls: { acme: " + acme + " } } }\npools: { fn: { nodes: [ 'a:1' ] } }\n" + more
	if !strings.Contains(more, "routes:") {
		text += "\nroutes: [ { match: { host: a.example.com } } ]"
	}
	return text
}

func TestACMEIsReadInEveryFormAndItsEffectiveConfigurationLoads(t *testing.T) {
	w := acmeSystem(t)
	for text, want := range map[string]core.ACME{
		"true":                   {Directory: letsEncrypt, MaxOrders: 90},
		"mailto:ops@example.com": {Email: "ops@example.com", Directory: letsEncrypt, MaxOrders: 90},
		"{ names: 'B.example.com, c.example.com', directory: staging, challenge: tls-alpn-01, orders_per_hour: 5 }": {
			Names: []string{"b.example.com", "c.example.com"}, Directory: letsEncryptStaging, Challenge: "tls-alpn-01", MaxOrders: 5},
		"{ directory: 'https://ca.internal/acme', ca: other.pem, account_id: k1, account_key: one.key, balancer_key: one.key }": {
			Directory: "https://ca.internal/acme", AccountID: "k1", MaxOrders: 90},
	} {
		cfg, found := parse("roost.yaml", []byte(acmeFile(text, "")), w)
		if cfg == nil || len(found) > 0 {
			t.Errorf("acme: %s: diagnostics %v, want none", text, found)
			continue
		}
		got := *cfg.Listeners[0].TLS.ACME
		if want.AccountID != "" && strings.Contains(got.CA, "BEGIN CERTIFICATE") && len(got.AccountKey) == 32 && len(got.BalancerKey) == 32 {
			got.CA = ""
			got.AccountKey = nil
			got.BalancerKey = nil
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("acme: %s:\ngot  %+v\nwant %+v", text, got, want)
		}
		if diff := roundTrip(cfg, w); diff != "" {
			t.Errorf("round trip of %s: %s", text, diff)
		}
	}
}

func TestACMEMistakesAreExplained(t *testing.T) {
	const rendered = "render: { nginx: { file: /etc/roost/a.conf } }"
	w := acmeSystem(t)
	for _, c := range []struct{ text, want string }{
		{acmeFile("ops", ""), "is not an e-mail address"},
		{acmeFile("false", ""), "TLS needs acme: EMAIL"},
		{acmeFile("{ directory: 'http://ca.internal/acme' }", ""), "ACME needs https://"},
		{acmeFile("{ ca: good.key }", ""), "the CA certificates cannot be used"},
		{acmeFile("{ names: '*.example.com' }", ""), "a wildcard certificate needs access to DNS"},
		{acmeFile("{ names: 192.0.2.1 }", ""), "only for names"},
		{acmeFile("{ names: 'a/b' }", ""), "acme.names"},
		{acmeFile("{ account_id: k1 }", ""), "needs both account_id and account_key"},
		{acmeFile("{ balancer_key: good.pem }", ""), "the balancer key must be one line of base64, for at least 32 bytes"},
		{acmeFile("{ challenge: http-01 }", ""), "needs an HTTP listener without TLS"},
		{acmeFile("true", "state: off\nadmin: { listen: off }"), "need a state directory"},
		{acmeFile("true", rendered), "needs an HTTP listener without TLS"},
		{acmeFile("{ challenge: tls-alpn-01 }", rendered), "supported only by Roost itself, but nginx serves listener web"},
		{acmeFile("{ balancer_key: one.key }", "gossip: { key: one.key, join: b }"), "balancer_key is the gossip key"},
		{acmeFile("true", "gossip: { key: one.key, join: b }"), "other balancers will not get the certificates"},
		{acmeFile("true", "routes: [ { match: { host: '*.example.com' } } ]"), "cannot obtain a certificate for *.example.com"},
		{acmeFile("{ key_type: rsa2048 }", ""), "is not one of ecdsa, rsa"},
		{acmeFile("true", "routes: [ { key: path } ]"), "acme has no name"},
		{strings.Replace(acmeFile("true", ""), "web:", "other: { address: ':444', tls: { acme: a@example.com } }, web:", 1), "a balancer has one ACME account"},
	} {
		_, found := parse("roost.yaml", []byte(c.text), w)
		var report strings.Builder
		found.Text(&report)
		if len(found) != 1 || !strings.Contains(report.String(), c.want) {
			t.Errorf("%s\nwant only %q, got:\n%s", c.text, c.want, &report)
		}
	}
}

func TestCertificatesThatCannotWorkLoadWithAWarning(t *testing.T) {
	const private, files = "because a public authority cannot validate a private name", "false, certificates: [ { cert: good.pem, key: good.key } ]"
	w := acmeSystem(t)
	for _, c := range []struct{ text, want string }{
		{acmeFile("true", "routes: [ { match: { host: [ a.example.com, localhost ] } } ]"), "no certificate for localhost, " + private},
		{acmeFile("true", "routes: [ { match: { host: nas.local } } ]"), private},
		{acmeFile("{ directory: staging, names: wiki.corp.internal }", ""), private},
		{acmeFile("{ directory: 'https://acme.zerossl.com/v2/DV90', names: wiki }", ""), private},
		{acmeFile("{ directory: 'https://ca.example.com/acme', names: wiki.corp.internal }", ""), ""},
		{acmeFile("{ names: internal.example.com }", ""), ""},
		{acmeFile("true, ciphers: legacy", ""), "write key_type: rsa"},
		{acmeFile("{ key_type: rsa }, ciphers: legacy", ""), ""},
		{acmeFile("true, ciphers: default", ""), ""},
		{acmeFile(files+", ciphers: legacy", ""), "none of its certificates has an RSA key"},
	} {
		cfg, found := parse("roost.yaml", []byte(c.text), w)
		var report strings.Builder
		found.Text(&report)
		if cfg == nil || len(found) != min(len(c.want), 1) || !strings.Contains(report.String(), c.want) {
			t.Errorf("%s\nwant it to load with only %q, got:\n%s", c.text, c.want, &report)
		}
	}
}

func TestACMEFlagsAreEquivalentToFile(t *testing.T) {
	w := acmeSystem(t)
	got, found := fromFlags(Flags{Nodes: []string{"a:1"}, ACME: "ops@example.com", ACMENames: []string{"a.example.com,b.example.com"},
		ACMEDirectory: "https://ca.internal/acme", ACMECA: "other.pem", ACMEBalancerKey: "one.key"}, w)
	want, _ := parse("roost.yaml", []byte(acmeFile(
		"{ email: ops@example.com, names: [ a.example.com, b.example.com ], directory: 'https://ca.internal/acme', ca: other.pem, balancer_key: one.key }", "")), w)
	if got == nil || len(found) > 0 {
		t.Fatalf("diagnostics %v, want none", found)
	}
	if l := got.Listeners[0]; l.Address != ":443" || !reflect.DeepEqual(l.TLS, want.Listeners[0].TLS) {
		t.Errorf("the flags give address %s and ACME %+v, want :443 and the same TLS settings as the file", l.Address, l.TLS.ACME)
	}
	if diff := roundTrip(got, w); diff != "" {
		t.Errorf("round trip: %s", diff)
	}
}

func TestIncompleteACMEFlagsAreRejected(t *testing.T) {
	w := acmeSystem(t)
	names := []string{"a.example.com"}
	for want, f := range map[string]Flags{
		"--acme: needs --acme-names too": {ACME: "true"},
		"--acme: is missing":             {ACMENames: names},
		"is not an e-mail address":       {ACME: "ops", ACMENames: names},
		"--acme-names":                   {ACME: "true", ACMENames: []string{"*.example.com"}},
	} {
		f.Nodes = []string{"a:1"}
		if cfg, found := fromFlags(f, w); cfg != nil || len(found) != 1 || !strings.Contains(found[0].String(), want) {
			t.Errorf("fromFlags(%s): diagnostics %v, want one error with %q", describeFlags(f), found, want)
		}
	}
}
