package e2e

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"roost/internal/cluster/bucket/buckettest"
	"roost/internal/testkit/waittest"
)

// scrimpSite is a site whose hosts run scrimplb, or Roost in its place. lb1 is the seed, and runs nginx.
type scrimpSite struct {
	*site
	dir, old, new string
	target        string
	cert          pair
	client        *http.Client
	running       map[string]*child
}

// newScrimpSite takes the old program from $SCRIMPLB_BIN, or else builds a stand-in with the same gossip protocol.
func newScrimpSite(t *testing.T, hosts ...string) *scrimpSite {
	s := &scrimpSite{site: newSite(t, hosts...), old: os.Getenv("SCRIMPLB_BIN"), running: map[string]*child{}}
	var err error
	s.dir, err = os.MkdirTemp(binDir, "") // a short path, for a Unix socket
	if err != nil {
		t.Fatal(err)
	}
	s.new = s.dir + "/scrimplb"
	s.target = s.dir + "/sites.conf"
	s.run("ln", "-s", roostBinary(t), s.new)
	if s.old == "" {
		s.old = built(t, "oldgossip", "testdata/oldgossip")
	}
	s.cert = newCA(t).issue(t, 1, "*.test")
	lb := s.hosts["lb1"]
	s.client = &http.Client{Timeout: patience, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
			DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
				_, port, _ := net.SplitHostPort(address)
				return lb.dial(ctx, network, net.JoinHostPort(lb.ip, port))
			}}}
	return s
}

func (s *scrimpSite) write(name, text string) string {
	name = filepath.Join(s.dir, name)
	if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
		s.t.Fatal(err)
	}
	return name
}

func (s *scrimpSite) file() string {
	text, _ := os.ReadFile(s.target)
	return string(text)
}

func (s *scrimpSite) nginx() []string {
	return []string{program(s.t, "nginx"), "-e", "stderr", "-p", s.dir, "-c", s.dir + "/nginx.conf"}
}

func (s *scrimpSite) startNginx(sites string) {
	s.write("sites.conf", sites)
	s.write("nginx.conf", `daemon off; pid nginx.pid; events {} http { access_log off; proxy_set_header X-Own yes; include sites.conf;
		client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp; }`)
	start(s.t, s.hosts["lb1"].command(s.nginx()[0], s.nginx()[1:]...))
	waittest.Until(s.t, func() string {
		if pid, _ := os.ReadFile(s.dir + "/nginx.pid"); len(pid) == 0 {
			return "nginx has not started"
		}
		return ""
	})
}

type scrimpApp struct {
	Name     string   `json:"name"`
	Listen   string   `json:"listen-port"`
	Port     string   `json:"application-port"`
	Protocol string   `json:"protocol"`
	Domains  []string `json:"domains"`
}

func plainApp(name string, more ...string) scrimpApp {
	return scrimpApp{name, "443", "3000", "http", append(more, name+".test")}
}

// configure writes a host's configuration, which is that of a balancer if apps is nil. The old program gets no target file, or it
// would restart the nginx of the real machine.
func (s *scrimpSite) configure(host, binary string, apps ...scrimpApp) string {
	type m = map[string]any
	lb := m{"generator": "nginx", "generator-stdout": true, "tls-chain-location": s.cert.cert, "tls-key-location": s.cert.key}
	if binary == s.new && host == "lb1" {
		lb["generator-target"] = s.target
	}
	text, _ := json.Marshal(m{"lb": apps == nil, "bind-address": s.hosts[host].ip, "resolver": "dummy", "provider": "manual",
		"provider-config": m{"ip": s.hosts["lb1"].ip}, "load-balancer-config": lb, "backend-config": m{"applications": apps}})
	return s.write(host+".json", string(text))
}

// restart replaces a host's process by the given binary, as systemctl restart would.
func (s *scrimpSite) restart(host, binary string, apps ...scrimpApp) {
	args := []string{"--uts", "sh", "-c", `hostname "$0" && exec "$@"`, host, binary, "-config-file", s.configure(host, binary, apps...)}
	ready := "listening as"
	if binary == s.new {
		nginx := strings.Join(s.nginx(), " ")
		args = append(args, "-state", s.dir+"/"+host, "-nginx-test", nginx+" -t", "-nginx-reload", nginx+" -s reload")
		ready = "gossiping"
	}
	s.stop(host)
	s.running[host] = start(s.t, s.hosts[host].command(program(s.t, "unshare"), args...))
	awaitLine(s.t, s.running[host], ready)
}

