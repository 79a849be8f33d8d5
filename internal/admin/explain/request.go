package explain

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/traffic/proxy"
	"roost/internal/traffic/route"
)

// findListener returns the configured listener with the given name. If name is empty, it prefers one
// with the URL's address or port, then one that does not redirect, and then the first.
func findListener(snap *core.Snapshot, name string, u *url.URL) (id core.ListenerID, _ error) {
	port := cmp.Or(u.Port(), map[string]string{"http": "80", "ws": "80", "https": "443", "wss": "443"}[u.Scheme])
	var names []string
	best := -1
	for i := range snap.Listeners {
		lv := &snap.Listeners[i]
		if lv.Name == "" || lv.Retired {
			continue
		}
		names = append(names, lv.Name)
		rank := slices.Index([]bool{lv.Address == net.JoinHostPort(u.Hostname(), port), strings.HasSuffix(lv.Address, ":"+port), lv.Settings.RedirectPort == 0, true}, true)
		if lv.Name == name || (name == "" && (best < 0 || rank < best)) {
			id = core.ListenerID(i)
			best = rank
		}
	}
	if best < 0 {
		return 0, badRequest("there is no listener %q; available: %s", name, strings.Join(names, ", "))
	}
	return id, nil
}

// parseRequest returns the connection and the head of a client that sends q.
func parseRequest(snap *core.Snapshot, q api.Request) (p proxy.Peer, head string, _ error) {
	u, target, err := splitURL(q.URL)
	if err != nil {
		return p, "", err
	}
	p.Listener, err = findListener(snap, q.Listener, u)
	if err != nil {
		return p, "", err
	}
	client, err := netip.ParseAddr(cmp.Or(q.Client, DefaultClient))
	if err != nil {
		return p, "", badRequest("invalid client: %q is not an IP address", q.Client)
	}
	set := &snap.Listener(p.Listener).Settings
	p.Addr = client.Unmap()
	p.TLS = (u.Scheme == "https" || u.Scheme == "wss") && set.RedirectPort == 0 // a listener that redirects has no TLS
	if p.TLS || set.Protocol == core.ServesTCP {
		p.SNI = route.Hostname(u.Host)
	}
	head = cmp.Or(q.Method, "GET") + " " + target + " HTTP/1.1\r\n"
	if !hasField(q.Fields, "host") {
		head += "Host: " + cmp.Or(u.Host, proxy.NoHost) + "\r\n"
	}
	if q.Body != nil {
		q.Fields = withLength(q.Fields, 1) // a caller of the API need not send one
	}
	for _, f := range q.Fields {
		name, value, ok := strings.Cut(f, ":")
		if !ok || strings.ContainsAny(f, "\r\n") {
			return p, "", badRequest("invalid header field %q: expected 'Name: value'", f)
		}
		head += strings.TrimSpace(name) + ":" + value + "\r\n"
	}
	return p, head + "\r\n", nil
}

func hasField(fields []string, name string) bool {
	return slices.ContainsFunc(fields, func(field string) bool {
		got, _, _ := strings.Cut(field, ":")
		return strings.EqualFold(strings.TrimSpace(got), name)
	})
}

// withLength adds Content-Length to fields that do not frame a body yet.
func withLength(fields []string, length int64) []string {
	if hasField(fields, "content-length") || hasField(fields, "transfer-encoding") {
		return fields
	}
	return append(slices.Clip(fields), fmt.Sprint("Content-Length: ", length))
}

// splitURL returns the scheme and host of a URL, if any, and its request target as it was written. It
// encodes only bytes that a target cannot have.
func splitURL(text string) (_ *url.URL, target string, _ error) {
	parts := regexp.MustCompile(`^([^/?#]+://[^/?#]+)?/?([^#]*)`).FindStringSubmatch(text)
	u, err := url.Parse(parts[1])
	if err != nil {
		return nil, "", badRequest("invalid URL: %v", err)
	}
	if u.Host == "" && !strings.HasPrefix(text, "/") {
		return nil, "", badRequest("invalid URL %q: expected http://host/path or /path", text)
	}
	b := []byte("/")
	for _, c := range []byte(parts[2]) {
		if c <= ' ' || c >= 0x7f {
			b = fmt.Appendf(b, "%%%02X", c)
		} else {
			b = append(b, c)
		}
	}
	return u, string(b), nil
}
