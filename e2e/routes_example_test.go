package e2e

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"

	"roost/internal/testkit/porttest"
)

// exampleSite is a balancer that runs a file from examples/, with a stand-in for each node.
type exampleSite struct {
	*balancer
	ca *ca
}

var (
	exampleNode     = regexp.MustCompile(`10\.0\.\d+\.\d+:\d+`)
	exampleListener = regexp.MustCompile(`address: ":\d+"`)
)

// allowLoopback is an edit for serveExample that puts the test's clients into the examples' allow lists.
var allowLoopback = []string{"allow: 10.0.0.0/8", "allow: 127.0.0.0/8"}

// serveExample runs an example on free ports. edits are pairs of old and new text. Each stand-in is named after the address that it
// replaces.
func serveExample(t testing.TB, name string, edits ...string) *exampleSite {
	t.Helper()
	text := readText(t, "../examples", name)
	for i := 0; i < len(edits); i += 2 {
		if !strings.Contains(text, edits[i]) {
			t.Fatalf("examples/%s does not contain %q", name, edits[i])
		}
		text = strings.ReplaceAll(text, edits[i], edits[i+1])
	}
	text = exampleNode.ReplaceAllStringFunc(text, func(addr string) string { return newNode(t, standIn(addr)) })
	listeners := len(exampleListener.FindAllString(text, -1))
	text = exampleListener.ReplaceAllString(text, `address: "127.0.0.1:0"`)

	s := &exampleSite{ca: newCA(t)}
	s.ca.issue(t, 2, "example.com")
	dir := files(t.TempDir())
	admin := porttest.Free(t)
	if err := os.Symlink(s.ca.dir, filepath.Join(string(dir), "certs")); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"sorry.html", "matrix.json"} {
		dir.write(t, name, []byte(readText(t, "../examples", name)))
	}
	file := dir.write(t, "roost.yaml", []byte(text+`admin: { listen: "`+admin+`" }`+"\n"))
	s.balancer = launch(t, listeners, admin, "-c", file)
	return s
}

// standIn returns a node that describes each request, as inspect does. It sends the description of a WebSocket handshake as the first
// message, and then echoes one message. The path /fail returns an error.
func standIn(name string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Server", "stand-in")
		w.Header().Set("Vary", "Accept")
		w.Header().Set("Cache-Control", "public, max-age=60")
		switch {
		case r.URL.Path == "/fail":
			http.Error(w, "the node's own error", http.StatusNotFound)
		case r.Header.Get("Upgrade") == "":
			inspect(name).ServeHTTP(w, r)
		default:
			conn, err := websocket.Accept(w, r, nil)
			if err != nil {
				return
			}
			defer conn.CloseNow()
			wsjson.Write(r.Context(), conn, seen{Node: name, Target: r.RequestURI, Header: r.Header})
			if kind, message, err := conn.Read(r.Context()); err == nil {
				conn.Write(r.Context(), kind, message)
			}
		}
	})
}

// siteClient sends requests for example.com to one listener. Its methods fail the test that created it.
type siteClient struct {
	t      testing.TB
	client *http.Client
	scheme string
	major  int // the HTTP version
}

// client returns a client for a listener. All listeners except "plain" use TLS.
func (s *exampleSite) client(t testing.TB, listener string, major int) *siteClient {
	c := &siteClient{t, clientOf(t, s.addrs[listener], new(net.Dialer).DialContext), "https", major}
	if listener == "plain" {
		c.scheme = "http"
	}
	c.client.Timeout = patience
	tr := c.client.Transport.(*http.Transport)
	tr.TLSClientConfig = s.ca.trust()
	tr.Protocols.SetHTTP1(major == 1)
	tr.Protocols.SetHTTP2(major == 2)
	tr.Protocols.SetUnencryptedHTTP2(major == 2)
	return c
}

// siteResponse is a response with its whole body.
type siteResponse struct {
	*http.Response
	t            testing.TB
	target, body string
}

// get sends the target byte for byte. header holds pairs of names and values.
func (c *siteClient) get(target string, header ...string) siteResponse {
	c.t.Helper()
	u := &url.URL{Scheme: c.scheme, Host: "example.com"}
	u.Opaque, u.RawQuery, _ = strings.Cut(target, "?")
	if strings.HasPrefix(target, "//") { // net/url would take an opaque path like this for a host
		u.Path = u.Opaque
		u.Opaque = ""
	}
	req := &http.Request{Method: http.MethodGet, URL: u, Header: http.Header{}}
	for i := 0; i < len(header); i += 2 {
		req.Header[header[i]] = []string{header[i+1]}
	}
	resp, err := c.client.Do(req)
	if err != nil {
		c.t.Fatalf("GET %s: %v", target, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.ProtoMajor != c.major {
		c.t.Fatalf("GET %s: protocol %s, read error %v; want HTTP/%d and a complete body", target, resp.Proto, err, c.major)
	}
	return siteResponse{resp, c.t, target, string(body)}
}

// expect checks the status, and pairs of header names and values. An empty value means that the header is absent.
func (r siteResponse) expect(status int, header ...string) siteResponse {
	r.t.Helper()
	if r.StatusCode != status {
		r.t.Errorf("GET %s: status %d, want %d\n%.300s", r.target, r.StatusCode, status, r.body)
	}
	expectHeader(r.t, "response to "+r.target, r.Header, header...)
	return r
}

func expectHeader(t testing.TB, label string, h http.Header, pairs ...string) {
	t.Helper()
	for i := 0; i < len(pairs); i += 2 {
		if got := strings.Join(h.Values(pairs[i]), ", "); got != pairs[i+1] {
			t.Errorf("%s: %s is %q, want %q", label, pairs[i], got, pairs[i+1])
		}
	}
}

func (r siteResponse) contains(texts ...string) {
	r.t.Helper()
	for _, text := range texts {
		if !strings.Contains(r.body, text) {
			r.t.Errorf("GET %s: body lacks %q:\n%.600s", r.target, text, r.body)
		}
	}
}

// seen returns the request that the stand-in received.
func (r siteResponse) seen() (s seen) {
	r.t.Helper()
	if err := json.Unmarshal([]byte(r.body), &s); err != nil || s.Node == "" {
		r.t.Fatalf("GET %s did not reach a node: %s\n%.300s", r.target, r.Status, r.body)
	}
	return s
}

// socket opens a WebSocket, exchanges a message, and returns the handshake that the stand-in received.
func (c *siteClient) socket(target string) (s seen) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	conn, _, err := websocket.Dial(ctx, c.scheme+"://example.com"+target, &websocket.DialOptions{HTTPClient: c.client})
	if err != nil {
		c.t.Fatalf("WebSocket %s: %v", target, err)
	}
	defer conn.CloseNow()
	var echoed string
	if wsjson.Read(ctx, conn, &s) != nil || wsjson.Write(ctx, conn, "ping") != nil || wsjson.Read(ctx, conn, &echoed) != nil || echoed != "ping" {
		c.t.Fatalf("WebSocket %s: no echo from node %q", target, s.Node)
	}
	return s
}

// logLine waits for the first line of the access log that contains text.
func (b *balancer) logLine(t testing.TB, text string) (fields map[string]any) {
	t.Helper()
	b.stdout.await(t, 1, "an access log line with "+text, func(line string) bool {
		return strings.Contains(line, text) && json.Unmarshal([]byte(line), &fields) == nil
	})
	return fields
}
