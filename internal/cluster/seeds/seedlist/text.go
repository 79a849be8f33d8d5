// Package seedlist implements the formats that members use to find each other: address lists and
// the object in a bucket. It also decides which seeds expire and which keys take precedence.
package seedlist

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"roost/internal/format/textfile"
)

const (
	// MaxSeeds is the maximum number of addresses used from one seed source. One reachable seed is
	// enough to join.
	MaxSeeds = 64
	// maxNotes is the maximum number of invalid lines reported.
	maxNotes    = 3
	defaultPort = 7946
)

// Parse parses a list of hosts with optional ports, separated by spaces, commas or newlines, or
// written as a JSON array. # starts a comment. A line with any other content is skipped. The notes
// give its number but not its text, because a file named by mistake may contain secrets.
func Parse(file []byte) (addresses, notes []string) {
	for i, line := range bytes.Split(textfile.Convert(file), []byte("\n")) {
		found, problem := parseLine(line)
		if problem != "" && len(notes) < maxNotes {
			notes = append(notes, fmt.Sprintf("line %d is left out: %s", i+1, problem))
		}
		for _, a := range found {
			if len(addresses) < MaxSeeds && !slices.Contains(addresses, a) {
				addresses = append(addresses, a)
			}
		}
	}
	return addresses, notes
}

func parseLine(raw []byte) (addresses []string, problem string) {
	text, err := textfile.Decode(raw)
	if e, ok := errors.AsType[*textfile.Error](err); ok {
		return nil, e.Cause + "; " + e.Fix
	}
	line, _, _ := strings.Cut(string(text), "#")
	for word := range strings.FieldsFuncSeq(line, func(r rune) bool { return strings.ContainsRune(" \t\r\u00a0,;\"'", r) }) {
		if strings.Trim(word, "[]") == "" {
			continue
		}
		a, ok := parseAddress(word)
		if !ok {
			return nil, "expected host or host:port"
		}
		addresses = append(addresses, a)
	}
	return addresses, ""
}

func parseAddress(word string) (string, bool) {
	at, _ := netip.ParseAddrPort(word)
	if ip, err := netip.ParseAddr(strings.Trim(word, "[]")); err == nil && !at.IsValid() {
		at = netip.AddrPortFrom(ip, defaultPort)
	}
	if ip := at.Addr().Unmap(); ip.IsValid() {
		return netip.AddrPortFrom(ip, at.Port()).String(), at.Port() != 0 && !ip.IsUnspecified() && !ip.IsMulticast()
	}
	host, port, hasPort := strings.Cut(strings.ToLower(word), ":")
	if !hasPort {
		if isPlaceholder(host) {
			return "", false
		}
		port = strconv.Itoa(defaultPort)
	}
	n, err := strconv.ParseUint(port, 10, 16)
	isName := len(host) <= 254 && strings.Trim(host, "abcdefghijklmnopqrstuvwxyz0123456789.-_") == "" && strings.Trim(host, "0123456789.-_") != ""
	return fmt.Sprintf("%s:%d", host, n), isName && err == nil && n != 0
}

// isPlaceholder reports whether word is a column heading or a command's placeholder for a missing
// value. With a port, such a word still counts as a host.
func isPlaceholder(word string) bool {
	return slices.Contains([]string{"ip", "ips", "ipv4", "ipv6", "address", "addresses", "host", "hosts", "hostname", "name", "internal_ip",
		"external_ip", "internal-ip", "external-ip", "none", "null", "nil", "undefined"}, word)
}
