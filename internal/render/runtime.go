package render

import (
	"encoding/csv"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Server is a server line in HAProxy's configuration.
type Server struct {
	Name    string
	Addr    netip.AddrPort // zero for a host name or Unix socket, which needs a reload to change
	ID      uint32
	Weight  int
	Options string
}

// ShowServers is the HAProxy runtime API command whose output ServerCommands parses.
const ShowServers = "show servers state"

// runningServer is the current state of a server in HAProxy.
type runningServer struct {
	addr    netip.AddrPort
	weight  int
	stopped bool // in maintenance: keeps its connections, but gets no new ones
	checked bool
}

// ServerCommands compares o with state, the output of [ShowServers]. It returns the commands that
// update a running HAProxy to o's servers, and those that delete previously stopped servers.
// HAProxy rejects a deletion while the server has connections. Backends from other files are left
// alone.
func (o *Output) ServerCommands(state string) (changes, deletions []string, err error) {
	running, err := parseServers(state)
	if err != nil {
		return nil, nil, err
	}
	for _, backend := range slices.Sorted(maps.Keys(o.Backends)) {
		left := running[backend]
		for _, s := range o.Backends[backend] { // add before removing, so that the backend is never empty
			if s.Addr.IsValid() {
				changes = append(changes, s.commands(backend+"/"+s.Name, left[s.Name])...)
			}
			delete(left, s.Name)
		}
		for _, name := range slices.Sorted(maps.Keys(left)) {
			if left[name].stopped {
				deletions = append(deletions, "del server "+backend+"/"+name)
			} else {
				changes = append(changes, "set server "+backend+"/"+name+" state maint")
			}
		}
	}
	return changes, deletions, nil
}

// commands returns the commands that update a running server to match s. If the running server is
// nil, the commands add it.
func (s *Server) commands(name string, is *runningServer) (all []string) {
	if is == nil {
		all = append(all, fmt.Sprintf("add server %s %s id %d weight %d%s", name, s.Addr, s.ID, s.Weight, s.Options))
		is = &runningServer{addr: s.Addr, weight: s.Weight, stopped: true}
	}
	if is.addr != s.Addr {
		all = append(all, fmt.Sprintf("set server %s addr %s port %d", name, s.Addr.Addr(), s.Addr.Port()))
	}
	if is.weight != s.Weight {
		all = append(all, fmt.Sprintf("set server %s weight %d", name, s.Weight))
	}
	if !is.checked && strings.Contains(s.Options, " check inter ") {
		all = append(all, "enable health "+name)
	}
	if is.stopped {
		all = append(all, "set server "+name+" state ready")
	}
	return all
}

// parseServers parses version 1 of the server state format (HAProxy's management guide, 9.3). It
// returns the servers by backend and name.
func parseServers(state string) (map[string]map[string]*runningServer, error) {
	const (
		backend, name, addr, adminState, weight, checkState, port = 1, 3, 4, 6, 7, 13, 18 // columns
		forcedMaintenance, checkEnabled                           = 0x01, 0x04
	)
	version, rest, _ := strings.Cut(state, "\n")
	if version != "1" {
		return nil, fmt.Errorf("%s: %.200q", ShowServers, version)
	}
	all := map[string]map[string]*runningServer{}
	for line := range strings.Lines(rest) {
		f := strings.Fields(line)
		if len(f) <= port || f[0] == "#" || !isPlain(f[name], "._:-") {
			continue
		}
		number := func(column int) int {
			n, _ := strconv.Atoi(f[column])
			return n
		}
		ip, _ := netip.ParseAddr(f[addr]) // "-" if the server has no address
		if all[f[backend]] == nil {
			all[f[backend]] = map[string]*runningServer{}
		}
		all[f[backend]][f[name]] = &runningServer{addr: netip.AddrPortFrom(ip, uint16(number(port))), weight: number(weight),
			stopped: number(adminState)&forcedMaintenance != 0, checked: number(checkState)&checkEnabled != 0}
	}
	return all, nil
}

// ShowStats is the HAProxy runtime API command whose output RequestAges parses. It lists only servers.
const ShowStats = "show stat -1 4 -1"

// RequestAges returns the time since HAProxy last assigned a request to each address. It omits those that have had none
// since the last reload. Health checks do not count (HAProxy's management guide, 9.1).
func RequestAges(stats string) map[netip.AddrPort]time.Duration {
	rows, err := csv.NewReader(strings.NewReader(stats)).ReadAll()
	if err != nil || len(rows) == 0 {
		return nil
	}
	addrColumn := slices.Index(rows[0], "addr")
	ageColumn := slices.Index(rows[0], "lastsess")
	if addrColumn < 0 || ageColumn < 0 {
		return nil
	}
	ages := map[netip.AddrPort]time.Duration{}
	for _, row := range rows[1:] {
		addr, addrErr := netip.ParseAddrPort(row[addrColumn])
		seconds, ageErr := strconv.ParseUint(row[ageColumn], 10, 32) // -1 stands for never
		if addrErr != nil || ageErr != nil {
			continue
		}
		age := time.Duration(seconds) * time.Second
		if other, ok := ages[addr]; !ok || age < other { // several backends may have the address
			ages[addr] = age
		}
	}
	return ages
}