func (s *scrimpSite) stop(host string) {
	if c := s.running[host]; c != nil {
		c.signal(s.t, syscall.SIGTERM)
		if code := c.wait(s.t, patience); code > 0 {
			s.t.Errorf("%s: exit code after SIGTERM = %d, want 0", host, code)
		}
		delete(s.running, host)
	}
}

// printed returns the upstreams of the last file that a balancer printed.
func (s *scrimpSite) printed(host string) string {
	text := s.running[host].stdout.tail(maxLines)
	first := "# Made by roost"
	if !strings.Contains(text, first) {
		first = "listen 80 default_server"
	}
	return strings.Join(regexp.MustCompile(`upstream [^}]*}\n?`).FindAllString(text[strings.LastIndex(text, first)+1:], -1), "")
}

// get returns the status and the body. It retries once, as browsers do, because a reload of nginx may close a new connection.
func (s *scrimpSite) get(url string) string {
	resp, body, err := do(s.client, "GET", url, nil)
	if err != nil {
		if resp, body, err = do(s.client, "GET", url, nil); err != nil {
			return err.Error()
		}
	}
	return fmt.Sprint(resp.StatusCode, " ", body)
}

func (s *scrimpSite) status(args string) string {
	out, errs, _ := command(s.t, patience, s.dir, roostBinary(s.t), append(strings.Fields(args), "--socket", s.dir+"/lb1/roost.sock")...)
	return out + errs
}

// await waits until look(at) has all parts, and none of those that begin with "!".
func (s *scrimpSite) await(look func(string) string, at string, parts ...string) {
	s.t.Helper()
	waittest.Slow(s.t, 4*patience, func() string { // updates that old members drop arrive only with the full sync, every 30 s
		text := look(at)
		for _, part := range parts {
			if bare, not := strings.CutPrefix(part, "!"); strings.Contains(text, bare) == not {
				return fmt.Sprintf("%s: want %q, got %s", at, part, text)
			}
		}
		return ""
	})
}

func (s *scrimpSite) application(host string, ln net.Listener) {
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/cart" {
			http.Redirect(w, r, "http://"+r.Host+"/cart/", http.StatusFound)
			return
		}
		fmt.Fprintf(w, "host=%s own=%s on %s%300s", r.Host, r.Header.Get("X-Own"), host, "")
	})}
	var wg sync.WaitGroup
	wg.Go(func() { server.Serve(ln) })
	s.t.Cleanup(func() { server.Close(); wg.Wait() })
}

func TestScrimplbIsSwappedOneMachineAfterTheOther(t *testing.T) {
	backends := []string{"app1", "app2", "app3", "app4"}
	s := newScrimpSite(t, append([]string{"lb1", "lb2"}, backends...)...)
	s.restart("lb1", s.old)
	var upstreams []string
	for _, host := range backends {
		s.application(host, s.hosts[host].listen(t, 3000))
		s.restart(host, s.old, plainApp(host))
		upstreams = append(upstreams, host+" {", s.hosts[host].ip+":3000")
		s.await(s.printed, "lb1", upstreams...)
	}
	s.restart("lb2", s.old)
	s.await(s.printed, "lb2", upstreams...)

	// The peers have marked lb1 as failed, and it is its own seed, so only nginx's file lists their addresses.
	s.startNginx(s.printed("lb1"))
	s.stop("lb1")
	s.await(func(string) (all string) {
		for _, c := range s.running {
			all += c.stderr.tail(maxLines)
		}
		return all
	}, "the logs", "Marking lb1 as failed")
	s.restart("lb1", s.new)
	s.await(s.get, "https://app1.test", "200 ")

	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	clients.Go(func() {
		n := 0
		for tick := time.Tick(20 * time.Millisecond); ctx.Err() == nil; n++ {
			<-tick
			if host := backends[n%len(backends)]; !strings.Contains(s.get("https://"+host+".test"), "on "+host) {
				t.Errorf("GET https://%s.test did not reach that backend during the swap; nginx's file is:\n%s", host, s.file())
				return
			}
		}
		t.Logf("%d requests, all answered", n)
	})
	for _, host := range backends { // a second application shows that gossip from the new process arrives
		s.restart(host, s.new, plainApp(host), plainApp(host+"-new"))
		s.await(s.printed, "lb2", append(upstreams, host+"-new {")...)
		s.await(s.get, "https://"+host+"-new.test", "on "+host)
	}
	s.restart("app2", s.new, plainApp("app2"), plainApp("app2-again"))
	s.await(s.get, "https://app2-again.test", "on app2")
	s.restart("app1", s.old, plainApp("app1")) // a rollback
	s.await(s.get, "https://app1-new.test", "503 ")
	stop()
	clients.Wait()

	s.restart("lb2", s.new)
	s.await(s.printed, "lb2", upstreams...)
}

