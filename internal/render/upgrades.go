package render

// This file limits upgrades to the protocols that a listener lists. After an upgrade to h2c, the
// program would see none of the client's requests, and so apply no restriction to them.

import (
	"fmt"
	"strings"

	"roost/internal/core"
)

// upgradeRegexp returns an expression for one of the protocols of l, or "" if it has none.
func upgradeRegexp(w *writer, indent string, l *core.Listener) string {
	var names []string
	for _, name := range l.Settings.Upgrades {
		if !isPlain(name, "/._+-") {
			w.note(indent, "listener %s allows no upgrade to %s, whose name has unusual characters", l.Name, name)
			continue
		}
		names = append(names, strings.NewReplacer(".", "[.]", "+", "[+]").Replace(name))
	}
	if len(names) == 0 {
		return ""
	}
	return "(" + strings.Join(names, "|") + ")"
}

// upgradeVariables defines the values of Upgrade and Connection for the nodes of l. Both are empty for a request
// that offers an unlisted protocol. It returns "" if l has no protocols.
func (n *nginx) upgradeVariables(l *core.Listener) (upgrade, connection string) {
	w := &n.servers
	protocol := upgradeRegexp(w, "", l)
	if protocol == "" {
		return "", ""
	}
	number, isDefined := n.upgradeLists[protocol]
	if !isDefined {
		number = len(n.upgradeLists) + 1
		n.upgradeLists[protocol] = number
		w.line(`map $http_upgrade $roost_upgrade_%d { default ""; ~*^(%s[[:space:]]*(,[[:space:]]*|$))+$ $http_upgrade; }`, number, protocol)
		w.line(`map $roost_upgrade_%d $roost_connection_%[1]d { default upgrade; "" ""; }`, number)
	}
	return fmt.Sprintf("$roost_upgrade_%d", number), fmt.Sprintf("$roost_connection_%d", number)
}

// limitUpgrades writes the rules that remove Upgrade from a request that offers an unlisted protocol, and that refuse
// CONNECT, which opens a tunnel too.
func (h *haproxy) limitUpgrades(l *core.Listener) {
	when := ""
	if protocol := upgradeRegexp(&h.writer, "\t", l); protocol != "" {
		when = " if { req.hdr(upgrade) -i -m reg ^(?!" + protocol + "$) }"
	}
	h.line("\thttp-request del-header Upgrade%s", when)
	h.line("\thttp-request return status 501 if METH_CONNECT")
}
