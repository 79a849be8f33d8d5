package scrimplb

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestGateAdmitsOwnNetworksAndSeedsAndReportsOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own := []netip.Addr{netip.MustParseAddr("198.51.100.1"), netip.MustParseAddr("2001:db8:0:100::1")}
		g := newGate(own, func() []string { return []string{"lb.example:7946", "192.0.2.1:7946"} }, slog.New(slog.DiscardHandler))
		for want, addresses := range map[bool]string{
			true:  "127.0.0.1 10.0.0.5 ::ffff:172.16.0.5 100.64.0.5 fd00::5 2001:db8:0:1ff::5 192.0.2.1",
			false: "198.51.100.2 2001:db8:0:200::5",
		} {
			for address := range strings.FieldsSeq(addresses) {
				if got := g.admits(netip.MustParseAddr(address)); got != want {
					t.Errorf("admits(%s) = %t, want %t", address, got, want)
				}
			}
		}
		if got := g.warnings(); len(got) != 1 || !strings.HasSuffix(got[0].Message, ": 198.51.100.2, 2001:db8:0:200::5") {
			t.Errorf("warnings = %+v, want one with both refused addresses", got)
		}
		for i := range 100 {
			g.admits(netip.AddrFrom4([4]byte{203, 0, 113, byte(i)}))
		}
		if len(g.refused) != maxRefusals {
			t.Errorf("the gate holds %d addresses, want %d", len(g.refused), maxRefusals)
		}
		time.Sleep(showRefusal)
		if got := g.warnings(); got != nil {
			t.Errorf("warnings a minute later = %+v, want none", got)
		}
	})
}
