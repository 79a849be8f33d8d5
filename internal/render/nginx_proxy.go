package render

import (
	"fmt"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// proxySettings returns the proxy directives common to all of a listener's servers, and writes the
// variables that they need.
func (n *nginx) proxySettings(l *core.Listener) string {
	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, "\t"+format+";\n", args...) }
	line("proxy_http_version 1.1")
	line("proxy_buffering off")
	line("proxy_buffer_size 64k") // for response headers; nginx checks the next three against it
	line("proxy_buffers 4 64k")
	line("proxy_busy_buffers_size 128k")
	line("proxy_temp_file_write_size 128k")
	line("proxy_socket_keepalive on")
	var headers nginxHeaders
	send := func(field, value string) { headers.set = append(headers.set, headerEdit{name: field, value: value}) }
	send("Host", "$http_host")

	w := &n.servers
	trusts := len(l.Settings.Trust) > 0
	// Use $remote_addr behind a PROXY header too, because its sender passes on whatever headers the
	// client wrote.
	peer := "$remote_addr"
	if trusts {
		n.trustListeners++
		if !l.Settings.ProxyProtocol {
			peer = "$realip_remote_addr"
		}
		w.line("geo %s $roost_trusted_%d {\n\tdefault 0;", peer, n.trustListeners)
		for _, from := range l.Settings.Trust {
			w.line("\t%s 1;", from)
		}
		w.line("}")
		line("set $roost_trusted $roost_trusted_%d", n.trustListeners)
	}
	// set sets a header to the value own or, if a trusted proxy sent the header, to that value plus
	// suffix.
	set := func(field, own, suffix string) {
		if trusts {
			name := strings.ToLower(strings.ReplaceAll(field, "-", "_"))
			variable := fmt.Sprintf("$roost_%s_%d", strings.TrimPrefix(name, "x_forwarded_"), n.trustListeners)
			w.line("map $roost_trusted_%d$http_%s %s { default %s; ~^1(?<roost_sent>.+) $roost_sent%s; }", n.trustListeners, name, variable, own, suffix)
			own = variable
		}
		send(field, own)
	}
	set("X-Forwarded-For", peer, ","+peer)
	if l.Settings.RedirectPort != 0 && !isClearOnly(l) {
		send("X-Forwarded-Proto", "https") // all other requests are redirected
	} else {
		set("X-Forwarded-Proto", "$scheme", "")
	}
	set("X-Forwarded-Host", "$http_host", "")
	for _, field := range forwardingFields() {
		switch field {
		case "Forwarded": // a proxy that writes X-Forwarded-For passes it on from its clients
			send(field, `""`)
		case forwardedPort:
			send(field, n.portVariable(trusts))
			headers.sentPort = n.sentPortVariable(l)
		default:
			send(field, n.fromTrustedProxy(field, trusts))
		}
	}
	w.comment("", "listener %s: nginx passes on X-Forwarded-* headers other than those below, even from untrusted clients", l.Name)

	upgrade, connection := n.upgradeVariables(l)
	n.upgrade = upgrade
	send("Upgrade", upgrade)
	send("Connection", connection)
	n.scheme = "${scheme}"
	if trusts && valuesUse(l, core.FromScheme) {
		n.httpsVariable()
		w.line("map $roost_trusted_%d$roost_https $roost_scheme_%[1]d { default $scheme; 11 https; }", n.trustListeners)
		n.scheme = fmt.Sprintf("${roost_scheme_%d}", n.trustListeners)
	}
	n.values = headerWriter{listener: l, broken: &n.broken, part: n.valuePart}
	n.headers = n.withRules(headers, w, "", nil)
	return b.String() + n.headers.requestDirectives("\t") + n.headers.responseDirectives("\t")
}

// fromTrustedProxy returns an expression for the value that a trusted proxy has sent in a field. All listeners share its
// variable, because nginx warns about a file with many.
func (n *nginx) fromTrustedProxy(field string, trusts bool) string {
	if !trusts {
		return `""`
	}
	name := strings.ToLower(strings.ReplaceAll(field, "-", "_"))
	variable := "$roost_" + strings.TrimPrefix(name, "x_forwarded_")
	if isFirst := n.trustListeners == 1; isFirst {
		n.servers.line(`map $roost_trusted %s { default ""; 1 $http_%s; }`, variable, name)
	}
	return variable
}

// portVariable returns a variable for the X-Forwarded-Port that the current listener sends: that of a trusted proxy, or else the
// port in the client's host. A trusted proxy's host often has another port than the public one.
func (n *nginx) portVariable(trusts bool) string {
	if !n.hasPortVariable {
		n.hasPortVariable = true
		n.servers.line(`map $http_host $roost_host_port { default ""; ~^[^,]*:(?<roost_digits>[0-9]+)[[:space:]]*(,|$) $roost_digits; }`)
	}
	if !trusts {
		return "$roost_host_port"
	}
	n.servers.line(`map $roost_trusted_%d $roost_port_%[1]d { default $roost_host_port; 1 $http_x_forwarded_port; }`, n.trustListeners)
	return fmt.Sprintf("$roost_port_%d", n.trustListeners)
}

// sentPortVariable returns an expression for the X-Forwarded-Port that a trusted proxy has sent to the current listener l.
// Only rules that replace the client's host need it.
func (n *nginx) sentPortVariable(l *core.Listener) string {
	replacesHost := func(r *core.Route) bool { return route.ReplacesHost(&r.Headers) }
	isNeeded := route.ReplacesHost(&l.Settings.Headers) || slices.ContainsFunc(l.Routes, replacesHost)
	if !isNeeded || len(l.Settings.Trust) == 0 {
		return `""`
	}
	n.servers.line(`map $roost_trusted_%d $roost_sent_port_%[1]d { default ""; 1 $http_x_forwarded_port; }`, n.trustListeners)
	return fmt.Sprintf("$roost_sent_port_%d", n.trustListeners)
}
