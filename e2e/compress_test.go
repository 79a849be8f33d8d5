package e2e

import (
	"cmp"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// compressibleScript returns 1 MiB of JavaScript, which is too large to be compressed in one piece.
func compressibleScript() string {
	r := rand.New(rand.NewPCG(1, 0))
	var b strings.Builder
	for b.Len() < 1<<20 {
		fmt.Fprintf(&b, "function f%d(a) { return a.item%d + %q }\n", b.Len(), r.IntN(1000), strings.Repeat("abcd", r.IntN(5)))
	}
	return b.String()
}

// serveCompressing starts a balancer that compresses on the listeners clear and secret.
func serveCompressing(t *testing.T, node, routes string) (*balancer, *ca) {
	issuer := newCA(t)
	cert := issuer.issue(t, 7, "localhost", "127.0.0.1")
	return serveConfig(t, 2, fmt.Sprintf(`
listeners:
  clear: { address: "127.0.0.1:0", compress: true }
  secret: { address: "127.0.0.1:0", compress: true, tls: { certificates: [ { cert: %q, key: %q } ] } }
pools: { app: { nodes: [ %q ] } }
routes: [ %s { pool: app } ]
admin: { listen: "ADMIN" }
`, cert.cert, cert.key, node, routes)), issuer
}

func TestClientsReadCompressedResponses(t *testing.T) {
	t.Parallel()
	script := compressibleScript()
	file := filepath.Join(t.TempDir(), "own.js")
	if err := os.WriteFile(file, []byte(script[:500_000]), 0o600); err != nil {
		t.Fatal(err)
	}
	node := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/plain")
		w.Header().Set("ETag", `"v1"`)
		w.Header().Set("Cache-Control", "no-cache")
		switch filepath.Base(r.URL.Path) {
		case "dies":
			io.WriteString(w, script)
			panic(http.ErrAbortHandler)
		case "script":
			http.ServeContent(w, r, "", time.Time{}, strings.NewReader(script))
		}
	}))
	b, issuer := serveCompressing(t, node, fmt.Sprintf("{ match: { path: /own }, respond: { file: %q } },", file))
	clear := "http://" + b.addrs["clear"]
	secret := "https://" + b.addrs["secret"]

	t.Run("curl", func(t *testing.T) {
		for _, version := range []string{"1.1", "2"} {
			for _, coding := range []string{"gzip", "zstd"} {
				args := []string{"--compressed", "--http" + version, "--cacert", issuer.file, "-H", "Accept-Encoding: " + coding}
				for path, want := range map[string]string{"/script": script, "/own": script[:500_000]} {
					got := curl(t, append(args, secret+path)...)
					if got.code != 0 || got.version != version || got.body != want || !strings.Contains(got.head, "content-encoding: "+coding) {
						t.Errorf("curl %s as %s over HTTP/%s: got %d bytes, want success with that coding and version, and the original %d bytes\n%s",
							path, coding, version, len(got.body), len(want), got.verbose)
					}
				}
				if got := curl(t, append(args, secret+"/dies")...); got.code == 0 {
					t.Errorf("curl of a truncated %s response over HTTP/%s succeeded, want an error", coding, version)
				}
			}
		}
	})

	t.Run("Go", func(t *testing.T) { // net/http accepts only gzip by default; the engine's tests cover zstd
		for _, h2c := range []bool{false, true} {
			client := newClient(t, h2c)
			client.Transport.(*http.Transport).DisableCompression = false
			if res, body := get(t, client, clear+"/script"); !res.Uncompressed || body != script {
				t.Errorf("GET /script over %s: %d bytes, decompressed: %t; want the original %d bytes, decompressed", res.Proto, len(body), res.Uncompressed, len(script))
			}
			if _, _, err := do(client, "GET", clear+"/dies", nil); err == nil {
				t.Errorf("GET of a truncated response (HTTP/2: %t) succeeded, want an error", h2c)
			}
		}
	})

	t.Run("Chromium", func(t *testing.T) {
		tab := startChromium(t).newTab(t)
		for protocol, origin := range map[string]string{"http/1.1": clear, "h2": secret} {
			tab.open(origin + "/")
			for _, coding := range []string{"gzip", "zstd"} {
				tab.call("Network.enable", cdp{}, nil)
				tab.call("Network.setExtraHTTPHeaders", cdp{"headers": cdp{"Accept-Encoding": coding}}, nil)
				var got struct {
					Text, Cached, Coding, Protocol string
					Revalidated, Truncated         bool
				}
				tab.eval(fmt.Sprintf(`(async () => {
					const url = location.origin + "/%s/script", res = await fetch(url);
					const text = await res.text(), cached = await (await fetch(url)).text();
					while (performance.getEntriesByName(url).length < 2) await new Promise(done => setTimeout(done, 10));
					const [first, second] = performance.getEntriesByName(url);
					return { text, cached, coding: res.headers.get("content-encoding"), protocol: first.nextHopProtocol,
						revalidated: second.transferSize > 0 && second.transferSize < 1000,
						truncated: await fetch("/dies").then(r => r.text()).then(() => false, () => true) };
				})()`, coding), &got)
				cacheable := origin == clear // Chromium caches nothing from a site with an untrusted certificate
				if got.Text != script || got.Cached != script || got.Coding != coding || got.Protocol != protocol || (cacheable && !got.Revalidated) || !got.Truncated {
					t.Errorf("fetch as %s over %s: %d and %d bytes as %q over %s, revalidated: %t, truncation detected: %t; want %d bytes twice, %t and true",
						coding, protocol, len(got.Text), len(got.Cached), got.Coding, got.Protocol, got.Revalidated, got.Truncated, len(script), cacheable)
				}
			}
		}
	})

	waittest.Until(t, func() string {
		_, _, metrics := b.ask(t, "/metrics")
		if !strings.Contains(metrics, "roost_compression_busy_total 0\n") || strings.Contains(metrics, `roost_compressed_responses_total{coding="gzip"} 0`) {
			return "want roost_compression_busy_total at 0, and roost_compressed_responses_total above 0 for gzip"
		}
		return ""
	})
}

