package e2e

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

const (
	// callsAtOnce is the number of requests that each caller has in flight. It is Chromium's limit for HTTP/1.1.
	callsAtOnce = 6
	// maxCalls stops a caller that was left running, after more than four minutes.
	maxCalls = 40_000
)

// TestCurlHasNoExtraFailuresOverHTTP2 and the tests after it send POSTs, which Roost must not retry.
func TestCurlHasNoExtraFailuresOverHTTP2(t *testing.T) {
	t.Parallel()
	path := program(t, "curl")
	s := newShop(t, startProcess)
	for version, addr := range map[string]string{"1.1": s.addrs["h1"], "2": s.addrs["h2"]} {
		s.add("curl over HTTP/"+version, version+" 200 5", start(t, exec.Command(path, "-s", "--no-progress-meter", "--noproxy", "*", "--cacert", s.issuer.file,
			"--parallel", "--parallel-max", fmt.Sprint(callsAtOnce), "-d", "hello", "-o", os.DevNull,
			"-w", `%{stderr}%{url} <%{http_version} %{response_code} %{size_download}%{errormsg}>\n`, fmt.Sprintf("https://%s/echo?ms=40&n=[1-%d]", addr, maxCalls))))
	}
	s.operate(t)
}

func TestChromiumHasNoExtraFailuresOverHTTP2(t *testing.T) {
	t.Parallel()
	s := newShop(t, startProcess)
	for protocol, addr := range map[string]string{"http/1.1": s.addrs["h1"], "h2": s.addrs["h2"]} {
		s.add("Chromium over "+protocol, protocol+" 200 hello", browse(t, fmt.Sprintf("https://%s/posts.html?workers=%d&calls=%d", addr, callsAtOnce, maxCalls)))
	}
	s.operate(t)
}

func TestGRPCClientsFailNoMoreOftenThanHTTP1Clients(t *testing.T) {
	t.Parallel()
	client := tool(t, "grpc-go")
	var js []string
	t.Run("Node.js", func(sub *testing.T) { // without it, Go's client is tested alone
		js = []string{program(sub, "node", "nodejs"), filepath.Join(npmInstall(sub, "grpc-js", t.TempDir()), "client.mjs")}
	})
	s := newShop(t, func(t testing.TB, name, _ string) *process { return startGRPCServer(t, name) })
	args := []string{s.addrs["h2"], s.issuer.file, fmt.Sprint(callsAtOnce), fmt.Sprint(maxCalls)}
	if js != nil {
		s.add("grpc-js", "OK 100", start(t, exec.Command(js[0], append(js[1:], args...)...)))
	}
	s.add("grpc-go", "OK 100", start(t, exec.Command(client, args...)))
	s.operate(t)
}

// shop is a balancer with a listener for each version of HTTP, its nodes, and the programs that call it.
type shop struct {
	*balancer
	issuer       *ca
	file, config string // in config, NODES stands for the nodes
	nodes        map[string]*process
	callers      []*caller
}

const shopConfig = `
loops: 1
listeners:
  h1: { address: %q, tls: &tls { certificates: [ { cert: %q, key: %q } ] }, http2: false }
  h2: { address: %q, tls: *tls }
routes: [ { match: { path: /posts.html }, pool: pages }, { pool: app } ]
pools:
  app: { nodes: [ NODES ] }
  pages: { nodes: [ %q ] }
admin: { listen: %q }
`

func newShop(t *testing.T, startNode func(t testing.TB, name, addr string) *process) *shop {
	s := &shop{issuer: newCA(t), file: filepath.Join(t.TempDir(), "roost.yaml"), nodes: map[string]*process{}}
	for _, name := range []string{"old", "n1", "n2", "n3"} {
		s.nodes[name] = startNode(t, name, "127.0.0.1:0")
	}
	cert := s.issuer.issue(t, 7, "localhost", "127.0.0.1")
	pages := newNode(t, http.FileServer(http.Dir("testdata")))
	bin := roostBinary(t)
	admin := porttest.Free(t)
	s.config = fmt.Sprintf(shopConfig, porttest.Free(t), cert.cert, cert.key, porttest.Free(t), pages, admin)
	s.configure(t, "old")
	s.balancer = launchBinary(t, bin, 2, shortDir(t), admin, "-c", s.file)
	return s
}

