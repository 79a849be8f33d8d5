package e2e

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"roost/internal/testkit/porttest"
	"roost/internal/traffic/engine/difftest"
)

var update = flag.Bool("update", false, "rewrite golden files")

const haproxyOracle = `
global
	nbthread 1
defaults
	mode http
	timeout connect 5s
	timeout client 1s
	timeout server 1s
	timeout http-keep-alive 500ms
	retries 0
	http-reuse never
listen front
	bind %s
	server node %s
`

const nginxOracle = `
daemon off;
master_process off;
pid %[1]s/nginx.pid;
error_log stderr;
events { worker_connections 256; }
http {
	access_log off;
	client_body_temp_path %[1]s; proxy_temp_path %[1]s; fastcgi_temp_path %[1]s; uwsgi_temp_path %[1]s; scgi_temp_path %[1]s;
	map $http_upgrade $hop { default upgrade; '' ''; }
	server {
		listen %[2]s;
		client_max_body_size 0;
		underscores_in_headers on;
		ignore_invalid_headers off;
		keepalive_timeout 500ms;
		client_header_timeout 1s;
		client_body_timeout 1s;
		location / {
			proxy_pass http://%[3]s;
			proxy_http_version 1.1;
			proxy_set_header Host $http_host;
			proxy_set_header Connection $hop;
			proxy_set_header Upgrade $http_upgrade;
			proxy_request_buffering off;
			proxy_ignore_client_abort on;
			proxy_next_upstream off;
			proxy_read_timeout 1s;
		}
	}
}
`

// subject is a proxy under test, with its own node and its interpretation of each case.
type subject struct {
	name, addr string
	node       *difftest.Node
	made       map[*difftest.Case]difftest.Transcript
}

func newSubject(t *testing.T, name string, open func(t *testing.T, node string) (addr string)) *subject {
	n, err := difftest.Listen()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Close)
	return &subject{name, open(t, n.Addr), n, map[*difftest.Case]difftest.Transcript{}}
}

// run sends a case, and retries after a 502. The node closes its connections between cases, and a proxy may reuse one before it
// notices. A request that the proxy cannot retry then gets a spurious 502.
func (s *subject) run(c *difftest.Case) (m difftest.Transcript, err error) {
	for range 4 {
		if m, err = difftest.Run(s.addr, s.node, c); err != nil || !strings.Contains(m.Exact(), "client \"HTTP/1.1 502 ") {
			break
		}
	}
	return m, err
}

