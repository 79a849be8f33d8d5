package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/testkit/waittest"

	"github.com/coder/websocket"
)

// busyPage starts a download and parallel uploads, and then times small requests and WebSocket messages.
const busyPage = `<!doctype html><link rel=icon href="data:,"><script>
const sleep = ms => new Promise(r => setTimeout(r, ms));
const time = async f => { const t = performance.now(); await Promise.race([f(), sleep(10000)]); return performance.now() - t };
(async () => {
	const ws = new WebSocket("wss://" + location.host + "/socket");
	await new Promise(r => ws.onopen = r);
	Object.assign(document.createElement("a"), { href: "/download" }).click();
	const photo = new Blob([new Uint8Array(4 << 20)]), uploads = new AbortController();
	for (let i = 0; i < %d; i++) fetch("/upload", { method: "POST", body: photo, signal: uploads.signal }).catch(() => {});
	await sleep(2000);
	const times = { fetch: [], image: [], websocket: [] };
	for (let i = 0; i < %d; i++) await Promise.all([
		time(async () => (await fetch("/small?" + i)).text()).then(t => times.fetch.push(t)),
		time(() => new Promise(r => Object.assign(new Image(), { onload: r, onerror: r, src: "/small?image" + i }))).then(t => times.image.push(t)),
		time(() => new Promise(r => { ws.onmessage = r; ws.send("ping") })).then(t => times.websocket.push(t)),
	]);
	await fetch("/report", { method: "POST", body: JSON.stringify(times) });
})();
</script>`

const parallelUploads = 8

// busySite serves busyPage, and counts the browser's transfers.
type busySite struct {
	rounds               int
	downloaded, uploaded atomic.Int64 // bytes
	uploads              atomic.Int64 // upload requests that began
	report               chan map[string][]float64
}

func (s *busySite) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	buf := make([]byte, 32<<10)
	switch r.URL.Path {
	case "/":
		fmt.Fprintf(w, busyPage, parallelUploads, s.rounds)
	case "/small":
		w.Write(buf[:2000])
	case "/download":
		const size = 256 << 20
		w.Header().Set("Content-Disposition", "attachment; filename=large.bin")
		w.Header().Set("Content-Length", strconv.Itoa(size))
		for err := error(nil); err == nil && s.downloaded.Add(int64(len(buf))) <= size; {
			_, err = w.Write(buf)
		}
	case "/upload":
		s.uploads.Add(1)
		for n, err := 0, error(nil); err == nil; s.uploaded.Add(int64(n)) {
			n, err = r.Body.Read(buf)
		}
	case "/socket":
		if c, err := websocket.Accept(w, r, nil); err == nil {
			defer c.CloseNow()
			conn := websocket.NetConn(r.Context(), c, websocket.MessageText)
			io.Copy(conn, conn)
		}
	case "/report":
		var times map[string][]float64
		json.NewDecoder(r.Body).Decode(&times)
		s.report <- times
	}
}

// TestPageStaysResponsiveOnASlowLink has Chromium download, upload and use a WebSocket at once, on a line of 20 Mbit/s down and
// 5 Mbit/s up.
func TestPageStaysResponsiveOnASlowLink(t *testing.T) {
	t.Parallel()
	browseOnSlowLink(t)
}

func BenchmarkPageOnASlowLink(b *testing.B) { benchmark(b, browseOnSlowLink) }

