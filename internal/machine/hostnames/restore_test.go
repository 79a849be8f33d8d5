package hostnames

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"testing"
)

func TestNextProcessKeepsTheAddressesWhileTheResolverFails(t *testing.T) {
	want := []netip.Addr{netip.MustParseAddr("10.0.0.1")}
	old := New()
	next := New()
	old.query = func(context.Context, string, bool) ([]netip.Addr, error) { return want, nil }
	next.query = func(context.Context, string, bool) ([]netip.Addr, error) { return nil, errors.New("timeout") }
	defer next.queries.Wait()
	old.Lookup(t.Context(), "node.test", 0)
	next.Restore(old.Addresses())
	if got, err := next.Lookup(t.Context(), "node.test", 0); !slices.Equal(got, want) || err != nil {
		t.Errorf("Lookup = %v, %v; want the old addresses %v", got, err, want)
	}
}
