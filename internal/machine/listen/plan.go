package listen

import (
	"fmt"
	"math"
	"net"
	"net/netip"
	"path/filepath"
	"strings"

	"roost/internal/core"
)

// OpenSocket describes an existing socket to [MakePlan]. A retired socket is already closed, but
// keeps its ID until its last connection ends.
type OpenSocket struct {
	ID      core.ListenerID
	Address string // as configured
	Name    string
	Service core.ServiceID // the local service that listens here; this process may then have no socket
	Foreign bool           // another program listens there
	Retired bool
}

// Plan describes how to get from the open sockets to the listeners of a configuration.
type Plan struct {
	IDs    []core.ListenerID // ID for each listener
	Keep   []int             // for each listener, the index of the socket to keep, or -1 to open one
	Retire []int             // indexes of sockets that are no longer needed
}

// maxSockets is the maximum number of sockets, including retired ones. Each needs a view in every
// snapshot, and a retired socket remains until its last connection ends. The limit leaves room for
// many reloads that each move hundreds of listeners.
const maxSockets = math.MaxUint16 / 8

// MakePlan compares the open sockets with the wanted listeners. Sockets are identified by address,
// so a listener keeps its socket and ID when it is renamed, moved within the file, or has TLS
// turned on or off. New sockets get the lowest unused IDs.
func MakePlan(open []OpenSocket, want []core.Listener) (Plan, error) {
	p := Plan{IDs: make([]core.ListenerID, len(want)), Keep: make([]int, len(want))}
	taken := make([]bool, len(open))
	keep := func(i int, fits func(s *OpenSocket) bool) bool {
		for j := range open {
			s := &open[j]
			if !taken[j] && !s.Retired && s.Service == want[i].Service && s.Foreign == (want[i].ServedBy != "") && SameAddress(s.Address, want[i].Address) && fits(s) {
				taken[j] = true
				p.Keep[i] = j
				p.IDs[i] = s.ID
				return true
			}
		}
		return false
	}
	// Several listeners may have port 0, so match by name first.
	for i := range want {
		p.Keep[i] = -1
		keep(i, func(s *OpenSocket) bool { return s.Name == want[i].Name })
	}
	used := map[core.ListenerID]bool{}
	for i := range open {
		used[open[i].ID] = true
	}
	next := core.ListenerID(0)
	for i := range want {
		if p.Keep[i] >= 0 || keep(i, func(*OpenSocket) bool { return true }) {
			continue
		}
		for used[next] {
			next++
		}
		if len(used) >= maxSockets {
			return p, fmt.Errorf("%d listeners are open, most of them removed from the configuration but still draining; the limit is %d", len(used), maxSockets)
		}
		used[next] = true
		p.IDs[i] = next
	}
	for j := range open {
		if !taken[j] && !open[j].Retired {
			p.Retire = append(p.Retire, j)
		}
	}
	return p, nil
}

// SameAddress reports whether two configured addresses refer to the same socket, as ":80",
// "0.0.0.0:80" and "[::]:80" do.
func SameAddress(a, b string) bool { return a == b || normalize(a) == normalize(b) }

// Overlap reports whether two different addresses can match the same connection, as ":80" and
// "127.0.0.1:80" can.
func Overlap(a, b string) bool {
	hostA, portA, errA := net.SplitHostPort(normalize(a))
	hostB, portB, errB := net.SplitHostPort(normalize(b))
	return errA == nil && errB == nil && portA == portB && portA != "0" && hostA != hostB && (hostA == "" || hostB == "")
}

func normalize(address string) string {
	if path, ok := strings.CutPrefix(address, "unix:"); ok {
		return "unix:" + filepath.Clean(path)
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return address
	}
	if ip, err := netip.ParseAddr(host); err == nil {
		if host = ip.Unmap().String(); ip.IsUnspecified() {
			host = ""
		}
	}
	return net.JoinHostPort(host, port)
}
