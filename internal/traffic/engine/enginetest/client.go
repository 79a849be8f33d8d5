package enginetest

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

// Get sends a GET request, and returns the response and its whole body.
func Get(t testing.TB, c *http.Client, url string) (*http.Response, string) {
	t.Helper()
	res, err := c.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return res, string(b)
}

// Client returns an HTTP client that keeps its connections until the test ends.
func Client(t testing.TB) *http.Client {
	tr := &http.Transport{}
	t.Cleanup(tr.CloseIdleConnections)
	return &http.Client{Transport: tr}
}

// Dial connects to the proxy. The connection is closed when the test ends.
func (p *Proxy) Dial() *Conn {
	p.T.Helper()
	c, err := net.Dial("tcp", p.Addr)
	if err != nil {
		p.T.Fatal(err)
	}
	p.T.Cleanup(func() { c.Close() })
	return Guard(c)
}

// Send writes raw bytes to a new connection, and returns the connection and a reader for its
// responses.
func (p *Proxy) Send(raw string) (*Conn, *bufio.Reader) {
	p.T.Helper()
	c := p.Dial()
	if _, err := io.WriteString(c, raw); err != nil {
		p.T.Fatal(err)
	}
	return c, bufio.NewReader(c)
}

// ReadAnswer reads one response and its body. method is the request's method.
func ReadAnswer(t testing.TB, br *bufio.Reader, method string) (*http.Response, string) {
	t.Helper()
	res, err := http.ReadResponse(br, &http.Request{Method: method})
	if err != nil {
		t.Fatalf("reading the response: %v", err)
	}
	b, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatalf("reading the response's body: %v (after %q)", err, b)
	}
	return res, string(b)
}

// CRLF joins lines into a message head, including the final empty line.
func CRLF(lines ...string) string { return strings.Join(lines, "\r\n") + "\r\n\r\n" }

// RoundTrip sends another request on a connection and summarizes the result: the status code, followed by
// " close" if the response closes the connection, or "ended" if there was no response.
func RoundTrip(t testing.TB, c net.Conn, br *bufio.Reader) string {
	io.WriteString(c, CRLF("GET /ok HTTP/1.1", "Host: h"))
	res, err := http.ReadResponse(br, nil)
	if err != nil {
		return "ended"
	}
	body, err := io.ReadAll(res.Body)
	if err != nil {
		t.Errorf("reading the response's body: %v", err)
	}
	got := fmt.Sprint(res.StatusCode)
	if res.StatusCode == 503 && !strings.Contains(string(body), "listener_retired") {
		t.Errorf("the 503 has the body %q, want the code listener_retired", body)
	}
	if res.Close {
		got += " close"
		Ended(t, br)
	}
	return got
}

// Ended checks that the connection closes cleanly without further bytes.
func Ended(t testing.TB, br *bufio.Reader) {
	t.Helper()
	if b, err := io.ReadAll(br); err != nil || len(b) > 0 {
		t.Errorf("read %q, error %v; want the connection to close cleanly without more bytes", b, err)
	}
}
