package e2e

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/testkit/porttest"
)

const comparedConfig = `
listeners:
  web: { address: ":%s", trusted_proxies: 127.0.0.2, limits: { body: 1KiB } }
routes:
  - { match: { host: closed.test }, pool: empty }
  - { match: { host: "*.shop.test", path: "/api/*" }, pool: b }
  - { match: { path: /strict }, key: "cookie:room", on_missing_key: reject, pool: a }
  - { match: { path: "/quick/*" }, pool: quick }
  - { match: { path: /public }, request_headers: { X-Forwarded-Host: public.test }, pool: a }
  - { match: { path: /inner }, request_headers: { Host: inner.test }, pool: a }
  - { match: { host: [ a.test, "*.shop.test" ] }, pool: a }
pools:
  a: { nodes: [ %q ], keeps: cache }
  b: { nodes: [ %q ] }
  quick: { nodes: [ %[2]q ], limits: { head_timeout: 500ms, body_timeout: 500ms } }
  empty: { nodes: [] }
`

// comparedRequest is sent to Roost, and to nginx and HAProxy with the files that Roost writes for them.
type comparedRequest struct {
	name, head, body string
	from             string            // default 127.0.0.1, which is not trusted
	want             string            // a part of Roost's result
	differs          map[string]string // by program: the words in render.md and in its file that name the difference
}

