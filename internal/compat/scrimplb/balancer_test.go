package scrimplb

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
	"roost/internal/render"
	"roost/internal/testkit/waittest"
)

func anyPort(uint16) bool { return true }

func backend(n int, applications ...Application) peer {
	return peer{name: fmt.Sprint("app", n), addr: netip.MustParseAddrPort(fmt.Sprintf("10.0.0.%d:9999", n)), announcement: announcement{typeBackend, applications}}
}

// nginxFile renders the nginx configuration for peers. It also returns the list of rejected announcements.
func nginxFile(t testing.TB, f *File, state string, peers ...peer) (text, leftOut string) {
	t.Helper()
	o := &Options{State: state}
	served := decide(peers, anyPort)
	write(t, o.templateFile(), string(f.template()))
	cfg, err := parseConfiguration(configuration(f, o, served))
	if err != nil {
		t.Fatal(err)
	}
	for i := range cfg.Pools {
		cfg.Pools[i].Intent.Nodes = served.Nodes[core.ServiceID(cfg.Pools[i].ID)]
	}
	out, err := render.File(&cfg.Render[0], cfg, render.Machine{})
	if err != nil || len(out.Notes) > 0 {
		t.Fatalf("render.File() = %+v, %v; want no notes and no error", out, err)
	}
	return string(out.Text), fmt.Sprint(served.leftOut())
}