// exactTagServer is a node.js server that compares If-None-Match exactly, as many small servers do.
const exactTagServer = `
const [address, file] = process.argv.slice(1), body = require("fs").readFileSync(file), [host, port] = address.split(":");
require("http").createServer((req, res) => {
	const status = req.headers["if-none-match"] === '"v1"' ? 304 : 200;
	res.writeHead(status, { "Content-Type": "text/javascript", "Content-Length": body.length, ETag: '"v1"' }).end(body);
}).listen(port, host);`

func TestCompressedResponsesAreRevalidatedByRealServers(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	script := compressibleScript()
	file := filepath.Join(dir, "app.js")
	if err := os.WriteFile(file, []byte(script), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, startNode := range map[string]func(*testing.T) string{
		"nginx": func(t *testing.T) string { return startNginxWith(t, "listen ADDRESS; root "+dir+";").addr },
		"Go":    func(t *testing.T) string { return newNode(t, http.FileServer(http.Dir(dir))) },
		"node.js": func(t *testing.T) string {
			addr := porttest.Free(t)
			start(t, exec.Command(program(t, "node"), "-e", exactTagServer, addr, file)).listens(t, addr)
			return addr
		},
	} {
		t.Run(name, func(t *testing.T) {
			b, _ := serveCompressing(t, startNode(t), "")
			url := "http://" + b.addrs["clear"] + "/app.js"
			first := curl(t, "--compressed", url)
			if first.body != script || !strings.Contains(first.head, "content-encoding: zstd") || strings.Contains(first.head, "accept-ranges") {
				t.Fatalf("GET /app.js: %d bytes, want the original %d, as zstd and without Accept-Ranges\n%s", len(first.body), len(script), first.verbose)
			}
			received := func(c curlResult, field string) string {
				_, rest, _ := strings.Cut(strings.ReplaceAll(c.verbose, "< Etag:", "< ETag:"), "< "+field+": ")
				value, _, _ := strings.Cut(rest, "\r")
				return value
			}
			tag := received(first, "ETag")
			condition := "If-None-Match: "
			validator := tag
			if name == "Go" { // Go's file server sends no ETag
				condition = "If-Modified-Since: "
				validator = received(first, "Last-Modified")
			} else if !strings.HasSuffix(tag, `-roost-zstd"`) {
				t.Errorf("ETag of the compressed response = %s, want the suffix -roost-zstd", tag)
			}
			second := curl(t, "--compressed", "-H", condition+validator, url)
			if second.status != "304" || second.code != 0 || received(second, "ETag") != tag || received(second, "Vary") != "Accept-Encoding" {
				t.Errorf("conditional GET: want 304 with the ETag %q and Vary: Accept-Encoding; got:\n%s", tag, second.verbose)
			}
			resumed := curl(t, "--compressed", "-r", "5-", "-H", "If-Range: "+cmp.Or(tag, `"other"`), url)
			if resumed.status != "200" || resumed.body != script || strings.Contains(resumed.head, "content-encoding") {
				t.Errorf("range request with the compressed copy's tag in If-Range: want 200 and the whole body, uncompressed; got:\n%s", resumed.verbose)
			}
		})
	}
}

func TestRenderedFilesCompress(t *testing.T) {
	t.Parallel()
	script := compressibleScript()[:10_000]
	node := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", r.URL.Query().Get("type"))
		io.WriteString(w, script)
	}))
	for name, routes := range map[string]string{"nginx": "{ match: { path: /off }, compress: false, pool: app },", "haproxy": ""} {
		t.Run(name, func(t *testing.T) {
			addr := porttest.Free(t)
			startRendered(t, name, addr, t.TempDir(), fmt.Sprintf(`
listeners: { web: { address: %q, compress: true } }
pools: { app: { nodes: [ %q ] } }
routes: [ %s { pool: app } ]`, addr, node, routes))
			for target, want := range map[string]bool{"/?type=text/html": true, "/?type=application/json": true, "/?type=image/png": false,
				"/?type=text/event-stream": false, "/off?type=text/html": routes == ""} {
				if got := curl(t, "--compressed", "http://"+addr+target); got.body != script || strings.Contains(got.head, "content-encoding: gzip") != want {
					t.Errorf("GET %s: want the original body, with gzip: %t; got:\n%s", target, want, got.verbose)
				}
			}
		})
	}
}
