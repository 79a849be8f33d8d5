package cli

import (
	"strings"
	"testing"

	"roost/internal/admin/api"
)

func TestWebPrintsSSHTunnelCommand(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ url, address, want string }{
		{"http://127.0.0.1:7071/ui#S", "127.0.0.1:7071", "ssh -N -L 7071:127.0.0.1:7071 me@lb1\n\nThe login"},
		{"http://[::1]:7070/ui#S", "[::1]:7070", "ssh -N -L '7070:[::1]:7070' me@lb1\n\nThe link is then:\n\n  http://127.0.0.1:7070/ui#S\n"},
		{"https://lb.example:443/ui#S", "10.0.0.1:443", "ssh -N -L 7070:10.0.0.1:443 me@lb1\n\nThe link is then:\n\n  https://127.0.0.1:7070/ui#S\n"},
	} {
		var out strings.Builder
		link, err := withTunnel(api.Link{URL: c.url, Address: c.address}, "me@lb1")
		if link.print(&out); err != nil || !strings.Contains(out.String(), c.url) || !strings.Contains(out.String(), c.want) {
			t.Errorf("%v, want %q in:\n%s", err, c.want, &out)
		}
	}
}