func browseOnSlowLink(t testing.TB) {
	program(t, "tc")
	network := newSite(t, "browser", "server")
	browser := network.hosts["browser"]
	server := network.hosts["server"]
	for h, rate := range map[*host]string{server: "20mbit", browser: "5mbit"} {
		network.run("ip", "-n", h.ns, "link", "set", "eth0", "gso_max_size", "1500")
		network.run("tc", "-n", h.ns, "qdisc", "add", "dev", "eth0", "root", "handle", "1:", "htb", "default", "1")
		network.run("tc", "-n", h.ns, "class", "add", "dev", "eth0", "parent", "1:", "classid", "1:1", "htb", "rate", rate, "quantum", "1514")
		network.run("tc", "-n", h.ns, "qdisc", "add", "dev", "eth0", "parent", "1:1", "pfifo", "limit", "50")
	}
	// Chromium closes its connections when an address changes, as the link-local one does when duplicate detection ends.
	network.run("ip", "netns", "exec", browser.ns, "sh", "-c", "echo 1 >/proc/sys/net/ipv6/conf/eth0/disable_ipv6 || true")
	cert := newCA(t).issue(t, 7, server.ip)

	// visit returns the median time of each kind of small request, in milliseconds, through a proxy from port to port+1.
	visit := func(name string, port int) map[string]float64 {
		site := &busySite{rounds: 3, report: make(chan map[string][]float64, 1)}
		if isBenchmark(t) {
			site.rounds = 15
		}
		serveNode(t, server.listen(t, port+1), site)
		addr := fmt.Sprintf("%s:%d", server.ip, port)
		waittest.Until(t, func() string {
			c, err := browser.dial(t.Context(), "tcp", addr)
			if err != nil {
				return err.Error()
			}
			c.Close()
			return ""
		})
		args := browserCommand(t, "https://"+addr, server.ip).Args
		cmd := browser.command(args[0], args[1:]...)
		cmd.Env = append(os.Environ(), "HOME="+profile(t)) // for the download
		chromium := start(t, cmd)
		defer chromium.kill()
		var times map[string][]float64
		select {
		case times = <-site.report:
		case <-time.After(browserPatience):
			t.Fatalf("%s: the page sent no report", name)
		}
		if site.downloaded.Load() < 1<<20 || site.uploaded.Load() < 1<<18 || site.uploads.Load() > parallelUploads {
			t.Errorf("%s: %d bytes were downloaded, and %d uploaded by %d requests; want at least 1 MiB and 256 KiB, by at most %d requests",
				name, site.downloaded.Load(), site.uploaded.Load(), site.uploads.Load(), parallelUploads)
		}
		medians := map[string]float64{}
		for kind, all := range times {
			slices.Sort(all)
			if all[len(all)-1] >= 10_000 {
				t.Errorf("%s: a %s got no response within 10 s", name, kind)
			}
			medians[kind] = all[len(all)/2]
		}
		t.Logf("%s: fetch %.0f ms, image %.0f ms, WebSocket %.0f ms", name, medians["fetch"], medians["image"], medians["websocket"])
		return medians
	}

	config := filepath.Join(t.TempDir(), "roost.yaml")
	if err := os.WriteFile(config, fmt.Appendf(nil, `
listeners: { web: { address: "%[1]s:8000", tls: { certificates: [ { cert: %[2]q, key: %[3]q } ] } } }
pools: { site: { nodes: [ "%[1]s:8001" ] } }
`, server.ip, cert.cert, cert.key), 0o600); err != nil {
		t.Fatal(err)
	}
	launchCommand(t, server.command(roostBinary(t), "serve", "-c", config), shortDir(t), "").serving(t, 1)
	ours := visit("Roost", 8000)

	peer, _ := nginxCommand(t, fmt.Sprintf(`listen %[1]s:9000 ssl http2; ssl_certificate %[2]s; ssl_certificate_key %[3]s; client_max_body_size 0;
		location / { proxy_pass http://%[1]s:9001; proxy_http_version 1.1; proxy_buffering off; proxy_request_buffering off;
			proxy_set_header Host $http_host; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $http_connection; }`,
		server.ip, cert.cert, cert.key))
	start(t, server.command(peer.Path, peer.Args[1:]...))
	theirs := visit("nginx", 9000)

	measure(t, "fetch/nginx", ours["fetch"]/theirs["fetch"], 2)
	measure(t, "image/nginx", ours["image"]/theirs["image"], 2)
	// nginx has no WebSockets over HTTP/2, so the browser opens another connection for them.
	measure(t, "websocket/nginx-fetch", ours["websocket"]/theirs["fetch"], 2)
}
