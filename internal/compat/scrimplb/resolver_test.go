package scrimplb

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
)

func TestEC2MetadataWorksWithAndWithoutTokens(t *testing.T) {
	for _, c := range []struct{ token, addresses, want string }{
		{"", "2001:db8::1\n2001:db8::2", "2001:db8::1 <nil>"},
		{"secret", "2001:db8::1", "2001:db8::1 <nil>"},
		{"secret", "", "/ipv6s: 404 Not Found"},
	} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			text := map[string]string{"PUT /latest/api/token": c.token, "GET /latest/meta-data/mac": "0e:01",
				"GET /latest/meta-data/network/interfaces/macs/0e:01/ipv6s": c.addresses}[r.Method+" "+r.URL.Path]
			if r.Method == "GET" && r.Header.Get("X-aws-ec2-metadata-token") != c.token {
				w.WriteHeader(http.StatusUnauthorized)
			} else if text == "" {
				w.WriteHeader(http.StatusNotFound)
			}
			fmt.Fprint(w, text)
		}))
		contains(t, fmt.Sprint(queryEC2(t.Context(), s.URL)), c.want)
		s.Close()
	}
}

func TestTheFirstGlobalAddressIsTheSeed(t *testing.T) {
	var all []netip.Addr
	for _, text := range []string{"127.0.0.1", "::1", "fe80::1", "10.0.0.1", "fd00::1", "2001:db8::1"} {
		all = append(all, netip.MustParseAddr(text))
	}
	contains(t, fmt.Sprint(firstGlobal(all, "ipv6")), "fd00::1")
	contains(t, fmt.Sprint(firstGlobal(all, "ipv4")), "10.0.0.1")
	contains(t, fmt.Sprint(firstGlobal(all[:4], "ipv6")), "no global ipv6 address")
}