func TestBackendsGetTheSameRequestsAsBehindScrimplb(t *testing.T) {
	s := newScrimpSite(t, "lb1", "app1", "app2")
	before := "upstream shop {\n\tserver " + s.hosts["app1"].ip + ":3000;\n}\n"
	s.startNginx(before)
	s.restart("lb1", s.new)
	s.await(s.status, "status", "the file keeps its servers", "gossip is in clear text")
	if s.file() != before {
		t.Fatalf("before any backend has joined, nginx's file is:\n%s\nwant it unchanged:\n%s", s.file(), before)
	}

	cert, err := tls.LoadX509KeyPair(s.cert.cert, s.cert.key)
	if err != nil {
		t.Fatal(err)
	}
	s.application("app1", s.hosts["app1"].listen(t, 3000))
	s.application("tls", tls.NewListener(s.hosts["app1"].listen(t, 3443), &tls.Config{Certificates: []tls.Certificate{cert}}))
	second := s.hosts["app2"].listen(t, 3000)
	s.application("app2", second)
	long := strings.Repeat("long.", 20) + "wild.test"
	apps := []scrimpApp{plainApp("shop", long, "*.deep.wild.test"), plainApp("any", ".wild.test"), {"secure", "8443", "3443", "https", []string{"_"}}}
	s.restart("app1", s.new, apps...)
	s.restart("app2", s.old, plainApp("evil", "x; return 200"), scrimpApp{"squatter", "9999", "3000", "http", []string{"s.test"}}, apps[0])
	s.await(s.get, "https://shop.test", "200 host=shop own=yes on app2")
	for url, want := range map[string]string{long: "host=shop", "a.deep.wild.test": "host=shop", "a.wild.test": "host=any", "wild.test": "host=any",
		"shop.test:8443": "on tls", "evil.test": "503 <!DOCTYPE html><title>no backends configured"} {
		s.await(s.get, "https://"+url, want)
	}
	s.await(s.status, "status", `evil from app2 was rejected: domains: "x;" is not a host name`, "something else on this balancer listens on port 9999")
	s.await(s.status, "services", "443-shop", "(app2)")
	s.await(s.status, "status -o json", `"in_force"`)
	resp, _ := get(t, s.client, "https://shop.test")
	missing := slices.DeleteFunc([]string{"Strict-Transport-Security", "X-Frame-Options", "X-Content-Type-Options", "X-XSS-Protection", "Referrer-Policy"},
		func(name string) bool { return resp.Header.Get(name) != "" })
	if len(missing) > 0 || !resp.Uncompressed || resp.Header.Get("Server") != "nginx" || resp.TLS.Version != tls.VersionTLS13 {
		t.Errorf("response lacks the headers %v, gzip %v, TLS %x, header %v; want all headers, gzip, TLS 1.3 and Server nginx", missing, resp.Uncompressed, resp.TLS.Version, resp.Header)
	}
	if resp, _, err = do(s.client, "GET", "http://shop.test/a?b", nil); err != nil || resp.StatusCode != 301 || resp.Header.Get("Location") != "https://shop.test/a?b" {
		t.Errorf("GET on port 80: response %v, error %v; want a 301 to https://shop.test/a?b", resp, err)
	}
	if resp, _, err = do(s.client, "GET", "https://shop.test/cart", nil); err != nil || resp.Header.Get("Location") != "https://shop.test/cart/" {
		t.Errorf("GET /cart: response %v, error %v; want a redirect to https://shop.test/cart/", resp, err)
	}

	second.Close() // the application dies, but its gossip member keeps running
	s.configure("app1", s.new, append(apps, plainApp("later"))...)
	s.running["app1"].signal(t, syscall.SIGHUP)
	s.await(s.get, "https://later.test", "on app1")
	s.await(func(string) string { return s.file() }, "the file", "!"+s.hosts["app2"].ip)
}

