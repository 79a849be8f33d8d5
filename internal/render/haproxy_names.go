package render

import (
	"regexp"
	"slices"
)

// HAProxy resolves a host name only when it loads its file, and leaves the server down for good if that fails. So
// while the resolver fails, the file has the name's last address. That alone needs no reload.

// resolveOnLoad is the option of a server that lets HAProxy start although one name does not resolve.
const resolveOnLoad = "init-addr last,libc,none"

var serverWithHost = regexp.MustCompile(`(?m)^(\tserver \S+ (\S+):\d+ .*?)` + resolveOnLoad)

// withLastAddresses gives the servers in an HAProxy file the last addresses of their unresolved names.
func (m *Machine) withLastAddresses(text []byte) []byte {
	if len(m.Unresolved) == 0 {
		return text
	}
	return serverWithHost.ReplaceAllFunc(text, func(server []byte) []byte {
		parts := serverWithHost.FindSubmatch(server)
		last := m.Unresolved[string(parts[2])]
		if !last.IsValid() {
			return server
		}
		return slices.Concat(parts[1], []byte("init-addr "+last.WithZone("").String()))
	})
}
