package e2e

import (
	"bytes"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// ledger records the output of servers and clients about each device. It uses no data from the balancers.
type ledger struct {
	mu      sync.Mutex // guards devices
	devices map[string]*device
}

// device is one client. Its name is GROUP-REST.
type device struct {
	name, group string
	balancer    int // index of the address that it was given

	tries int    // connection attempts, successful or not
	heard string // the last message from its server
	stays []stay
}

// stay is one connection, as its server saw it.
type stay struct {
	node, peer string
	from, to   time.Time // to is zero while it is open
}

// mosquitto names the peer only when a connection begins.
var (
	mosquittoCame = regexp.MustCompile(`^New client connected from (\S+) as (\S+)`)
	mosquittoLeft = regexp.MustCompile(`[Cc]lient (org[\w-]+)`)
)

// recordServerLine records a line of output from a node's mosquitto or testdata/devices.
func (l *ledger) recordServerLine(node, line string) {
	var what, name, peer string
	at := time.Now()
	if f := strings.Fields(line); len(f) == 4 && (f[0] == "came" || f[0] == "left") {
		nanos, _ := strconv.ParseInt(f[3], 10, 64)
		what = f[0]
		name = f[1]
		peer = f[2]
		at = time.Unix(0, nanos)
	} else if m := mosquittoCame.FindStringSubmatch(line); m != nil {
		what = "came"
		name = m[2]
		peer = m[1]
	} else if m := mosquittoLeft.FindStringSubmatch(line); m != nil {
		what = "left"
		name = m[1]
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch d := l.devices[name]; {
	case d == nil: // a probe
	case what == "came":
		d.stays = append(d.stays, stay{node: node, peer: peer, from: at})
	case strings.Contains(line, "-jsws-") && strings.Contains(line, "already connected"): // mosquitto logs the end of that WebSocket again
	default:
		d.leave(node, peer, at)
	}
}

// leave ends the oldest open stay at a node from peer, or from any peer if that is "". It reports whether it found one.
func (d *device) leave(node, peer string, at time.Time) bool {
	for i, s := range d.stays {
		if s.node == node && s.to.IsZero() && (peer == "" || peer == s.peer) {
			d.stays[i].to = at
			return true
		}
	}
	return false
}

func (l *ledger) recordClientLine(line string) {
	f := strings.Fields(line)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case len(f) < 2 || l.devices[f[1]] == nil:
	case f[0] == "tries" || strings.HasSuffix(line, " sending CONNECT"): // the latter by mosquitto_sub
		l.devices[f[1]].tries++
	case f[0] == "heard" && len(f) == 3:
		l.devices[f[1]].heard = f[2]
	}
}

func (l *ledger) add(d device) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.devices[d.name] = &d
}

// endStays ends all stays at a node that was killed and so cannot log their end.
func (l *ledger) endStays(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, d := range l.devices {
		for d.leave(node, "", time.Now()) {
		}
	}
}

// roll is a copy of the ledger at one moment.
type roll map[string]device

func (l *ledger) roll() roll {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := make(roll, len(l.devices))
	for name, d := range l.devices {
		copied := *d
		copied.stays = slices.Clone(d.stays)
		r[name] = copied
	}
	return r
}

func (d device) open() []stay {
	return slices.DeleteFunc(slices.Clone(d.stays), func(s stay) bool { return !s.to.IsZero() })
}

func (d device) String() string {
	text := fmt.Sprintf("%s of balancer %d, %d tries", d.name, d.balancer+1, d.tries)
	for _, s := range d.stays {
		text += fmt.Sprintf("; at %s from %s", s.node, s.from.Format("15:04:05.000"))
		if !s.to.IsZero() {
			text += s.to.Format(" to 15:04:05.000")
		}
	}
	return text
}

// loads counts open connections by node.
func (r roll) loads() map[string]int {
	loads := map[string]int{}
	for _, d := range r {
		for _, s := range d.open() {
			loads[s.node]++
		}
	}
	return loads
}

// refusals counts the connections of clients that no server saw.
func (r roll) refusals() (n int) {
	for _, d := range r {
		n += d.tries - len(d.stays)
	}
	return n
}

// homes returns a node of each group, and the groups that are on several.
func (r roll) homes() (homes map[string]string, split []string) {
	homes = map[string]string{}
	several := map[string]bool{}
	for _, d := range r {
		for _, s := range d.open() {
			if home := homes[d.group]; home != "" && home != s.node {
				several[d.group] = true
			}
			homes[d.group] = s.node
		}
	}
	return homes, slices.Sorted(maps.Keys(several))
}

// scattered describes a device without exactly one connection, or the groups that span several nodes. It returns "" if there are none.
func (r roll) scattered() string {
	for _, d := range r {
		if n := len(d.open()); n != 1 {
			return fmt.Sprintf("device has %d open connections, want 1: %v", n, d)
		}
	}
	if _, split := r.homes(); len(split) > 0 {
		return fmt.Sprintf("groups %v span several nodes, want one node each", split)
	}
	return ""
}

// longestSplit returns the longest time from a group's first connection at its current node to the end of its last one elsewhere.
func (r roll) longestSplit() (longest time.Duration) {
	first := map[string]stay{}
	for _, d := range r {
		for _, s := range d.open() {
			if f, ok := first[d.group]; !ok || s.from.Before(f.from) {
				first[d.group] = s
			}
		}
	}
	for _, d := range r {
		for _, s := range d.stays {
			if f := first[d.group]; s.node != f.node {
				longest = max(longest, s.to.Sub(f.from))
			}
		}
	}
	return longest
}

// arrivals returns the most connections that one node accepted in any second after since, and the time of the last connection.
func (r roll) arrivals(since time.Time) (peak int, last time.Time) {
	byNode := map[string][]time.Time{}
	for _, d := range r {
		for _, s := range d.stays {
			if s.from.After(since) {
				byNode[s.node] = append(byNode[s.node], s.from)
			}
		}
	}
	for _, times := range byNode {
		slices.SortFunc(times, time.Time.Compare)
		for i, at := range times {
			end, _ := slices.BinarySearchFunc(times, at.Add(time.Second), time.Time.Compare)
			if peak = max(peak, end-i); at.After(last) {
				last = at
			}
		}
	}
	return peak, last
}

// lineWriter passes each line of a program's output to a function.
type lineWriter struct {
	take func(string)
	part []byte
}

func (w *lineWriter) Write(p []byte) (int, error) {
	w.part = append(w.part, p...)
	for {
		line, rest, whole := bytes.Cut(w.part, []byte("\n"))
		if !whole {
			return len(p), nil
		}
		w.take(string(line))
		w.part = rest
	}
}