func openRoost(t *testing.T, node string) string {
	// An early response waits for a body that never comes until the body_timeout, so that is short here too.
	return serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
loops: 1
store: memory
listeners: { web: { address: "127.0.0.1:0", limits: { body_timeout: 2s } } }
pools: { default: { nodes: [ %q ], health: { probe: none } } }
`, node)).addr
}

func openHAProxy(t *testing.T, node string) string {
	path := program(t, "haproxy")
	addr := porttest.Free(t)
	conf := filepath.Join(t.TempDir(), "haproxy.cfg")
	if err := os.WriteFile(conf, fmt.Appendf(nil, haproxyOracle, addr, node), 0o600); err != nil {
		t.Fatal(err)
	}
	start(t, exec.Command(path, "-db", "-f", conf)).listens(t, addr)
	return addr
}

func openNginx(t *testing.T, node string) string {
	path := program(t, "nginx")
	addr := porttest.Free(t)
	dir := t.TempDir()
	conf := filepath.Join(dir, "nginx.conf")
	if err := os.WriteFile(conf, fmt.Appendf(nil, nginxOracle, dir, addr, node), 0o600); err != nil {
		t.Fatal(err)
	}
	start(t, exec.Command(path, "-e", "stderr", "-p", dir, "-c", conf)).listens(t, addr)
	return addr
}

// TestRoostParsesMessagesLikeHAProxyAndNginx sends a corpus of hostile and unusual messages through Roost, HAProxy and nginx.
// Where the other two agree and Roost differs, the corpus must give the reason.
func TestRoostParsesMessagesLikeHAProxyAndNginx(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/differential/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("found no corpus files in testdata/differential (error %v)", err)
	}
	var cases []*difftest.Case
	in := map[*difftest.Case]string{}
	texts := map[string]string{}
	for _, f := range files {
		text, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		texts[f] = string(text)
		some, err := difftest.Corpus(string(text))
		if err != nil {
			t.Fatalf("parse corpus %s: %v", f, err)
		}
		for _, c := range some {
			in[c] = f
			cases = append(cases, c)
		}
	}
	roost := newSubject(t, "Roost", openRoost)
	var oracles []*subject
	t.Run("HAProxy and nginx", func(sub *testing.T) { // without them, Roost is still compared with the corpus
		program(sub, "haproxy")
		program(sub, "nginx")
		oracles = append(oracles, newSubject(t, "HAProxy", openHAProxy), newSubject(t, "nginx", openNginx))
	})
	var all sync.WaitGroup
	for _, s := range append(oracles, roost) {
		all.Go(func() {
			for _, c := range cases {
				now := *c
				now.AwaitAll = s != roost
				m, err := s.run(&now)
				if err != nil {
					t.Errorf("send case %q through %s: %v", c.Name, s.name, err)
				}
				s.made[c] = m
			}
		})
	}
	all.Wait()
	want := map[string]map[string]string{}
	for _, c := range cases {
		ours := roost.made[c]
		if want[in[c]] == nil {
			want[in[c]] = map[string]string{}
		}
		want[in[c]][c.Name] = ours.Brief()
		t.Run(strings.TrimSuffix(filepath.Base(in[c]), ".txt")+"/"+c.Name, func(t *testing.T) {
			where := fmt.Sprintf("%s:%d: ", in[c], c.Line)
			if problem := ours.Violation(); problem != "" {
				t.Error(where + problem)
			}
			if got := ours.Brief(); got != c.Want && !*update {
				t.Errorf("%sRoost's interpretation differs from the corpus\n--- got\n%s--- want\n%s", where, got, c.Want)
			}
			if oracles == nil {
				return
			}
			haproxy := oracles[0].made[c]
			nginx := oracles[1].made[c]
			others := haproxy.Common()
			differs := others == nginx.Common() && others != ours.Common()
			switch {
			case differs && c.Differs == "":
				t.Errorf("%sRoost differs from both HAProxy and nginx, and the corpus gives no reason\n--- HAProxy and nginx\n%s--- Roost\n%s", where, others, ours.Common())
			case !differs && c.Differs != "":
				t.Errorf("%sthe corpus notes a difference, but HAProxy and nginx disagree with each other or agree with Roost\n--- HAProxy\n%s--- nginx\n%s--- Roost\n%s",
					where, others, nginx.Common(), ours.Common())
			}
		})
	}
	if *update {
		for f, text := range texts {
			if err := os.WriteFile(f, []byte(difftest.Rewrite(text, want[f])), 0o644); err != nil {
				t.Error(err)
			}
		}
	}
	t.Run("cut everywhere", func(t *testing.T) { cutEverywhere(t, cases, roost) })
}

// cutEverywhere splits each request in two at every offset, which must not change the result. It also truncates requests and
// responses at every offset, which must cause no protocol violation.
func cutEverywhere(t *testing.T, cases []*difftest.Case, s *subject) {
	ways := map[string]func(*difftest.Case, int) (*difftest.Case, bool){
		"in two": (*difftest.Case).Cut, "short": (*difftest.Case).Short, "answer short": (*difftest.Case).Broken}
	for _, c := range cases {
		for way, cut := range ways {
			for i := 1; c.Splits; i++ {
				now, ok := cut(c, i)
				if !ok {
					break
				}
				m, err := s.run(now)
				where := fmt.Sprintf("%s, cut %s at %d", c.Name, way, i)
				if problem := m.Violation(); err != nil || problem != "" {
					t.Errorf("%s: error %v, protocol violation %q; want neither", where, err, problem)
				}
				if way == "in two" && m.Exact() != s.made[c].Exact() {
					t.Errorf("%s: splitting changed the result\n--- got\n%s--- want\n%s", where, m.Exact(), s.made[c].Exact())
				}
			}
		}
	}
}