// The bucket and the EC2 metadata service are mocks on the site's only host.
func TestEveryKindOfScrimplbFileStarts(t *testing.T) {
	const ip = "fd02:c0df:1500:1::10" // of the resolver dummy
	s := newScrimpSite(t, "lb1")
	h := s.hosts["lb1"]
	s.run("ip", "-n", h.ns, "addr", "add", ip+"/64", "dev", "eth0", "nodad")
	s.run("ip", "-n", h.ns, "route", "add", "default", "dev", "eth0")
	var bucket *buckettest.Server
	h.on(func() { bucket = buckettest.Start(t) })
	serveNode(t, h.listen(t, 8000), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, ip) }))
	run := func(name, text string) *child {
		cmd := h.command(s.new, "-config-file", s.write(name+".json", text), "-enumerate-network", "-name", name)
		cmd.Env = append(append(os.Environ(), bucket.Env()...), "AWS_EC2_METADATA_SERVICE_ENDPOINT=http://"+h.ip+":8000", "STATE_DIRECTORY="+s.dir+"/"+name)
		s.running[name] = start(t, cmd)
		awaitLine(t, s.running[name], ip)
		return s.running[name]
	}
	s3 := `"provider": "s3", "provider-config": {"bucket": "` + buckettest.Bucket + `", "region": "eu-west-1"}`
	for i, resolver := range []string{"dummy", "ipv6", "ec2"} {
		run(resolver, fmt.Sprintf(`{"lb": true, "port": "%d", "resolver": %q, %s,
			"load-balancer-config": {"push-period": "1s", "jitter": "0s", "generator": "nginx", "generator-stdout": true}}`, 9999-i, resolver, s3))
		s.await(func(key string) string { return string(bucket.Get(key)) }, "scrimplb", fmt.Sprintf(`{"address":"[%s]","port":"%d"}`, ip, 9999-i))
	}
	h.on(func() { s.application("lb1", listenOn(t, ":3000")) })
	app, _ := json.Marshal(plainApp("shop"))
	s.run("mkdir", s.dir+"/apps")
	s.write("apps/shop.scrimp.json", string(app))
	run("inline", `{"port": "9000", `+s3+`, "backend-config": {"applications": [`+string(app)+`]}}`)
	run("directory", `{"bind-address": "::", "port": "9001", "provider": "manual", "provider-config": {"ip": "[`+ip+`]"},
		"backend-config": {"application-config-dir": "`+s.dir+`/apps"}}`)
	s.await(s.printed, "ec2", "server "+h.ip+":3000 ", "server ["+ip+"]:3000 ")

	awaitLine(t, run("bare", `{"lb": true, "port": "9002", "resolver": "dummy"}`), "shows this balancer")
	dummy := run("prints", `{"lb": true, "port": "9003", "resolver": "dummy", "provider": "dummy", "load-balancer-config": {"generator-stdout": true}}`)
	dummy.stdout.await(t, 1, "dummy-config", func(line string) bool { return line == "dummy-config" })
	for name := range s.running {
		s.stop(name)
	}
	wrong := run("wrong", `{"lb": true, "resolver": "dummy", "load-balancer-config": {"generator": "nginx", "generator-target": "`+s.dir+`/no/such.conf"}}`)
	if awaitLine(t, wrong, "load-balancer-config.generator-target: "); wrong.wait(t, patience) != 1 {
		t.Error("with an unwritable generator-target, the exit code is not 1")
	}
}
