package config

import (
	"io/fs"
	"strings"
	"testing"
	"testing/fstest"
)

func TestSecretFilesThatEveryUserCanReadAreReported(t *testing.T) {
	const text = `
gossip: { key: gossip.key }
announced: { domains: "*.example.com", token: secret }
listeners: { web: { address: ":443", tls: true } }
tls: { certificates: [ { cert: good.pem, key: good.key } ], ticket_keys: ticket.48 }
routes: [ { key: { from: "jwt:sub", secret: secret } } ]
pools: { fn: { keeps: sessions, nodes: [ "a:1" ], tls: { ca: other.pem, cert: other.pem, key: other.key } } }
`
	w := testSystem(t)
	for mode, warns := range map[fs.FileMode]bool{0o600: false, 0o640: false, 0o644: true, 0o602: true} {
		w.stat = func(string) (fs.FileInfo, error) { return fstest.MapFS{"f": {Mode: mode}}.Stat("f") }
		_, found := parse("roost.yaml", []byte(text), w)
		_, _, ofAgent := parseServices("shop.yaml", []byte("shop: { domains: shop.example.com, port: 3000, token: secret }"), w)
		var paths []string
		for _, g := range append(found, ofAgent...) {
			if g.Code != CodeExposedSecret || g.Severity != Warning {
				t.Errorf("mode %#o: unexpected diagnostic %s, want only %s warnings", mode, g.String(), CodeExposedSecret)
			}
			paths = append(paths, g.Path)
		}
		want := ""
		if warns {
			want = "gossip.key announced.token tls.certificates[0].key tls.ticket_keys routes[0].key.secret pools.fn.tls.key shop.token"
		}
		if got := strings.Join(paths, " "); got != want {
			t.Errorf("mode %#o: warnings for %q, want %q", mode, got, want)
		}
	}
}