// shortDir returns a temporary directory whose path is short enough for a Unix socket.
func shortDir(t testing.TB) string {
	dir, err := os.MkdirTemp("", "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func TestAnnouncementsThatBrokeScrimplbAreServedOrReported(t *testing.T) {
	moved := app("Shop")
	admin := app("shop")
	secure := app("shop")
	moved.Port = "3001"
	admin.ListenPort = "8443"
	secure.Protocol = "https"
	peers := []peer{backend(1, app("shop"), admin), backend(2, moved), backend(3, secure, app("thief", "shop.example.com"), app("www", "www.*", "www.test"))}
	peers[1].addr = netip.MustParseAddrPort("[fd02::11]:9999")
	text, leftOut := nginxFile(t, &File{}, shortDir(t), peers...)
	contains(t, text, "upstream scrimplb-443-shop {\n\tserver 10.0.0.1:3000 weight=10;\n\tserver [fd02::11]:3001 weight=10;\n}", "upstream scrimplb-8443-shop {", "server_name www.test;")
	contains(t, leftOut, "443-shop app3 uses protocol https; app1 and app2 announce http", "shop.example.com app3 this name is already used by service 443-shop", "www.* app3 unsupported nginx pattern")
	slices.Reverse(peers)
	if again, _ := nginxFile(t, &File{}, shortDir(t), peers...); again != text {
		t.Errorf("nginx configuration with the peers in reverse order:\n%s\nwant:\n%s", again, text)
	}
	contains(t, fmt.Sprint(scanTarget([]byte(text))), "[10.0.0.1 fd02::11 10.0.0.3] [443 ", " 8443]")
}

func TestUnreachableBackendYieldsDomainToSuccessor(t *testing.T) {
	blue := backend(1, app("blue", "shop.test"))
	blue.lost = time.Now()
	text, _ := nginxFile(t, &File{}, shortDir(t), blue, backend(2, app("green", "shop.test")))
	contains(t, text, "scrimplb-443-green")
}

func TestAFloodOfPortsLeavesRoomForHTTPS(t *testing.T) {
	all := []Application{app("shop")}
	for i := range 100 {
		a := app("flood")
		a.ListenPort = fmt.Sprint(100 + i)
		all = append(all, a)
	}
	text, leftOut := nginxFile(t, &File{}, shortDir(t), backend(1, all...))
	contains(t, text, "scrimplb-443-shop")
	contains(t, leftOut, "199-flood app1 listen-port: a balancer serves at most 64 ports")
}

func TestFirstBackendToJoinDoesNotDisplaceOthers(t *testing.T) {
	target := write(t, t.TempDir()+"/sites.conf", "upstream shop { \n\tserver 10.0.0.1:3000;\n\tserver fd02::11:3000;\n}\n")
	b, err := NewBalancer(&Member{file: &File{Target: target}, log: slog.New(slog.DiscardHandler)}, Options{State: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	one := backend(1, app("shop"))
	two := backend(2, app("shop"))
	balancer := backend(3)
	two.addr = netip.MustParseAddrPort("[fd02::11]:9999")
	for _, c := range []struct {
		after time.Duration
		peers []peer
		waits bool
	}{{0, []peer{balancer}, true}, {time.Hour, []peer{one}, true}, {time.Hour, []peer{one, two}, false}, {time.Hour + previousBackendsTimeout, []peer{one}, false}} {
		if b.waitingForPreviousBackends(c.peers, time.Unix(1, 0).Add(c.after)) != c.waits {
			t.Errorf("waitingForPreviousBackends(%+v) after %v = %v, want %v", c.peers, c.after, !c.waits, c.waits)
		}
	}
}

func pack(text string) []byte {
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	w.Write([]byte(text))
	w.Close()
	return packed.Bytes()
}

var (
	// announcedLine matches every line that an announcement is allowed to add to the nginx configuration.
	announcedLine = regexp.MustCompile(`^\s*(upstream scrimplb-[\w.-]+ \{|(server [\d.:]+ weight=10|proxy_redirect https?://[\w.-]+/ /|listen (\[::\]:)?\d+ ssl http2|return 200 [\w-]+|` +
		`server_name ([\w.-]+|~\.|~\^(\.\+)?\\Q[\w.-]+\\E\$)|set \$proxy_host [\w.-]+|proxy_pass https?://scrimplb-[\w.-]+);)\n$`)
	good = backend(1, Application{"good", "443", "3000", "http", []string{"good.invalid"}})
)

func checkLines(t *testing.T, text, harmless string) {
	t.Helper()
	for line := range strings.Lines(text) {
		if !announcedLine.MatchString(line) && !strings.Contains("\n"+harmless, "\n"+line) {
			t.Errorf("an announcement added the disallowed line %q to the nginx configuration", line)
		}
	}
	contains(t, text, "server_name good.invalid;")
}

func FuzzAnnouncement(f *testing.F) {
	f.Add(toJSON(announcement{typeBackend, []Application{app("a", "*.a", ".b", "_", "c.*", "~d"), app("b;"), app("null", "1.2.3.4")}}))
	f.Add(`{"type":"backend","applications":[1,null,{"name":{}}]}`)
	dir := shortDir(f)
	harmless, _ := nginxFile(f, &File{}, dir, good)
	f.Fuzz(func(t *testing.T, text string) {
		p := backend(2)
		raw := backend(3)
		p.announcement, p.unreadable = decode(pack(text))
		raw.announcement, raw.unreadable = decode([]byte(text))
		file, _ := nginxFile(t, &File{}, dir, good, p, raw)
		checkLines(t, file, harmless)
		scanTarget([]byte(text))
	})
}

func TestAnyAnnouncementYieldsValidNginxConfig(t *testing.T) {
	nginx, err := exec.LookPath("nginx")
	if testing.Short() || err != nil || exec.Command("unshare", "--net", "true").Run() != nil { // nginx -t binds the ports
		t.Skip("needs nginx and a network namespace, and is too slow for -short")
	}
	dir := shortDir(t)
	f := &File{}
	leaf := pkitest.New(t, "ca").Issue(t, nil, "a.test")
	f.TLSChain, f.TLSKey = write(t, dir+`/my "chain"; {{.pem`, string(leaf.PEM)), write(t, dir+"/key.pem", string(leaf.KeyPEM))
	conf := write(t, dir+"/nginx.conf", "pid nginx.pid; events {} http { access_log off; upstream a { server 127.0.0.1; } include sites.conf; }")
	harmless, _ := nginxFile(t, f, dir, good)
	lb := listen(t, "lb", File{LB: true})
	stranger := listen(t, "stranger", File{})
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(words ...string) string { return words[random.IntN(len(words))] }
	value := func(words ...string) string {
		text := pick(words...)
		if at := random.IntN(len(text) + 1); random.IntN(6) == 0 {
			return text[:at] + pick(`"`, "'", "{", "}", ";", "$", "${HOME}", "{{.}}", "\x00", "\n", "\r", " ", "#", `\E`, "*", ".", "~", "-", "ü", "0",
				"; } server { ", strings.Repeat("x", 10_000)) + text[at:]
		}
		return text
	}
	domain := func() string {
		return value("a.test", "A.test.", "*.a.test", ".a.test", "_", "a.*", "1.2.3.4", "roost.invalid", strings.Repeat("n", 40), "*."+strings.Repeat("long.", 49)+"test")
	}
	var files, served int
	for round := 0; files < 100; round++ {
		all := []Application{app(fmt.Sprint("round", round))}
		for range 6 {
			all = append(all, Application{value("a", "A", "b", "off", strings.Repeat("n", maxName)), value("443", "443", "8443", "65535", "80"), value("3000", "1"),
				value("http", "https"), []string{domain(), domain()}})
		}
		if stranger.Announce(all) != nil {
			continue
		}
		waittest.For(t, "the announcement arrives", func() bool {
			stranger.list.Join([]string{lb.list.LocalNode().Address()})
			return slices.ContainsFunc(lb.roster.list(0), func(p peer) bool { return toJSON(p.Applications) == toJSON(all) })
		})
		text, _ := nginxFile(t, f, dir, append(lb.roster.list(keepLost), good)...)
		checkLines(t, text, harmless)
		contains(t, text, "server_name "+all[0].Domains[0])
		write(t, dir+"/sites.conf", text)
		if out, err := exec.Command("unshare", "--net", nginx, "-t", "-e", "stderr", "-p", dir, "-c", conf).CombinedOutput(); err != nil {
			t.Fatalf("nginx -t rejected the configuration: %v: %s\n%s", err, out, text)
		}
		files = files + 1
		served = served + strings.Count(text, "upstream ") - 2
	}
	if t.Logf("%d of %d applications were served", served, 6*files); served < files {
		t.Errorf("only %d random applications reached the nginx configuration, want at least %d", served, files)
	}
}

func TestFileSuitsTheVersionOfNginx(t *testing.T) {
	f := &File{}
	o := &Options{State: shortDir(t)}
	write(t, o.templateFile(), string(f.template()))
	served := decide([]peer{good}, anyPort)
	cfg, err := parseConfiguration(configuration(f, o, served))
	if err != nil {
		t.Fatal(err)
	}
	cfg.Pools[0].Intent.Nodes = served.Nodes["443-good"]
	for version, want := range map[int][]string{
		1022001: {"listen 443 ssl http2;", "set $proxy_host good;"},
		1029004: {"listen 443 ssl;", "http2 on;", "proxy_set_header Host good;"},
	} {
		out, err := render.File(&cfg.Render[0], cfg, render.Machine{Nginx: version})
		if err != nil {
			t.Fatal(err)
		}
		contains(t, string(out.Text), want...)
	}
}
