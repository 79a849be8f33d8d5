package render_test

import (
	"bytes"
	"flag"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
	"roost/internal/render"
	"roost/internal/traffic/route"
)

var update = flag.Bool("update", false, "write the golden files")

var programs = map[string]func(*core.Config) *render.Output{
	"haproxy": func(cfg *core.Config) *render.Output { return mustHAProxy(cfg, render.Machine{}) },
	"nginx": func(cfg *core.Config) *render.Output {
		certified := map[string][]string{}
		for _, l := range cfg.Listeners {
			if l.TLS != nil {
				for _, c := range l.TLS.Certificates {
					certified[c.Cert] = []string{strings.TrimSuffix(filepath.Base(c.Cert), ".pem")}
				}
			}
		}
		return mustNginx(cfg, render.Machine{Certified: certified})
	},
}

func mustNginx(cfg *core.Config, m render.Machine) *render.Output { return must(render.Nginx(cfg, m)) }
func mustHAProxy(cfg *core.Config, m render.Machine) *render.Output {
	return must(render.HAProxy(cfg, m))
}

func must(out *render.Output, err error) *render.Output {
	if err != nil {
		panic(err)
	}
	return out
}

// load copies an example to dir, which has its certificates, and loads it.
func load(t *testing.T, dir, name string) *core.Config {
	t.Helper()
	text, err := os.ReadFile("../../examples/" + name + ".yaml")
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, name+".yaml")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, diags, err := config.Load(file)
	if err != nil || diags.Failed() {
		var b bytes.Buffer
		diags.Text(&b)
		t.Fatalf("cannot load example %s: %v\n%s", name, err, &b)
	}
	return cfg
}

