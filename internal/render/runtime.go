package render

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// Server is a server in HAProxy's file.
type Server struct {
	Name    string
	Addr    netip.AddrPort // zero: it has a host name or a unix socket, and changes by reloads alone
	ID      uint32
	Weight  int
	Options string
}

// ShowServers is the command of HAProxy's runtime API whose answer ServerCommands reads.
const ShowServers = "show servers state"

// runningServer is a server as HAProxy has it now.
type runningServer struct {
	addr    netip.AddrPort
	weight  int
	stopped bool // in maintenance: it keeps its connections, and gets no new ones
	checked bool
}

// ServerCommands returns the commands that give a running HAProxy the servers of the text, and those that delete servers which were
// stopped earlier. HAProxy refuses the latter while a server has connections. Backends of other files are left alone.
func (o *Output) ServerCommands(state string) (changes, deletions []string, err error) {
	running, err := parseServers(state)
	if err != nil {
		return nil, nil, err
	}
	for _, backend := range slices.Sorted(maps.Keys(o.Backends)) {
		left := running[backend]
		for _, s := range o.Backends[backend] { // these first, so that the backend is never empty in between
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

// commands make s of a running server; is may be nil.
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

// parseServers reads version 1 of the format (HAProxy's management guide, 9.3), and returns servers by backend and name.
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
		ip, _ := netip.ParseAddr(f[addr]) // a dash if it has none
		if all[f[backend]] == nil {
			all[f[backend]] = map[string]*runningServer{}
		}
		all[f[backend]][f[name]] = &runningServer{addr: netip.AddrPortFrom(ip, uint16(number(port))), weight: number(weight),
			stopped: number(adminState)&forcedMaintenance != 0, checked: number(checkState)&checkEnabled != 0}
	}
	return all, nil
}
