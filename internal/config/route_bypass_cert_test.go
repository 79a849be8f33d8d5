package config

import (
	"fmt"
	"slices"
	"testing"
)

func TestRouteForCertificatesOnAListenerWithoutThemIsAnError(t *testing.T) {
	const public, devices = `address: ":8080"`, `{ key: "cert:o", pool: app }`
	w := testSystem(t)
	for _, c := range []struct {
		web, routes string
		isError     bool
	}{
		{public, devices, true},
		{public, "{ match: { host: a.test }, pool: site }, " + devices, true},
		{`address: "127.0.0.1:8080", trusted_proxies: 127.0.0.1`, devices, true},
		{`address: "127.0.0.1:8080"`, devices, false},
		{public + ", redirect: https", devices, false},
		{public, "{ match: { listener: web }, pool: site }, " + devices, false},
		{public, `{ match: { listener: devices }, key: "cert:o", pool: app }`, false},
		{public, `{ match: { listener: [ web, devices ] }, key: "cert:o", pool: app }`, false},
		{public, `{ key: "cert:o", on_missing_key: reject, pool: app }`, false},
		{public, `{ key: "cert:o", allow: 10.0.0.0/8, pool: app }`, false},
		{public, `{ key: [ "cert:o", "header:X-Org" ], pool: app }`, false},
	} {
		cfg, diags := parse("roost.yaml", fmt.Appendf(nil, `listeners:
  web: { %s }
  devices: { address: ":8443", tls: { certificates: [ { cert: good.pem, key: good.key } ], client_auth: required, client_ca: other.pem } }
routes: [ %s ]
pools: { app: { keeps: cache, nodes: 10.0.0.1:80 }, site: { nodes: 10.0.0.2:80 } }`, c.web, c.routes), w)
		isBypass := slices.ContainsFunc(diags, func(d Diagnostic) bool { return d.Code == CodeBypass })
		if (cfg == nil) != c.isError || isBypass != c.isError {
			t.Errorf("routes %s with web { %s }: diagnostics %v, want a bypass: %t", c.routes, c.web, diags, c.isError)
		}
	}
}