func certificates(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "certs"), 0o700); err != nil {
		t.Fatal(err)
	}
	ca := pkitest.New(t, "ca")
	files := map[string][]byte{"clients.pem": ca.PEM, "nodes.pem": ca.PEM, "../meters.csv": []byte("m1,acme\n")}
	for _, host := range []string{"example.com", "example.org"} {
		leaf := ca.Issue(t, nil, host)
		files[host+".pem"], files[host+".key"], files[host+".pem.key"] = leaf.PEM, leaf.KeyPEM, leaf.KeyPEM
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, "certs", name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestExamplesMatchGoldenFiles(t *testing.T) {
	dir := certificates(t)
	for _, name := range []string{"minimal", "functions", "rooms", "tls", "devices", "discovery"} {
		cfg := load(t, dir, name)
		if name == "rooms" || name == "devices" { // the programs cannot compute their keys, which only a cache may do without
			for i := range cfg.Pools {
				cfg.Pools[i].Settings.Keeps = core.KeepsCache
			}
		}
		for program, write := range programs {
			got := write(cfg).Text
			if again := write(cfg).Text; !bytes.Equal(got, again) {
				t.Errorf("rendering example %s for %s twice gave different files", name, program)
			}
			golden(t, name+"."+program, strings.ReplaceAll(string(got), dir, "/etc/roost"))
			t.Run(name+" "+program, func(t *testing.T) { accepts(t, program, got) })
		}
	}
}

func golden(t *testing.T, name, got string) {
	t.Helper()
	name = filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(name, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("%s: got\n%s\nwant\n%s", name, got, want)
	}
}

var (
	listens = regexp.MustCompile(`(?m)^\tlisten (\S+?)(;| )`)
	hosts   = regexp.MustCompile(`(?m)^(\tserver (?:\S+ )?)[0-9._-]*[A-Za-z][A-Za-z0-9._-]*:(\d)`)
)

// accepts runs the program's own check on a rendered file. nginx binds its listeners during the check, so they are
// replaced by sockets in a temporary directory. Both programs resolve host names, so these are replaced by 127.0.0.1.
func accepts(t *testing.T, program string, text []byte) {
	t.Helper()
	path, err := exec.LookPath(program)
	if err != nil {
		if path, err = exec.LookPath("/usr/sbin/" + program); err != nil {
			t.Skipf("SKIP: %s is not installed", program)
		}
	}
	dir, err := os.MkdirTemp("", "render")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	text = hosts.ReplaceAll(text, []byte("${1}127.0.0.1:${2}"))
	file := filepath.Join(dir, "roost.conf")
	args := []string{"-c", "-f", file}
	if program == "nginx" {
		text = listens.ReplaceAllFunc(text, func(line []byte) []byte {
			m := listens.FindSubmatch(line)
			return fmt.Appendf(nil, "\tlisten unix:%s/%x%s", dir, crc32.ChecksumIEEE(m[1]), m[2])
		})
		main := filepath.Join(dir, "nginx.conf")
		args = []string{"-t", "-e", "stderr", "-p", dir, "-c", main}
		about := fmt.Sprintf(`pid %[1]s/pid; error_log stderr; events {} http { access_log off; server_names_hash_bucket_size 64; client_body_temp_path %[1]s; proxy_temp_path %[1]s;
			fastcgi_temp_path %[1]s; uwsgi_temp_path %[1]s; scgi_temp_path %[1]s; include %[2]s; }`, dir, file)
		if err := os.WriteFile(main, []byte(about), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(path, args...).CombinedOutput(); err != nil && !bytes.Contains(out, []byte("has no error but will not start (no listener)")) {
		t.Errorf("%s rejects the rendered file: %v\n%s\n%s", program, err, out, text)
	}
}

var (
	comments = regexp.MustCompile(`(?m)^\t*# .*$`)
	foreign  = regexp.MustCompile("[^\t\n -~]|[`'\\\\#]|;[^ \n]")
	marked   = regexp.MustCompile(`(?s)zq(.*?)zq`)
	harmless = regexp.MustCompile(`^[A-Za-z0-9 .,:/_*()\[\]=@?&~-]*$`)
)

// checkAlphabet reports characters that no rendered file may contain. Values between two "zq" markers must also be
// free of the syntax characters that Roost itself writes.
func checkAlphabet(t *testing.T, text []byte) {
	t.Helper()
	for _, c := range comments.FindAll(text, -1) {
		if !harmless.Match(bytes.TrimLeft(c, "\t# ")) {
			t.Errorf("rendered comment %q has an unsafe character", c)
		}
	}
	own := bytes.ReplaceAll(comments.ReplaceAll(text, nil), []byte(`""`), nil)
	if at := foreign.FindIndex(own); at != nil || bytes.Contains(own, []byte(`"`)) {
		t.Errorf("the rendered file has a quote, or an unsafe character at %v: %q", at, own)
	}
	for _, m := range marked.FindAllSubmatch(text, -1) {
		if !harmless.Match(m[1]) {
			t.Errorf("the unsafe value %q reached the rendered file:\n%s", m[1], text)
		}
	}
}

// hostile builds a configuration from arbitrary strings, without the parser's validation. Its pools are announced, so that
// a route that cannot be rendered is left out, and is no error.
func hostile(pick func() string) *core.Config {
	keys := []core.KeyProgram{
		{Ops: []core.KeyOp{{From: core.FromField, Field: pick()}}},
		{Ops: []core.KeyOp{{From: core.FromCookie, Name: pick()}, {From: core.FromLiteral, Name: pick()}, {From: core.FromSegment, Index: -2}}},
		{Ops: []core.KeyOp{{From: core.FromQuery, Name: pick()}}, Text: pick()},
	}
	cfg := &core.Config{}
	for i := range 3 {
		p := core.Pool{ID: core.PoolID(pick()), Announced: true, Health: core.HealthSettings{Kind: core.HealthHTTP, Path: "/" + pick(), Host: pick()}}
		for j := range 3 {
			addr := pick()
			if j == 0 {
				addr += ":80"
			}
			p.Intent.Nodes = append(p.Intent.Nodes, core.Node{ID: core.NodeID(pick()), Addr: addr, Weight: uint32(len(pick()) * 1000)})
		}
		if i == 2 {
			p.Settings.TLS = &core.NodeTLS{Insecure: true, ServerName: pick()}
		}
		cfg.Pools = append(cfg.Pools, p)
		r := &core.Route{Name: pick(), Pool: core.PoolRef(i), Keys: keys, OnMissing: core.OnMissing(i)}
		r.Match.Hosts = []string{pick(), pick(), "*." + pick()}
		if i == 1 {
			r.Match = core.Match{Methods: []string{pick()}, Fields: []core.FieldMatch{{Name: pick(), Exact: pick()}}}
		}
		if path, err := route.ParsePattern("/" + pick() + "/{a}/{b...}"); err == nil {
			r.Match.Paths = []core.Pattern{{Segments: path, Text: pick()}}
		} else {
			r.Match.Paths = []core.Pattern{{Segments: []core.Segment{{Capture: -1, Literal: pick()}, {Capture: -1, Rest: true}}, Text: "x"}}
		}
		cfg.Routes = append(cfg.Routes, r)
	}
	for i := range 2 {
		cfg.Listeners = append(cfg.Listeners, core.Listener{Name: pick(), Address: fmt.Sprintf("127.0.0.1:%d", 8000+i), Routes: cfg.Routes})
	}
	cfg.Listeners[1].Settings = core.ListenerSettings{Upgrades: []string{pick(), pick()}, RedirectPort: 443, Trust: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}}
	cfg.Listeners = append(cfg.Listeners, core.Listener{Name: pick(), Address: pick(), Routes: cfg.Routes},
		core.Listener{Name: pick(), Address: "[::1]:8003", TLS: &core.TLS{Certificates: []core.CertFile{{Cert: "x" + pick(), Key: pick()}}}})
	return cfg
}

var texts = []string{"", "a", "web", "Web", "fn.example.com", "*.example.com", "10.0.0.1:80", "[::1]:80", "[fe80::1%eth0]:80", "169.254.169.254:80",
	"unix:/run/a.sock", "unix:/run/a b", "localhost:80", "a;b", "a{b", "}", "$uri", "${x}", `"`, `'`, `\`, "#", "a b", "a\nb", "a\r", "\x00", "-f", "--", "%[src]", "%",
	"é", "\xff", "0", "256", "1.2.3", "..", ".", "-", "_", "x-org", "GET", "~", "^(", "a|b", "!", "|", "_a", "a.", strings.Repeat("a", 50) + ".example.com", strings.Repeat("long", 2500)}

func TestProgramsAcceptFilesWithArbitraryNames(t *testing.T) {
	rounds := 100
	if testing.Short() {
		rounds = 10
	}
	for seed := range rounds {
		random := rand.New(rand.NewPCG(uint64(seed), 0))
		cfg := hostile(func() string { return texts[random.IntN(len(texts))] })
		for program := range programs {
			text := file(t, core.Render{Name: program}, cfg).Text
			checkAlphabet(t, text)
			accepts(t, program, text)
		}
		checkTemplateValues(t, cfg)
		if t.Failed() {
			t.Fatalf("the failures above occurred with seed %d", seed)
		}
	}
}

func FuzzNames(f *testing.F) {
	for _, text := range texts {
		f.Add(text, "a", uint64(1))
	}
	f.Fuzz(func(t *testing.T, a, b string, seed uint64) {
		if len(a)+len(b) > 90 || strings.ContainsAny(a+b, "zZ") {
			return // a truncated value would lose its closing marker
		}
		random := rand.New(rand.NewPCG(seed, 0))
		cfg := hostile(func() string { return "zq" + []string{a, b, a + b, "a"}[random.IntN(4)] + "zq" })
		for _, write := range programs {
			checkAlphabet(t, write(cfg).Text)
		}
		cfg = hostile(func() string { return []string{a, b, b + ":80", "a"}[random.IntN(4)] })
		checkTemplateValues(t, cfg)
		for _, write := range programs {
			checkAlphabet(t, write(cfg).Text)
		}
	})
}

func TestNodesAreWeightedAndUnusableOnesOmitted(t *testing.T) {
	cfg := &core.Config{Pools: []core.Pool{{ID: "fn", Health: core.HealthSettings{Eject: time.Second}, Intent: core.Intent{Nodes: []core.Node{
		{ID: "v6", Addr: "[2001:db8::1]:80", Weight: 500},
		{ID: "b", Addr: "10.0.0.2:80", Weight: 1500},
		{ID: "held", Addr: "10.0.0.3:80", Weight: 1000, Holds: []core.Hold{{Kind: core.Draining}}},
		{ID: "metadata", Addr: "169.254.169.254:80", Weight: 1000},
	}}}}, Listeners: []core.Listener{{Name: "web", Address: "127.0.0.1:8080", Routes: []*core.Route{{Pool: 0}}}}}
	cfg.Listeners[0].Settings.Upgrades = []string{"websocket"} // the default
	for program, want := range map[string]string{
		"nginx":   `server 10.0.0.2:80 weight=15 .*\n\tserver \[2001:db8::1\]:80 weight=5 .*\n}`,
		"haproxy": `server b 10.0.0.2:80 id \d+ weight 48 .*\n\tserver v6 \[2001:db8::1\]:80 id \d+ weight 16 .*\n$`,
	} {
		out := programs[program](cfg)
		if !regexp.MustCompile(want).Match(out.Text) || len(out.Notes) != 2 {
			t.Errorf("%s: want 2 notes and a file that matches %q, got notes %q and:\n%s", program, want, out.Notes, out.Text)
		}
		accepts(t, program, out.Text)
	}
}

// The configuration has every setting that is rendered, so that both programs check each at least once.
func TestProgramsAcceptEveryRenderedSetting(t *testing.T) {
	dir := certificates(t)
	cfg, diags := config.Parse(filepath.Join(dir, "roost.yaml"), []byte(`
listeners:
  web: { address: ":8080", trusted_proxies: [ 10.0.0.0/8, "2001:db8::/32" ], upgrades: [] }
  proxied: { address: "127.0.0.1:8081", proxy_protocol: true, redirect: https, trusted_proxies: 10.0.0.0/8 }
  six: { address: "[::1]:8082", limits: { body: 1MiB, idle_timeout: 1500ms } }
  inner: { address: "unix:/run/web.sock", redirect: "https:8443" }
  tls:
    address: ":8443"
    http2: false
    tls: { certificates: [ { cert: certs/example.org.pem, key: certs/example.org.key } ], min_version: "1.3", client_auth: optional, client_ca: certs/clients.pem }
routes:
  - { match: { host: [ a.example.com, "*.example.com", a-name-that-is-longer-than-nginx-has-room-for.eu-west-1.example.com ], path: "/a.b/*" }, key: "path[-1]", pool: http }
  - { match: { methods: [ GET, PURGE ], headers: { X-Stage: live, X-Any: } }, key: "{method}-{host}", pool: h2 }
  - { match: { path: /proxy }, key: client_ip, pool: proxy }
  - { match: { path: /verified }, key: sni, on_missing_key: client_ip, pool: verified }
  - { match: { path: / }, key: none, pool: trusting }
  - { match: { path: "/all/{a}/{b}/{c}/{d}/{e}/{f}/{g}/{h...}" }, key: "{h}{a}", pool: http }
pools:
  http: { keeps: sessions, nodes: [ "10.0.0.1:80*0.001", "10.0.0.2:80*1000", "unix:/run/app.sock", "[2001:db8::1]:80", "localhost:80" ], health: { probe: "/healthz?full=1&a=b", host: app.internal, expect: [ 200-299, 404 ] } }
  h2: { keeps: sessions, nodes: [ "10.0.0.1:80" ], protocol: h2c, health: { probe: /healthz } }
  proxy: { keeps: sessions, nodes: [ "10.0.0.1:80" ], send_proxy: v1, health: { probe: none } }
  verified: { keeps: sessions, nodes: [ "10.0.0.1:443" ], tls: { server_name: app.internal } }
  trusting: { nodes: [ "10.0.0.1:443" ], tls: { verify: false, server_name: app.internal }, limits: { idle_connections: 0 }, retry: { tries: 1 } }
`))
	if diags.Failed() {
		var b bytes.Buffer
		diags.Text(&b)
		t.Fatalf("the configuration is rejected:\n%s", &b)
	}
	accepts(t, "haproxy", programs["haproxy"](cfg).Text)
	for _, l := range cfg.Listeners {
		for _, r := range l.Routes { // nginx matches only by host and path
			r.Match.Methods = nil
			r.Match.Fields = nil
		}
	}
	accepts(t, "nginx", programs["nginx"](cfg).Text)
}

func TestBufferBodyIsRendered(t *testing.T) {
	cfg := load(t, t.TempDir(), "minimal")
	cfg.Pools[0].Settings.BufferBody = 1 << 20
	for program, want := range map[string]string{"nginx": "proxy_request_buffering on;", "haproxy": "http-request wait-for-body"} {
		text := programs[program](cfg).Text
		if !bytes.Contains(text, []byte(want)) {
			t.Errorf("the file for %s lacks %q:\n%s", program, want, text)
		}
		if bytes.Contains(text, []byte("1048576")) {
			t.Errorf("the file for %s has a buffer of the body's size, whose copies would fill the memory:\n%s", program, text)
		}
		t.Run(program, func(t *testing.T) { accepts(t, program, text) })
	}
}
