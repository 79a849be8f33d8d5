package intent

import (
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"roost/internal/core"
)

const (
	// maxUnixPath is the longest socket path on any supported system (on Linux, sun_path without
	// its final NUL). The dialing balancer enforces its own system's limit.
	maxUnixPath = 107
	// maxPinHomes is the maximum number of homes of a pinned key. A key that keeps 64 nodes busy
	// needs its own pool.
	maxPinHomes = 64
)

// nodeProblem returns the reason why a node is invalid, or "". Node sources must canonicalize
// addresses (see Node in package config). Non-canonical ones are rejected, because two spellings of
// one address would become two nodes.
func nodeProblem(n *core.Node, linkLocal bool) string {
	switch {
	case n.ID == "":
		return "it has no name"
	case !namedByAddress(n) && !core.IsName(string(n.ID)):
		return fmt.Sprintf("a name must have 1 to %d characters: letters, digits and, except at the start, - _ .", core.MaxName)
	case n.Zone != "" && !core.IsName(n.Zone):
		return fmt.Sprintf("zone %s is not a valid name: use 1 to %d letters, digits and, except at the start, - _ .", quoted(n.Zone), core.MaxName)
	case n.Label != "" && !core.IsName(n.Label):
		return fmt.Sprintf("its label %s is not a valid name", quoted(n.Label))
	case n.Weight < 1 || n.Weight > core.MaxWeight:
		return fmt.Sprintf("weight is %d thousandths; must be 1 to %d", n.Weight, core.MaxWeight)
	}
	if why := portsProblem(n); why != "" {
		return why
	}
	if why := addressProblem(n.Addr, linkLocal); why != "" {
		return fmt.Sprintf("address %s %s", quoted(n.Addr), why)
	}
	return ""
}

func addressProblem(addr string, linkLocal bool) string {
	if name, ok := strings.CutPrefix(addr, "unix:"); ok {
		control := strings.ContainsFunc(name, func(r rune) bool { return r < ' ' || r == 0x7f })
		if !strings.HasPrefix(name, "/") || len(name) > maxUnixPath || control || path.Clean(name) != name {
			return fmt.Sprintf("is not the absolute path of a unix socket, of at most %d bytes", maxUnixPath)
		}
		return ""
	}
	i := strings.LastIndexByte(addr, ':')
	host := addr[:max(i, 0)]
	port := addr[i+1:]
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || strconv.FormatUint(n, 10) != port {
		return "does not end with a port, as in 10.0.0.11:8080"
	}
	inner, bracketed := strings.CutPrefix(host, "[")
	inner = strings.TrimSuffix(inner, "]")
	ip, err := netip.ParseAddr(inner)
	switch {
	case err != nil && !core.IsHostName(host):
		return "is neither a host and a port nor unix:/path"
	case err != nil:
		return "" // a host name; its address is checked when dialing
	case bracketed != ip.Is6() || ip.Is4In6() || ip.String() != inner || (bracketed && host != "["+inner+"]"):
		return "is not in its shortest form"
	case ip.IsUnspecified() || ip.IsMulticast() || ip == netip.AddrFrom4([4]byte{255, 255, 255, 255}):
		return "is not a unicast address"
	case core.Forbidden(ip) && !linkLocal:
		return "is a link-local or metadata address, which could expose credentials"
	}
	return ""
}

// pinProblem returns the reason why a pin is invalid regardless of which nodes are listed, or "".
func pinProblem(p *core.PinIntent) string {
	switch {
	case p.Key == "" || len(p.Key) > core.MaxKey:
		return fmt.Sprintf("a key must have 1 to %d bytes, not %d", core.MaxKey, len(p.Key))
	case !utf8.ValidString(p.Key):
		return "the key is not valid UTF-8, so it cannot be stored or displayed"
	case len(p.Nodes) > 0 && p.Homes > 0:
		return "set either nodes or a number of homes, not both"
	case len(p.Nodes) == 0 && p.Homes == 0:
		return "nodes or a number of homes is required"
	case len(p.Nodes) > maxPinHomes || p.Homes > maxPinHomes:
		return fmt.Sprintf("a pin can have at most %d homes", maxPinHomes)
	}
	for i, id := range p.Nodes {
		if slices.Contains(p.Nodes[:i], id) {
			return fmt.Sprintf("node %s is listed twice", quoted(string(id)))
		}
	}
	return ""
}

// maxQuoted is the maximum length of untrusted text quoted in a message.
const maxQuoted = 80

func quoted(s string) string {
	if len(s) <= maxQuoted {
		return strconv.Quote(s)
	}
	return strconv.Quote(strings.ToValidUTF8(s[:maxQuoted], "")) + "..."
}

// sourceName returns the display name of the highest-precedence source that lists a node.
func sourceName(n *core.Node) string {
	if len(n.Sources) == 0 {
		return "the configuration"
	}
	switch kind := n.Sources[0].Kind; kind {
	case "api":
		return "the API"
	case "file":
		return "the configuration"
	case "flag":
		return "the command line"
	case "lb_nodes":
		return "the table lb_nodes"
	case "agent":
		return "its agent"
	default:
		return kind
	}
}

// sourceAndMember is like sourceName, and adds the member of the cluster that lists n, if there is one.
func sourceAndMember(n *core.Node) string {
	if len(n.Sources) == 0 || n.Sources[0].From == "" {
		return sourceName(n)
	}
	return sourceName(n) + " on " + string(n.Sources[0].From)
}

// Usable reports whether a node could be added to a pool.
func Usable(n *core.Node, p *core.Pool) bool { return nodeProblem(n, p.Settings.AllowLinkLocal) == "" }
