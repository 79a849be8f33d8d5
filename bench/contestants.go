package main

import (
	"strings"
	"syscall"
)

// contestant is a proxy that can be measured.
type contestant struct {
	name      string
	peer      bool // a competing proxy that Roost is compared with
	tuned     bool // a variant that runs only in cases with Tuned
	context   bool // shown for comparison, but never the better peer
	byAddress bool // hashes the client's address instead of X-Key
	passive   bool // has no active health checks
	bin       string
	apps      int      // number of applications; 0 means one, for any host
	keys      string   // the keys of the route for pathAgent, in YAML
	cookie    bool     // the key is Roost's own cookie instead of X-Key
	ask       []string // arguments that make it print its version and features
	// start returns its arguments, the files to write first (by path), and its environment.
	start func(s setup) (args []string, files map[string]string, env []string)
	// reload is the signal that makes it read its configuration again, or 0 if it watches the file.
	reload syscall.Signal
	// unsupported returns why the contestant cannot run a case, based on its version output, or "" if it
	// can. If lacks is nil, it can run all cases.
	unsupported func(path, versionOutput string, c Case) string
}

// setup holds the parameters for one start of a contestant.
type setup struct {
	dir           string // private directory, removed afterwards
	port          int    // loopback port to listen on
	nodes         []int  // ports of the upstream's servers
	c             Case
	keys          string // see contestant
	cookie        bool   // see contestant
	tuned         bool
	root          bool // running as root, so nginx would switch to a user without access to dir
	files         int  // descriptor limit per process
	versionOutput string
	path          string // of the contestant
	tls           certificate
	issuer        *issuer // nil unless the case has JWT
	self          string  // path of the bench binary

	member int    // index of this balancer in gossip
	gossip []int  // gossip ports of all balancers, in a case with Members
	secret string // their gossip key
}

// conns returns the limit of client connections to configure in the proxy.
func (s setup) conns() int {
	if s.c.Limit > 0 {
		return s.c.Limit
	}
	return max(ready, s.c.Conns+ready/4)
}

// roostBefore names the Roost binary given with -before. It is not a peer, so goals are not
// relative to it.
const roostBefore = "roost-before"

// contestants lists the contestants in the order in which each round runs them.
var contestants = []contestant{
	{name: "haproxy", peer: true, bin: "haproxy", ask: []string{"-v"}, start: haproxy, reload: syscall.SIGUSR2},
	{name: "haproxy-tuned", peer: true, tuned: true, bin: "haproxy", ask: []string{"-v"}, start: haproxy, unsupported: tunedHAProxyUnsupported, reload: syscall.SIGUSR2},
	{name: "nginx", peer: true, bin: "nginx", ask: []string{"-V"}, start: nginx, unsupported: nginxUnsupported, passive: true, reload: syscall.SIGHUP},
	{name: "nginx-tuned", peer: true, tuned: true, bin: "nginx", ask: []string{"-V"}, start: nginx, unsupported: nginxUnsupported, passive: true, reload: syscall.SIGHUP},
	{name: "roost", bin: "roost", ask: []string{"version"}, start: roost},
	{name: roostBefore, bin: "roost", ask: []string{"version"}, start: roost},
}

// otherPrograms lists the programs besides Roost. Each has a flag for its path.
var otherPrograms = []string{"haproxy", "nginx"}

// takesPart reports whether a contestant takes part in a case.
func (c contestant) takesPart(cs Case) bool {
	switch {
	case c.tuned && !cs.Tuned:
		return false
	case cs.Kind == Transfer:
		return c.name != blindRelay && c.name != "nginx-tuned" // nginx has no limit for unsent bytes on Linux
	case cs.Kind == Checking, cs.JWT != "":
		return c.bin == "haproxy" || c.bin == "roost" // nginx has these only in its commercial version
	case cs.Zstd:
		return c.name != blindRelay
	case cs.Auth || cs.Gzip:
		return c.bin == "nginx" || c.bin == "roost"
	case c.name == blindRelay:
		return cs.relayable()
	case cs.Members > 0:
		return c.bin == "roost"
	}
	return true
}

func contestantNames() (names []string) {
	for _, c := range contestants {
		names = append(names, c.name)
	}
	return append(names, blindRelay)
}

// firstLine returns the first line of a program's output, such as its version.
func firstLine(versionOutput string) string {
	line, _, _ := strings.Cut(strings.TrimSpace(versionOutput), "\n")
	return line
}
