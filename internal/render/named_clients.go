package render

// This file makes allow lists apply to the clients that an untrusted proxy names, as route.RelaysStranger does. Neither
// program can loop over a field, so the files check the last public address in each, which the nearest proxy has written.

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"roost/internal/core"
)

// publicAddress captures an address for which core.IsPublic holds.
const publicAddress = `(?<![0-9a-z.:])((?!(?:10|127|169[.]254|192[.]168|172[.](?:1[6-9]|2[0-9]|3[01])|100[.](?:6[4-9]|[7-9][0-9]|1[01][0-9]|12[0-7]))[.])` +
	`[0-9]+[.][0-9]+[.][0-9]+[.][0-9]+|[23][0-9a-f]{3}:[0-9a-f:]+)`

// namingField is a request field in which a proxy names its client.
type namingField struct {
	name   string
	before string // an expression for the text before the address
}

func namingFields() []namingField {
	return []namingField{{"x-forwarded-for", ""}, {"x-real-ip", ""}, {"forwarded", `for=[\x22\x5b]*`}}
}

// admittedNames returns the addresses that a request may name on a route for the given networks.
func admittedNames(l *core.Listener, networks core.Networks) core.Networks {
	isPrivate := func(p netip.Prefix) bool { return core.PrivateNetworks().Covers(core.Networks{p}) }
	return core.NetworksOf(slices.DeleteFunc(slices.Concat(networks, l.Settings.Trust), isPrivate)...)
}

// namesStranger returns variables, one after the other, of which one is 1 if the request names a client outside of networks.
func (n *nginx) namesStranger(l *core.Listener, networks core.Networks) (variables string) {
	for i, f := range namingFields() {
		named := fmt.Sprintf("$roost_named_%d", i+1)
		if !n.findsNames {
			n.servers.line(`map $http_%s %s { default ""; "~*^.*%s%s" $1; }`, strings.ReplaceAll(f.name, "-", "_"), named, f.before, publicAddress)
		}
		var b strings.Builder
		b.WriteString("\tdefault 1;\n\t255.255.255.255 0;\n") // geo uses this address for an empty text
		for _, network := range admittedNames(l, networks) {
			fmt.Fprintf(&b, "\t%s 0;\n", network)
		}
		variables += n.variable("geo "+named, b.String())
	}
	n.findsNames = true
	return variables
}

// findNames stores the last public address of each naming field, or an empty text, in a variable.
func (h *haproxy) findNames() {
	for i, f := range namingFields() {
		expr := `(?ims)\A(?:.*^` + f.name + `:[^\n]*` + f.before + publicAddress + `)?.*`
		h.line(`	http-request set-var(txn.roost_named_%d) 'req.hdrs,regsub("%s","\1")' if { req.fhdr(%s) -m found }`, i+1, expr, f.name)
	}
}

// admissionACL defines an ACL for the clients in networks, except private ones that name a client outside of them.
func admissionACL(w *writer, name string, l *core.Listener, networks core.Networks) {
	networkACL(w, name+"_client", clientVariable, networks)
	networkACL(w, name+"_private", clientVariable, core.PrivateNetworks())
	condition := ""
	for i := range namingFields() {
		acl := fmt.Sprintf("%s_named_%d", name, i+1)
		named := fmt.Sprintf("txn.roost_named_%d", i+1)
		w.line("\tacl %s str(),concat(,%s) -m len 0", acl, named)
		networkACL(w, acl, named, admittedNames(l, networks))
		condition += " " + acl
	}
	w.line("\thttp-request set-var(txn.roost_%s) int(1) if %[1]s_client !%[1]s_private || %[1]s_client%s", name, condition)
	w.line("\tacl %s var(txn.roost_%[1]s) -m found", name)
}
