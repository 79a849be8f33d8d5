package config

import (
	"reflect"
	"strings"
	"testing"

	"roost/internal/core"
)

func TestEquivalentAgentServiceFormsParseAlike(t *testing.T) {
	want, diags := ServiceFromFlags(ServiceFlags{Name: "shop", Domains: []string{"www.shop.org,shop.org"}, Port: "3000", Health: "/healthz"})
	if len(diags) > 0 || want[0].Health.Host != "www.shop.org" || want[0].Domains[0] != "shop.org" || want[0].Address.Port() != 3000 {
		t.Fatalf("ServiceFromFlags = %+v, %v; want health host www.shop.org, first domain shop.org, port 3000 and no diagnostics", want, diags)
	}
	for _, text := range []string{
		"shop:\n  domains: [ www.shop.org, shop.org ]\n  port: 3000\n  health: { probe: /healthz }\n",
		"\ufeffshop:\r\n  Domains: WWW.Shop.org., shop.org, shop.org\r\n  PORT: '3000'\r\n  protocol: HTTP\r\n  health: { probe: /healthz }",
		"---\nshop: { domains: [ www.shop.org, shop.org ], address: ':3000', health: /healthz }\n---\n",
		`{"services": {"shop": {"domains": ["www.shop.org", "shop.org"], "port": 3000, "address": "0.0.0.0", "health": {"probe": "/healthz"}}}}`,
	} {
		if got, _, diags := parseServices("shop.yaml", []byte(text), realSystem("")); len(diags) > 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("parseServices(%q): diagnostics %v\n got %+v\nwant %+v", text, diags, got, want)
		}
	}
}

func TestAgentFileErrors(t *testing.T) {
	for text, want := range map[string]string{
		"a: { port: 1 }":                                       `s.yaml:1:4: a: it needs "domains" to be announced, "command" to be started, or both`,
		"a:\n  port: 1\n  domains:\n    -a.org":                "cannot begin with a dash",
		"a: { domains: a.org, port: 1, protocol: https }":      "https is not a valid protocol",
		"a: { domains: a.org }":                                `"port" is missing`,
		"port: 3000":                                           "a block of settings below the name of a service",
		"a: { domain: a.org, port: 1 }":                        `did you mean "domains"`,
		"a: { domains: 'https://a.org/', port: 1 }":            "a host must not include a scheme; write a.org",
		"a: { domains: a.org, port: 1, address: app7 }":        "balancers accept only IP addresses from agents",
		"a: { domains: a.org, port: 1, address: 169.254.0.1 }": "link-local",
		"a: { domains: a.org, port: 1, key: 'cokie:a' }":       "a.key: ",
	} {
		if got, _, diags := parseServices("s.yaml", []byte(text), realSystem("")); got != nil || len(diags) != 1 || !strings.Contains(diags[0].String(), want) {
			t.Errorf("parseServices(%q): diagnostics %v, want one error with %q", text, diags, want)
		}
	}
}

func TestDocumentsOfAFileAreSeparateServices(t *testing.T) {
	got, _, diags := parseServices("s.yaml", []byte("a: { domains: a.org, address: 10.0.0.5:3000 }\n---\nb: { domains: b.org, port: 2 }\n"), realSystem(""))
	if len(diags) > 0 || len(got) != 2 || got[0].Address.String() != "10.0.0.5:3000" || got[1].ID != "b" {
		t.Errorf("parseServices of two documents = %+v, %v; want service a at 10.0.0.5:3000 and service b", got, diags)
	}
}

func TestScaleToZeroServiceGetsNoHealthCheck(t *testing.T) {
	got, _, diags := parseServices("s.yaml", []byte(`
a: { command: a, domains: a.org, port: 1, health: { probe: /healthz } }
b: { command: b, domains: b.org, port: 1, address: ":2", instances: 1, health: { probe: /healthz } }`), realSystem(""))
	if len(diags) != 1 || diags.Failed() || got[0].Health.Kind != core.HealthNone || got[1].Health.Kind != core.HealthHTTP || got[1].Listeners[0] != ":2" {
		t.Errorf("parseServices = %+v, %v; want one warning, no health check for a, and an HTTP check and listener :2 for b", got, diags)
	}
}

func FuzzServices(f *testing.F) {
	f.Add("# nothing yet\n")
	f.Add("a: { command: a b, domains: [ '*.a.org' ], port: 1, address: '[::1]:2', weight: 2, key: host, health: { probe: /, expect: 2xx } }")
	f.Fuzz(func(t *testing.T, text string) {
		w := realSystem("")
		w.read = func(string) ([]byte, error) { return []byte(payToken), nil }
		all, _, _ := parseServices("s.yaml", []byte(text), w)
		for _, s := range all {
			if s.ID == "" || s.Address.Port() == 0 || s.Weight == 0 || (s.Command == nil && s.Domains == nil) {
				t.Errorf("accepted service %+v, want a name, a port, a weight, and a command or domains", s)
			}
		}
	})
}