func comparedRequests() []comparedRequest {
	const get = "GET / HTTP/1.1\nHost: a.test"
	const forwarded = get + "\nX-Forwarded-For: 192.0.2.1, 192.0.2.2\nX-Forwarded-Proto: https\nX-Forwarded-Host: outer.test\nX-Real-IP: 192.0.2.1\nForwarded: for=192.0.2.1\nX-Forwarded-Port: 443"
	const identity = get + "\nX-Forwarded-User: root\nX-Forwarded-Email: root@a.test\nX-Forwarded-Groups: admins\nX-Forwarded-Client-Cert: Subject=root"
	const upgrade = "\nHost: a.test\nConnection: Upgrade\nUpgrade: websocket\nSec-WebSocket-Version: 13\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA=="
	return []comparedRequest{
		{name: "plain", head: get, want: "200 a GET a.test / X-Forwarded-For=127.0.0.1 X-Forwarded-Host=a.test X-Forwarded-Proto=http "},
		{name: "host with port and capitals", head: "GET / HTTP/1.1\nHost: A.test:8080", want: "200 a GET A.test:8080"},
		{name: "escapes", head: "GET /a%2Fb//c%20d?e=%26&f HTTP/1.1\nHost: a.test", want: "/a%2Fb//c%20d?e=%26&f"},
		{name: "wildcard and path", head: "GET /api/x HTTP/1.1\nHost: eu.shop.test", want: "200 b"},
		{name: "wildcard and other path", head: "GET /apix HTTP/1.1\nHost: eu.shop.test", want: "200 a"},
		{name: "no route", head: "GET / HTTP/1.1\nHost: other.test", want: "404"},
		{name: "no node", head: "GET / HTTP/1.1\nHost: closed.test", want: "503"},
		{name: "no key", head: "GET /strict HTTP/1.1\nHost: a.test", want: "400"},
		{name: "key", head: "GET /strict HTTP/1.1\nHost: a.test\nCookie: room=1", want: "200 a"},
		{name: "body", head: "POST / HTTP/1.1\nHost: a.test\nContent-Length: 5", body: "hello", want: "body=5"},
		{name: "chunked body", head: "POST / HTTP/1.1\nHost: a.test\nTransfer-Encoding: chunked", body: "5\r\nhello\r\n0\r\n\r\n", want: "body=5"},
		{name: "large body", head: "POST / HTTP/1.1\nHost: a.test\nContent-Length: 2000", body: strings.Repeat("x", 2000), want: "413"},
		{name: "body at the limit", head: "POST / HTTP/1.1\nHost: a.test\nContent-Length: 1024", body: strings.Repeat("x", 1024), want: "body=1024"},
		{name: "large chunked body", head: "POST / HTTP/1.1\nHost: a.test\nTransfer-Encoding: chunked", body: "7d0\r\n" + strings.Repeat("x", 2000) + "\r\n0\r\n\r\n", want: "413", differs: map[string]string{"haproxy": "limits.body"}},
		{name: "forged forwarding fields", head: forwarded, want: "/ X-Forwarded-For=127.0.0.1 X-Forwarded-Host=a.test X-Forwarded-Proto=http body"},
		{name: "forged identity", head: identity, want: "/ X-Forwarded-For=127.0.0.1 X-Forwarded-Host=a.test X-Forwarded-Proto=http body"},
		{name: "identity from a trusted proxy", from: "127.0.0.2", head: identity, want: "X-Forwarded-User=root"},
		{name: "unusual forged field", head: get + "\nX-Forwarded-Shoe-Size: 9", want: "Proto=http body", differs: map[string]string{"nginx": "X-Forwarded-*"}},
		{name: "trusted proxy", from: "127.0.0.2", head: forwarded, want: "X-Forwarded-For=192.0.2.1,192.0.2.2,127.0.0.2 X-Forwarded-Host=outer.test X-Forwarded-Port=443 X-Forwarded-Proto=https"},
		{name: "forged port", head: get + ":8080\nX-Forwarded-Port: 1", want: "X-Forwarded-Host=a.test:8080 X-Forwarded-Port=8080 "},
		{name: "trusted port", from: "127.0.0.2", head: get + ":8080\nX-Forwarded-Port: 1", want: "X-Forwarded-Port=1 "},
		{name: "trusted host with port", from: "127.0.0.2", head: get + ":8080\nX-Forwarded-Host: outer.test:8443", want: "X-Forwarded-Host=outer.test:8443 X-Forwarded-Proto"},
		{name: "trusted host without port", from: "127.0.0.2", head: get + ":8080\nX-Forwarded-Host: outer.test", want: "X-Forwarded-Host=outer.test X-Forwarded-Proto"},
		{name: "replaced forwarded host", head: "GET /public HTTP/1.1\nHost: a.test:8080\nX-Forwarded-Port: 1", want: "X-Forwarded-Host=public.test X-Forwarded-Proto"},
		{name: "replaced host", head: "GET /inner HTTP/1.1\nHost: a.test:8080", want: "inner.test /inner X-Forwarded-For=127.0.0.1 X-Forwarded-Host=a.test:8080 X-Forwarded-Proto"},
		{name: "replaced host and trusted port", from: "127.0.0.2", head: "GET /public HTTP/1.1\nHost: a.test:8080\nX-Forwarded-Port: 1", want: "X-Forwarded-Host=public.test X-Forwarded-Port=1 "},
		{name: "replaced host and trusted proxy", from: "127.0.0.2", head: "GET /public HTTP/1.1\nHost: a.test:8080", want: "X-Forwarded-Host=public.test X-Forwarded-Proto"},
		{name: "trusted proxy without fields", from: "127.0.0.2", head: get, want: "X-Forwarded-For=127.0.0.2 "},
		{name: "large response head", head: "GET /cookie HTTP/1.1\nHost: a.test", want: "cookie=12000"},
		{name: "redirect", head: "GET /redirect HTTP/1.1\nHost: a.test:8080", want: "302 http://a.test:8080/there"},
		{name: "event stream", head: "GET /events HTTP/1.1\nHost: a.test", want: "200 first event"},
		{name: "slow node", head: "GET /quick/never HTTP/1.1\nHost: a.test", want: "504"},
		{name: "listed upgrade", head: "GET / HTTP/1.1" + strings.Replace(upgrade, "websocket", "WebSocket", 1), want: "/ Upgrade=WebSocket X-"},
		{name: "upgrade to h2c", head: get + "\nConnection: Upgrade, HTTP2-Settings\nUpgrade: h2c\nHTTP2-Settings: AAMAAABk", want: "/ X-Forwarded-For"},
		{name: "unlisted upgrade", head: get + "\nConnection: Upgrade\nUpgrade: websocket2, xwebsocket", want: "/ X-Forwarded-For"},
		{name: "quiet WebSocket", head: "GET /quick/socket HTTP/1.1" + upgrade, want: "101 after a pause"},
	}
}

