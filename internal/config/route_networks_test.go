package config

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"roost/internal/core"
)

func TestListsOfNetworksBecomeSets(t *testing.T) {
	var list []string
	for i := 8000; i > 0; i-- {
		list = append(list, fmt.Sprintf("10.%d.%d.0/25", i/256, i%256))
	}
	all := strings.Join(append(list, "10.0.1.7", list[0]), ", ") // the last two add nothing
	cfg := read(t, fmt.Sprintf("listeners: { web: { trusted_proxies: [ %[1]s ] } }\nroutes: [ { allow: [ %[1]s ], respond: 204 } ]\n", all)+
		`pools: { app: { nodes: [ "10.0.0.1:80" ] } }`)
	for name, set := range map[string]core.Networks{"allow": cfg.Routes[0].Allow, "trusted_proxies": cfg.Listeners[0].Settings.Trust} {
		if len(set) != len(list) {
			t.Errorf("%s has %d networks, want %d", name, len(set), len(list))
		}
		for i := 1; i <= len(list); i++ {
			inside := netip.AddrFrom4([4]byte{10, byte(i / 256), byte(i), 127})
			if !set.Contains(inside) || set.Contains(inside.Next()) {
				t.Fatalf("%s must contain %v, and not the next address", name, inside)
			}
		}
	}
}
