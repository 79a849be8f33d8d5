package config

import (
	"fmt"
	"net/netip"
	"path"
	"strconv"
	"strings"
	"syscall"
	"unicode/utf8"

	"roost/internal/core"
)

// maxUnixPath is the maximum length of a Unix socket path: sun_path minus its final NUL.
const maxUnixPath = len(syscall.RawSockaddrUnix{}.Path) - 1

// address is an address to listen on or dial, in canonical form.
type address struct {
	text string // host:port, [v6]:port or unix:/path; lowercase, shortest IP form
	host string
	ip   netip.Addr // invalid for host names and Unix sockets
	port int
	unix bool

	scheme string // set only for a node written as a URL
}

// purpose specifies how an address is used.
type purpose uint8

const (
	forListening purpose = iota // the host is optional, and port 0 means any free port
	forDialling
)

// isLocal reports whether a listener on a is reachable only from this machine.
func (a address) isLocal() bool { return a.unix || a.ip.IsLoopback() || a.host == "localhost" }

// isWildcard reports whether a listener on a binds all local addresses. Go then listens on both
// IPv4 and IPv6.
func (a address) isWildcard() bool { return !a.unix && (a.host == "" || a.ip.IsUnspecified()) }

// overlaps reports whether listeners on a and b would conflict.
func (a address) overlaps(b address) bool {
	if a.unix || b.unix {
		return a.text == b.text
	}
	sameHost := a.isWildcard() || b.isWildcard() || a.host == b.host || (a.host == "localhost" && b.ip.IsLoopback()) || (b.host == "localhost" && a.ip.IsLoopback())
	return a.port == b.port && a.port != 0 && sameHost
}

// nodeAddress parses a node's address. It also accepts an http, https or tcp URL without a path,
// since many users write nodes that way.
func (d *decoder) nodeAddress(v value, text string) (a address, ok bool) {
	scheme, rest, hasScheme := strings.Cut(strings.Trim(text, spaces), "://")
	scheme = lowerASCII(scheme)
	port, known := map[string]string{"http": ":80", "https": ":443", "tcp": ""}[scheme]
	if !hasScheme || !known || strings.HasPrefix(rest, "unix:/") {
		return d.address(v, text, forDialling)
	}
	v = v.atOffset(v.off + strings.Index(text, "://") + len("://"))
	host, path, _ := strings.Cut(rest, "/")
	if path != "" && !strings.Contains(rest, "@") {
		d.fail(v.atOffset(v.off+len(host)), CodeValue, fmt.Sprintf("write %q", clip(host)), "a node address cannot have a path: the request's path is used")
		return address{}, false
	}
	if strings.LastIndexByte(host, ':') <= strings.LastIndexByte(host, ']') {
		host += port
	}
	a, ok = d.address(v, host, forDialling)
	a.scheme = scheme
	return a, ok
}