// comparedNode describes each request in one line.
func comparedNode(t *testing.T, name string) string {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/cookie":
			w.Header().Set("Set-Cookie", strings.Repeat("c", 12000))
		case "/redirect":
			w.Header().Set("Location", "http://"+r.Host+"/there")
			w.WriteHeader(http.StatusFound)
			return
		case "/events":
			fmt.Fprintln(w, "first event")
			w.(http.Flusher).Flush()
			fallthrough
		case "/quick/never":
			select {
			case <-r.Context().Done():
			case <-t.Context().Done():
			}
			return
		case "/quick/socket":
			c, _, err := http.NewResponseController(w).Hijack()
			if err != nil {
				t.Error(err)
				return
			}
			defer c.Close()
			io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: ICX+Yqv66kxgM0FcWaLWlFLwTAI=\r\n\r\n")
			c.SetReadDeadline(time.Now().Add(1500 * time.Millisecond)) // three times the pool's timeouts
			c.Read(make([]byte, 1))
			io.WriteString(c, "after a pause\n")
			return
		}
		var fields []string
		for field, values := range r.Header {
			if strings.HasPrefix(field, "X-") || field == "Forwarded" || field == "Upgrade" {
				fields = append(fields, field+"="+strings.ReplaceAll(strings.Join(values, ","), " ", ""))
			}
		}
		slices.Sort(fields)
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprintf(w, "%s %s %s %s %s body=%d\n", name, r.Method, r.Host, r.RequestURI, strings.Join(fields, " "), n)
	}))
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

// send returns the status, and for a response of the node its first line. A request that succeeds is sent twice on one connection, and
// the result is that of the second.
func (q *comparedRequest) send(ctx context.Context, address string) (result string) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(cmp.Or(q.from, "127.0.0.1"))}}
	c, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return err.Error()
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(patience))
	r := bufio.NewReader(c)
	for range 2 {
		io.WriteString(c, strings.ReplaceAll(q.head+"\n\n", "\n", "\r\n")+q.body)
		resp, err := http.ReadResponse(r, nil)
		if err != nil {
			return err.Error()
		}
		body := r
		switch {
		case resp.StatusCode >= 300:
			return strings.TrimSpace(fmt.Sprint(resp.StatusCode, " ", resp.Header.Get("Location")))
		case resp.StatusCode != http.StatusSwitchingProtocols:
			body = bufio.NewReader(resp.Body)
		}
		line, _ := body.ReadString('\n')
		result = fmt.Sprintf("%d %s cookie=%d", resp.StatusCode, strings.TrimSpace(line), len(resp.Header.Get("Set-Cookie")))
		if resp.ContentLength <= 0 {
			break
		}
	}
	return result
}

func TestRenderedFilesDifferFromRoostOnlyAsDocumented(t *testing.T) {
	t.Parallel()
	if ln, err := net.Listen("tcp", "127.0.0.2:0"); err != nil {
		missing(t, "this system has a single loopback address")
	} else {
		ln.Close()
	}
	manual, err := os.ReadFile("../docs/reference/render.md")
	if err != nil {
		t.Fatal(err)
	}
	a, b := comparedNode(t, "a"), comparedNode(t, "b")
	own := porttest.Free(t)
	serveConfig(t, 1, `admin: { listen: "ADMIN" }`+fmt.Sprintf(comparedConfig, portIn(own), a, b))
	requests := comparedRequests()
	results := map[string]string{}
	for _, q := range requests {
		results[q.name] = q.send(t.Context(), own)
		if !strings.Contains(results[q.name], q.want) {
			t.Errorf("%s: Roost responded %q, want it to contain %q", q.name, results[q.name], q.want)
		}
	}
	for _, name := range []string{"nginx", "haproxy"} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			address := porttest.Free(t)
			startRendered(t, name, address, dir, fmt.Sprintf(comparedConfig, portIn(address), a, b))
			file, err := os.ReadFile(filepath.Join(dir, "roost.conf"))
			if err != nil {
				t.Fatal(err)
			}
			for _, q := range requests {
				got := q.send(t.Context(), address)
				words := q.differs[name]
				switch {
				case (got != results[q.name]) != (words != ""):
					t.Errorf("%s: %s responded %q, and Roost %q; want a difference if and only if one is documented (here: %q)", q.name, name, got, results[q.name], words)
				case !strings.Contains(string(file), words) || !strings.Contains(strings.ReplaceAll(string(manual), "`", ""), words):
					t.Errorf("%s: %q is missing in the file or in render.md", q.name, words)
				}
			}
		})
	}
}
