package explain

import (
	"cmp"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/traffic/h1"
	"roost/internal/traffic/proxy"
	"roost/internal/traffic/route"
)

// findListener returns the configured listener with the given name. If name is empty, it returns
// the first listener, preferring one that does not redirect.
func findListener(snap *core.Snapshot, name string) (*core.ListenerView, error) {
	var names []string
	var first *core.ListenerView
	for i := range snap.Listeners {
		lv := &snap.Listeners[i]
		if lv.Name == "" || lv.Retired {
			continue
		}
		if name == "" && lv.Settings.RedirectPort == 0 || lv.Name == name {
			return lv, nil
		}
		names, first = append(names, lv.Name), cmp.Or(first, lv)
	}
	if name == "" && first != nil {
		return first, nil
	}
	return nil, badRequest("there is no listener %q; available: %s", name, strings.Join(names, ", "))
}

// parseRequest converts q to the Request that the engine would build from the request head.
func parseRequest(lv *core.ListenerView, q api.Request) (*core.Request, error) {
	u, err := parseURL(q.URL)
	if err != nil {
		return nil, badRequest("invalid URL: %v", err)
	}
	if u.Opaque != "" || (u.Host == "" && !strings.HasPrefix(q.URL, "/")) {
		return nil, badRequest("invalid URL %q: expected http://host/path or /path", q.URL)
	}
	r := &core.Request{Method: q.Method, Scheme: u.Scheme, Host: u.Host, Target: rawPath(u)}
	if q.Client == "" {
		q.Client = DefaultClient
	}
	r.Client, err = netip.ParseAddr(q.Client)
	if err != nil {
		return nil, badRequest("invalid client: %q is not an IP address", q.Client)
	}
	if r.Method == "" {
		r.Method = "GET"
	}
	if r.Scheme == "https" || lv.Settings.Protocol == core.ServesTCP {
		r.SNI = route.Hostname(r.Host)
	}
	if lv.Settings.Protocol == core.ServesTCP {
		r.Method, r.Host, r.Target = "", r.SNI, ""
		return r, nil
	}
	if r.Target == "" {
		r.Target = "/"
	}
	if u.RawQuery != "" {
		r.Target += "?" + u.RawQuery
	}
	for _, f := range q.Fields {
		name, value, ok := strings.Cut(f, ":")
		if !ok {
			return nil, badRequest("invalid header field %q: expected 'Name: value'", f)
		}
		name, value = strings.ToLower(strings.TrimSpace(name)), strings.TrimSpace(value)
		if name == "host" {
			r.Host = value
		}
		for i, w := range lv.FieldNames {
			if w == name && r.Present&(1<<i) == 0 {
				r.Fields[i] = value
				r.Present |= 1 << i
			}
		}
	}
	return r, nil
}

// parseURL parses a URL, or a request target. In a target, two leading slashes do not begin a host.
func parseURL(text string) (*url.URL, error) {
	if strings.HasPrefix(text, "//") {
		text = "//" + text
	}
	return url.Parse(text)
}

// rawPath returns the path of u as it was written. It encodes only bytes that a target cannot have.
func rawPath(u *url.URL) string {
	var b strings.Builder
	for _, c := range []byte(cmp.Or(u.RawPath, u.EscapedPath())) {
		if c <= ' ' || c >= 0x7f {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}

// findOrigin applies the listener's trusted proxies to a request whose peer is r.Client.
func findOrigin(lv *core.ListenerView, r *core.Request, fields []string) (proxy.Origin, error) {
	if lv.Settings.Protocol == core.ServesTCP {
		return proxy.Origin{Client: r.Client}, nil
	}
	text := "GET / HTTP/1.0\r\n"
	for _, f := range fields {
		name, value, _ := strings.Cut(f, ":")
		name = strings.ToLower(strings.TrimSpace(name))
		if slices.Contains([]string{"forwarded", "x-forwarded-for", "x-forwarded-proto", "x-request-id"}, name) {
			text += name + ": " + strings.TrimSpace(value) + "\r\n"
		}
	}
	text += "\r\n"
	var parser h1.Parser
	var head h1.Head
	parser.Reset(h1.Request)
	if _, err := parser.Parse([]byte(text), &head); err != nil {
		return proxy.Origin{}, badRequest("invalid header field: %v", err)
	}
	// A listener that redirects to HTTPS has no TLS, whatever the URL's scheme is.
	peer := proxy.Peer{Addr: r.Client.Unmap(), TLS: r.Scheme == "https" && lv.Settings.RedirectPort == 0}
	return proxy.FindOrigin(lv, &peer, &head, text), nil
}
