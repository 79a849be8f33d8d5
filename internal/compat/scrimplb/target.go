package scrimplb

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"time"
)

// maxTarget is the maximum size of nginx's file.
const maxTarget = 64 << 20

var (
	serverLine = regexp.MustCompile(`(?m)^\s*server \[?([0-9a-f.:]+)\]?:\d+[ ;]`) // scrimplb wrote IPv6 without brackets
	listenLine = regexp.MustCompile(`(?m)^\s*listen (\d+) ssl`)
)

// scanTarget returns the backends and ports in an nginx file written by scrimplb or by Roost.
func scanTarget(text []byte) (backends []netip.Addr, ports []uint16) {
	for _, match := range serverLine.FindAllSubmatch(text, -1) {
		if ip, err := netip.ParseAddr(string(match[1])); err == nil && len(backends) < maxMembers && !slices.Contains(backends, ip) {
			backends = append(backends, ip)
		}
	}
	for _, match := range listenLine.FindAllSubmatch(text, -1) {
		if port, err := strconv.ParseUint(string(match[1]), 10, 16); err == nil {
			ports = append(ports, uint16(port))
		}
	}
	return backends, ports
}

// isListening reports whether a local process listens on port. nginx -t does not detect such a
// conflict, but every reload would fail.
func isListening(port uint16) bool {
	address := fmt.Sprint(":", port)
	ln, err := net.Listen("tcp", address)
	if err == nil {
		ln.Close()
	} else if errors.Is(err, syscall.EACCES) { // privileged port
		if c, err := net.DialTimeout("tcp", address, 100*time.Millisecond); err == nil {
			c.Close()
			return true
		}
	}
	return errors.Is(err, syscall.EADDRINUSE)
}
