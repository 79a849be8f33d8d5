package proxy

import (
	"net/netip"
	"strings"
	"testing"

	"roost/internal/core"
)

func TestUntrustedKindOfForwardingFieldHasNoEffect(t *testing.T) {
	const (
		realX     = "X-Forwarded-For: 203.0.113.9\r\nX-Forwarded-Proto: http\r\nX-Forwarded-Host: shop"
		forgedX   = "X-Forwarded-For: 6.6.6.6\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: forged\r\nX-Real-IP: 6.6.6.6"
		realRFC   = "Forwarded: for=203.0.113.9;host=shop;proto=http"
		forgedRFC = "Forwarded: for=6.6.6.6;host=forged;proto=https"
	)
	for trust, fields := range map[core.TrustedHeader]string{core.TrustX: forgedRFC + "\r\n" + realX, core.TrustRFC: forgedX + "\r\n" + realRFC} {
		for _, style := range []core.Forwarding{core.ForwardX, core.ForwardRFC, core.ForwardBoth, core.ForwardOff} {
			w := behindProxy(t, trust, style)
			got := w.request(lines("GET / HTTP/1.1", "Host: h", fields))
			wantLines(t, got, "203.0.113.9", "shop", "!6.6.6.6", "!forged", "!https")
			if client := w.x.Request.Client.String(); client != "203.0.113.9" || w.x.scheme() != "http" {
				t.Errorf("trust %d, style %d: client %s, scheme %s; want 203.0.113.9, http", trust, style, client, w.x.scheme())
			}
		}
	}
}

func TestTrustedForwardingFieldsAreTranslated(t *testing.T) {
	for _, c := range []struct {
		trust        core.TrustedHeader
		fields, want string
	}{
		{core.TrustX, "X-Forwarded-For: 6.6.6.6, 2001:db8::9\r\nX-Forwarded-Proto: HTTPS\r\nX-Forwarded-Host: shop:8443",
			`Forwarded: for="[2001:db8::9]";host="shop:8443";proto=https, for=192.0.2.7;host="h";proto=http`},
		{core.TrustX, "X-Forwarded-Proto: https\r\nX-Forwarded-Host: a\";for=6.6.6.6", `Forwarded: for=192.0.2.7;host="h";proto=https`},
		{core.TrustRFC, `Forwarded: for=203.0.113.9;host="shop:8443";proto=https, for=192.0.2.1;proto=http`,
			"X-Forwarded-For: 203.0.113.9, 192.0.2.7\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: shop:8443"},
		// The client wrote the first element.
		{core.TrustRFC, "Forwarded: for=6.6.6.6;host=forged;proto=https, for=203.0.113.9;proto=http",
			"X-Forwarded-For: 203.0.113.9, 192.0.2.7\r\nX-Forwarded-Proto: http\r\nX-Forwarded-Host: h"},
	} {
		w := behindProxy(t, c.trust, core.ForwardBoth)
		wantLines(t, w.request(lines("GET / HTTP/1.1", "Host: h", c.fields)), "\r\n"+c.want+"\r\n")
	}
}

func behindProxy(t *testing.T, trust core.TrustedHeader, style core.Forwarding) *world {
	w := newWorld(t)
	w.set().Trust = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
	w.set().TrustedHeader = trust
	w.set().Forwarded = style
	return w
}

func TestNoPortIsDerivedFromAHostThatARuleReplaces(t *testing.T) {
	for name, wantsPort := range map[string]bool{"X-Forwarded-Host": false, "Host": false, "X-Forwarded-Proto": true} {
		rules := []core.HeaderRule{{Name: name, Values: []core.Template{{Ops: []core.KeyOp{{From: core.FromLiteral, Name: "shop"}}}}}}
		ofListener, ofRoute := newWorld(t), newWorld(t)
		ofListener.snap.Listeners[0].Settings.Headers.Request = rules
		ofRoute.route().Headers.Request = rules
		for _, w := range []*world{ofListener, ofRoute} {
			got := w.request(lines("GET / HTTP/1.1", "Host: 127.0.0.1:8082"))
			if strings.Contains(got, "X-Forwarded-Port: 8082") != wantsPort {
				t.Errorf("with a rule for %s, the node got:\n%s\nwant X-Forwarded-Port: %t", name, got, wantsPort)
			}
		}
	}
}

func TestForwardedPortIsDerivedOnlyForADirectClient(t *testing.T) {
	for _, c := range []struct {
		w                  *world
		host, fields, want string
	}{
		{newWorld(t), "h:8080", "X-Forwarded-Port: 1", "8080"},
		{newWorld(t), "[::1]:81", "X-Forwarded-Host: forged:1", "81"},
		{newWorld(t), "h", "X-Forwarded-Port: 1", ""},
		{newWorld(t), "[::1]", "A: b", ""},
		{newWorld(t), "192.0.2.1", "A: b", ""},
		{behindProxy(t, core.TrustX, core.ForwardX), "h:8080", "X-Forwarded-Port: 443", "443"},
		{behindProxy(t, core.TrustX, core.ForwardX), "h:8080", "X-Forwarded-Host: shop", ""},
		{behindProxy(t, core.TrustX, core.ForwardX), "h:8080", "X-Forwarded-Host: shop:8443, inner:1", ""},
		{behindProxy(t, core.TrustX, core.ForwardX), "h:8080", "X_Forwarded_Port: 1", ""},
		{behindProxy(t, core.TrustX, core.ForwardOff), "h:8080", "A: b", ""},
		{behindProxy(t, core.TrustRFC, core.ForwardX), "h:8080", "Forwarded: for=203.0.113.9;host=\"shop:8443\"\r\nX-Forwarded-Port: 1", ""},
	} {
		var ports []string
		for line := range strings.SplitSeq(c.w.request(lines("GET / HTTP/1.1", "Host: "+c.host, c.fields)), "\r\n") {
			if port, ok := strings.CutPrefix(line, "X-Forwarded-Port: "); ok {
				ports = append(ports, port)
			}
		}
		if got := strings.Join(ports, ","); got != c.want {
			t.Errorf("Host %s with %q: X-Forwarded-Port = %q, want %q", c.host, c.fields, got, c.want)
		}
	}
}
