package forwardauth

import (
	"net/netip"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/route"
)

func TestAppendDescriptionAlwaysSetsPathAndClient(t *testing.T) {
	const start = "X-Forwarded-Method: PUT|X-Forwarded-Proto: https|X-Forwarded-Host: h:8|"
	for _, c := range []struct {
		target string
		client netip.Addr
		want   string
	}{
		{"/a?b", netip.MustParseAddr("fe80::1%eth0"), "X-Forwarded-Uri: /a?b|X-Forwarded-For: fe80::1|X-Real-IP: fe80::1|"},
		{"?b", netip.Addr{}, "X-Forwarded-Uri: /?b|X-Forwarded-For: unknown|X-Real-IP: unknown|"},
	} {
		lines := AppendDescription(nil, &core.Request{Method: "PUT", Host: "h:8", Target: c.target, Client: c.client}, route.AsWritten, "https")
		if got := strings.ReplaceAll(string(lines), "\r\n", "|"); got != start+c.want {
			t.Errorf("AppendDescription for %q = %s, want %s", c.target, got, start+c.want)
		}
	}
}

// FuzzGrant checks that a key sees the service's first value of a copied field, and never the client's.
func FuzzGrant(f *testing.F) {
	for _, fields := range []string{"", "x-org: a\r\nX-Org: b\r\n", "X_Org: echoed\r\nSet-Cookie: a=b\r\n", "X-Org:\r\n"} {
		f.Add(fields)
	}
	f.Fuzz(func(t *testing.T, fields string) {
		text := "HTTP/1.1 200 OK\r\n" + fields + "\r\n"
		var h h1.Head
		parser := h1.Parser{Limits: h1.Limits{Head: 1 << 16, Fields: 256}}
		parser.Reset(h1.Response)
		if done, err := parser.Parse([]byte(text), &h); !done || err != nil {
			return
		}
		want := ""
		present := false
		for _, field := range h.Fields {
			if !present && strings.EqualFold(field.Name.In(text), "x-org") {
				want = field.Value.In(text)
				present = true
			}
		}
		r := core.Request{Present: 0b11}
		slots := []string{"accept", "x-org"}
		r.Fields[0], r.Fields[1] = "*/*", "forged"
		var g Grant
		g.Add([]string{"X-Org"}, &h, text)
		Hide("X-Org", &r, slots)
		Expose(string(g.Fields), &r, slots)
		if r.Fields[0] != "*/*" || r.Fields[1] != want || (r.Present == 0b11) != present {
			t.Errorf("request fields = %q with mask %b, want */* and %q (present: %t)", r.Fields[:2], r.Present, want, present)
		}
	})
}