func (s *shop) configure(t *testing.T, nodes ...string) {
	var list []string
	for _, name := range nodes {
		list = append(list, strconv.Quote(name+"="+s.nodes[name].addr))
	}
	replaceFile(t, s.file, strings.Replace(s.config, "NODES", strings.Join(list, ", "), 1))
}

func (s *shop) add(name, success string, program *child) {
	s.callers = append(s.callers, &caller{child: program, name: name, success: success, ended: map[int]bool{}})
}

// operate checks that every caller gets the guarantees of HTTP/1.1. A reload, an upgrade and a drain lose no request, and a killed node
// loses only the requests that were sent to it.
func (s *shop) operate(t *testing.T) {
	for _, step := range []struct {
		name    string
		mayLose int
		do      func()
	}{
		{"start", 0, func() {}},
		{"reload", 0, func() {
			s.configure(t, "n1", "n2", "n3")
			s.must(t, "reload")
		}},
		{"upgrade", 0, func() {
			s.upgrade(t)
			s.awaitOld(t, 1)
		}},
		{"drain", 0, func() {
			n := s.busiest(t)
			s.must(t, "nodes", "drain", n.name, "--pool", "app", "--wait", "--timeout", patience.String())
			n.kill()
		}},
		// A dying process closes its sockets one by one, so a caller that has lost a request may send the next to a socket that is still open.
		// Over HTTP/1.1 there is a socket for each request of both callers, and the accept queue can take one more round.
		{"kill -9", 3 * callsAtOnce, func() { s.busiest(t).kill() }},
		{"afterwards", 0, func() {}},
	} {
		step.do()
		for _, c := range s.callers {
			calls, lost := c.settle(t)
			t.Logf("%s: %s lost %d of %d", step.name, c.name, len(lost), calls)
			if len(lost) > step.mayLose {
				t.Errorf("%s: %s lost %d requests, want at most %d:\n%s", step.name, c.name, len(lost), step.mayLose, strings.Join(lost[:min(len(lost), 20)], "\n"))
			}
		}
	}
}

// busiest returns the node with the most requests in flight.
func (s *shop) busiest(t *testing.T) (node *process) {
	waittest.Until(t, func() string {
		var most int64
		for _, p := range s.status(t).Pools {
			for _, n := range p.Nodes {
				if n.InFlight > most {
					node = s.nodes[string(n.ID)]
					most = n.InFlight
				}
			}
		}
		if node == nil {
			return "no node has a request in flight"
		}
		return ""
	})
	return node
}

// caller is a program that numbers its requests from 1, and prints a callResult to stderr for each.
type caller struct {
	*child
	name, success string
	read          int          // lines
	ended         map[int]bool // by number
}

var callResult = regexp.MustCompile(`\bn=(\d+) <(.*)>`)

// settle waits until all requests that have begun, and five more rounds, are complete, so that a hung request fails the test. It returns the
// number of requests completed since the last call, and those that failed.
func (c *caller) settle(t *testing.T) (calls int, lost []string) {
	t.Helper()
	until := 0
	waittest.Until(t, func() string { // a browser may still be starting
		lines, _, _ := c.stderr.from(c.read)
		c.read += len(lines)
		for _, line := range lines {
			if m := callResult.FindStringSubmatch(line); m != nil {
				n, _ := strconv.Atoi(m[1])
				c.ended[n] = true
				if calls++; m[2] != c.success {
					lost = append(lost, m[0])
				}
			}
		}
		if until == 0 {
			until = len(c.ended) + 5*callsAtOnce
		}
		for n := 1; n <= until; n++ {
			if !c.ended[n] {
				return fmt.Sprintf("request %d of %s has not completed", n, c.name)
			}
		}
		return ""
	})
	return calls, lost
}