// address parses an address that starts v.off bytes into v.
func (d *decoder) address(v value, text string, use purpose) (a address, ok bool) {
	if !d.checkLookalikes(v, text) {
		return address{}, false
	}
	v = v.atOffset(v.off + len(text) - len(strings.TrimLeft(text, spaces)))
	text = strings.Trim(text, spaces)
	if name, ok := strings.CutPrefix(text, "unix:"); ok {
		return d.unixAddress(v, name)
	}
	bad := func(off int, fix, format string, args ...any) (address, bool) {
		d.fail(v.atOffset(v.off+off), CodeValue, fix, format, args...)
		return address{}, false
	}
	if hint, ok := addressHint(text, use); ok {
		return bad(0, hint.fix, "%s", hint.problem)
	}
	if i := strings.LastIndexByte(text, '@'); i >= 0 { // do not quote the text, which may hold a password
		return bad(i, "remove the part before the @, and have clients send the credentials", "an address cannot contain a user name or password")
	}
	if i := strings.Index(text, "://"); i > 0 {
		rest, _, _ := strings.Cut(text[i+3:], "/")
		fix := fmt.Sprintf("write %q", clip(rest))
		if use == forDialling && isOneOf(text[:i], "h2c", "grpc") {
			fix += ", and protocol: h2c in the pool"
		}
		return bad(0, fix, "an address cannot have a scheme")
	}
	if i := strings.IndexAny(text, ",;"); i >= 0 {
		return bad(i, "", "expected a single address, which cannot contain %q", text[i])
	}
	if strings.HasPrefix(text, "/") {
		return bad(0, fmt.Sprintf("write %q", "unix:"+clip(text)), "a unix socket path needs the prefix unix:")
	}
	if host, path, ok := strings.Cut(text, "/"); path == "udp" {
		return bad(len(host), "", "Roost does not forward UDP")
	} else if ok && path != "" {
		return bad(len(host), fmt.Sprintf("write %q", clip(host)), "an address cannot have a path")
	} else if ok {
		text = host
	}
	if use == forListening {
		text = strings.TrimPrefix(text, "*") // as in *:80
		if text != "" && strings.Trim(text, "0123456789") == "" {
			v = v.atOffset(v.off - 1)
			text = ":" + text
		}
	}
	i := strings.LastIndexByte(text, ':')
	host := text[:max(i, 0)]
	port := text[i+1:]
	bracketed := strings.HasPrefix(text, "[")
	switch {
	case text == "":
		return bad(0, "", "the address is empty")
	case strings.Trim(text, "0123456789") == "":
		return bad(0, fmt.Sprintf("write for example %q", "10.0.0.11:"+clip(text)), "%s is a port without a host", quoted(text))
	case i < 0 || (bracketed && strings.HasSuffix(text, "]")):
		return bad(len(text), fmt.Sprintf("write for example %q", clip(text)+":8080"), "%s has no port", quoted(text))
	case !bracketed && strings.Contains(host, ":"):
		fix := "[" + text + "]:8080"
		if _, err := netip.ParseAddr(host); err == nil {
			fix = "[" + host + "]:" + port
		}
		return bad(0, fmt.Sprintf("write for example %q", clip(fix)), "an IPv6 address must be in brackets, followed by a port")
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil || (n == 0 && use == forDialling) || port[0] == '+' {
		return bad(i+1, "", "%s is not a valid port (1 to 65535)", quoted(port))
	}
	a.port = int(n)
	a.host, a.ip, ok = d.host(v, host, use)
	if !ok {
		return address{}, false
	}
	a.text = a.host + ":" + strconv.Itoa(a.port)
	if a.ip.Is6() {
		a.text = fmt.Sprintf("[%s]:%d", a.host, n)
	}
	return a, true
}

// host parses the host part of an address.
func (d *decoder) host(v value, host string, use purpose) (name string, ip netip.Addr, ok bool) {
	bad := func(off int, fix, format string, args ...any) (string, netip.Addr, bool) {
		d.fail(v.atOffset(v.off+off), CodeValue, fix, format, args...)
		return "", netip.Addr{}, false
	}
	inner, bracketed := strings.CutPrefix(host, "[")
	if bracketed {
		if inner, ok = strings.CutSuffix(inner, "]"); !ok {
			return bad(0, "", "this bracket is never closed")
		}
	}
	if ip, err := netip.ParseAddr(inner); err == nil && bracketed == ip.Is6() {
		ip = ip.Unmap()
		if use == forDialling && (ip.IsUnspecified() || ip.IsMulticast() || ip == netip.AddrFrom4([4]byte{255, 255, 255, 255})) {
			return bad(0, "", "%s is not a unicast address", ip)
		}
		return ip.String(), ip, true
	}
	if bracketed {
		return bad(1, "", "%s is not an IPv6 address", quoted(inner))
	}
	if host == "" {
		if use == forListening {
			return "", netip.Addr{}, true
		}
		return bad(0, "", "the host is missing")
	}
	if off, why := hostnameProblem(host); why != "" {
		fix := ""
		if use == forDialling && host[0] == '-' {
			fix = "if it is a list item, add a space after the -"
		}
		return bad(off, fix, "%s is not a valid host: %s", quoted(host), why)
	}
	return lowerASCII(host), netip.Addr{}, true
}

// hostnameProblem returns the offset and the reason if host is not a valid host name (RFC 1123,
// 2.1). Underscores are allowed, because container networks use them.
func hostnameProblem(host string) (off int, why string) {
	if len(host) > 253 {
		return 0, "it has more than 253 characters"
	}
	start := 0
	last := ""
	for i := 0; i <= len(host); i++ {
		if i < len(host) && host[i] != '.' {
			switch c, _ := utf8.DecodeRuneInString(host[i:]); {
			case c >= utf8.RuneSelf:
				return i, "write it as it is looked up, in Punycode (xn--...)"
			case c != '-' && !isWordByte(host[i]):
				return i, fmt.Sprintf("%q is not allowed in a host name", c)
			}
			continue
		}
		label := host[start:i]
		if (label == "" && (i < len(host) || start == 0)) || len(label) > 63 || strings.HasPrefix(label, "-") || strings.HasSuffix(label, "-") {
			return start, "each label must have 1 to 63 characters and cannot begin or end with -"
		}
		if label != "" {
			last = label
		}
		start = i + 1
	}
	// Some resolvers treat 127.1, 0x7f.1 and 2130706433 as addresses, others as names.
	if c := last[0]; '0' <= c && c <= '9' {
		if _, err := strconv.ParseUint(last, 0, 64); err == nil || strings.Trim(last, "0123456789") == "" {
			return 0, "it is not a complete IP address, and a host name cannot end with a number"
		}
	}
	return 0, ""
}

func (d *decoder) unixAddress(v value, name string) (address, bool) {
	if strings.HasPrefix(name, "~") {
		var ok bool
		if name, ok = d.filePath(v, name); !ok {
			return address{}, false
		}
	}
	switch {
	case !strings.HasPrefix(name, "/"):
		d.fail(v, CodeValue, "write for example unix:/run/app.sock", "the path of a unix socket must be absolute")
	case len(name) > maxUnixPath:
		d.fail(v, CodeRange, "", "a unix socket path can have at most %d bytes, but this one has %d", maxUnixPath, len(name))
	case strings.ContainsFunc(name, func(r rune) bool { return r < ' ' || r == 0x7f || r == utf8.RuneError }):
		d.fail(v, CodeValue, "", "a unix socket path must be UTF-8 without control characters")
	default:
		d.advise(v, CodeValue, socketAdvice(name))
		name = path.Clean(name)
		return address{text: "unix:" + name, unix: true}, true
	}
	return address{}, false
}

// shortNode parses a node's short form, [NAME=]ADDRESS[*WEIGHT].
func (d *decoder) shortNode(v value, text string, readAddress func(value, string) (address, bool)) (n core.Node, a address, ok bool) {
	n.Weight = core.WeightOne
	if name, rest, ok := strings.Cut(text, "="); ok && !strings.ContainsAny(name, ":/[") {
		if name == "weight" && isUint(rest) { // the rest of "10.0.0.11:8080 weight=5", split at the space
			d.fail(v, CodeValue, weightFix, "an address cannot have options")
			return n, a, false
		}
		if !d.isName(v, name) {
			return n, a, false
		}
		n.ID = core.NodeID(name)
		v = v.atOffset(len(name) + 1)
		text = rest
	}
	if i := strings.LastIndexByte(text, '*'); i >= 0 && !strings.HasPrefix(strings.Trim(text, spaces), "unix:") && !strings.Contains(text[i:], "@") {
		n.Weight, ok = d.weight(v.atOffset(v.off+i+1), text[i+1:])
		if !ok {
			return n, a, false
		}
		text = text[:i]
	}
	a, ok = readAddress(v, text)
	n.Addr = a.text
	return n, a, ok
}

// shortForm formats a node in the form that shortNode parses.
func shortForm(n core.Node) string {
	text := n.Addr
	if n.ID != "" {
		text = string(n.ID) + "=" + text
	}
	if n.Weight != core.WeightOne {
		text += "*" + strconv.FormatFloat(float64(n.Weight)/core.WeightOne, 'f', -1, 64)
	}
	return text
}

// Node parses a node's short form, [NAME=]ADDRESS[*WEIGHT], as used by --nodes and in files. The
// address is canonicalized, and the ID defaults to the address. Node does not check for link-local
// addresses, because whether they are allowed depends on the pool.
func Node(text string) (core.Node, error) {
	d := &decoder{bytesLeft: maxText}
	return d.node(text, d.nodeAddress)
}

// NodeWithPorts is like Node, but for a node with named ports. If the address has no port, Addr is
// just the host, which the caller must complete, and the ID defaults to the host.
func NodeWithPorts(text string) (core.Node, error) {
	d := &decoder{bytesLeft: maxText}
	return d.node(text, d.hostOrAddress)
}

func (d *decoder) node(text string, readAddress func(value, string) (address, bool)) (core.Node, error) {
	n, a, ok := d.shortNode(value{}, text, readAddress)
	if ok && a.scheme == "https" {
		d.fail(value{}, CodeValue, fmt.Sprintf("write %q", a.text), "TLS to nodes is set on the pool, not in the address")
		ok = false
	}
	if !ok {
		return core.Node{}, d.firstError("node", text)
	}
	if n.ID == "" {
		n.ID = a.defaultID()
	}
	return n, nil
}

// firstError returns the first diagnostic as an error, for a value parsed outside of a file.
func (d *decoder) firstError(what, text string) error {
	g := &d.found[0]
	if g.Fix != "" {
		return fmt.Errorf("read %s %s: %s; %s", what, quoted(hidePasswords(text)), g.Message, g.Fix)
	}
	return fmt.Errorf("read %s %s: %s", what, quoted(hidePasswords(text)), g.Message)
}

// weight parses a node's weight and returns it in thousandths.
func (d *decoder) weight(v value, text string) (uint32, bool) {
	w, err := strconv.ParseFloat(strings.Trim(text, spaces), 64)
	if err != nil || w != w {
		if d.checkLookalikes(v, text) {
			fix := ""
			if point := strings.Replace(text, ",", ".", 1); strings.Trim(point, "0123456789.") == "" && point != text {
				fix = "write " + clip(point)
			}
			d.fail(v, CodeValue, fix, "%s is not a number", quoted(text))
		}
		return 0, false
	}
	if w < minWeight || w > maxWeight {
		d.fail(v, CodeRange, "", "%s is out of range (%v to %v)", quoted(text), minWeight, maxWeight)
		return 0, false
	}
	return uint32(w*core.WeightOne + 0.5), true
}

// minWeight is the smallest weight that a table can represent. Above maxWeight, one node would
// dominate its pool so much that the others would not matter.
const minWeight, maxWeight = 0.001, 1000.0

func isWordByte(c byte) bool {
	return c == '_' || ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') || ('0' <= c && c <= '9')
}

// isToken reports whether s is a token (RFC 9110, 5.6.2), or two tokens in the form
// protocol/version.
func isToken(s string) bool {
	for i := range len(s) {
		if c := s[i]; !isWordByte(c) && strings.IndexByte("!#$%&'*+-.^`|~/", c) < 0 {
			return false
		}
	}
	return s != "" && s[0] != '/' && len(s) <= maxName
}

func lowerASCII(s string) string {
	return strings.Map(func(r rune) rune {
		if 'A' <= r && r <= 'Z' {
			return r + 'a' - 'A'
		}
		return r
	}, s)
}
