package intent

import (
	"net"
	"strings"
	"testing"

	"roost/internal/config"
)

// FuzzAddress compares address validation with package config. Every node that config parses must be
// valid, and every valid address must be canonical and split into a host and a port.
func FuzzAddress(f *testing.F) {
	f.Fuzz(func(t *testing.T, text string) {
		n, err := config.Node(text)
		if err == nil {
			if why := nodeProblem(&n, true); why != "" {
				t.Errorf("config.Node(%q) = %+v, which nodeProblem rejects: %s", text, n, why)
			}
		}
		if addressProblem(text, true) != "" {
			return
		}
		if err == nil && !strings.ContainsAny(text, "=*") && n.Addr != text {
			t.Errorf("%q is accepted as canonical, but config.Node rewrites it to %q", text, n.Addr)
		}
		if _, _, err := net.SplitHostPort(text); err != nil && !strings.HasPrefix(text, "unix:/") {
			t.Errorf("%q is accepted as an address, but SplitHostPort fails: %v", text, err)
		}
	})
}
