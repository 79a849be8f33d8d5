package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// newClient returns a client with its own connection pool. With h2c, it uses HTTP/2 with prior knowledge.
func newClient(t testing.TB, h2c bool) *http.Client {
	tr := &http.Transport{MaxIdleConnsPerHost: 4096, DisableCompression: true, Protocols: new(http.Protocols),
		WriteBufferSize: 64 << 10, ReadBufferSize: 64 << 10}
	tr.Protocols.SetUnencryptedHTTP2(h2c)
	tr.Protocols.SetHTTP1(!h2c)
	if !h2c {
		// Under load the transport opens connections that it does not use at once. A listener closes those after its
		// head_timeout of 10 s, and a request must not race with that close.
		tr.IdleConnTimeout = 5 * time.Second
	}
	t.Cleanup(tr.CloseIdleConnections)
	return &http.Client{Transport: tr, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}

// do sends a request, and returns the response with its whole body.
func do(c *http.Client, method, url string, body []byte) (*http.Response, string, error) {
	req, err := http.NewRequest(method, url, bytes.NewReader(body))
	if err != nil {
		return nil, "", err
	}
	resp, err := c.Do(req)
	if err != nil {
		return nil, "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, "", fmt.Errorf("read the response body: %w", err)
	}
	return resp, string(text), nil
}

// statusOf sends a GET request and returns the status code.
func statusOf(t testing.TB, c *http.Client, url string) int {
	t.Helper()
	resp, _, err := do(c, http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode
}

// get sends a GET request and returns the response with its body. The status must be 200.
func get(t testing.TB, c *http.Client, url string) (*http.Response, string) {
	t.Helper()
	resp, text, err := do(c, http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("GET %s: status %s, want 200\n%s", url, resp.Status, text)
	}
	return resp, text
}

// clientOf returns a client that connects to address for every host name.
func clientOf(t testing.TB, address string, dial func(context.Context, string, string) (net.Conn, error)) *http.Client {
	c := newClient(t, false)
	c.Transport.(*http.Transport).DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) { return dial(ctx, network, address) }
	return c
}

func awaitAnswer(t testing.TB, c *http.Client, host string, status int) {
	t.Helper()
	waittest.Within(t, promptly, func() string {
		resp, body, err := do(c, http.MethodGet, "http://"+host, nil)
		if err != nil {
			t.Fatal(err)
		}
		if resp.StatusCode != status {
			return fmt.Sprintf("GET http://%s: status %s, body %q; want %d", host, resp.Status, body, status)
		}
		return ""
	})
}

// askOnce returns the body of a 200, or else the status and the location.
func askOnce(addr, host string, fields ...string) string {
	r, _ := http.NewRequest("GET", "http://"+addr+"/a%20b?c=d", nil)
	r.Host = host
	for _, field := range fields {
		name, value, _ := strings.Cut(field, ": ")
		r.Header.Add(name, value)
	}
	resp, err := (&http.Transport{DisableKeepAlives: true, ResponseHeaderTimeout: patience}).RoundTrip(r)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return strings.TrimSpace(fmt.Sprint(resp.StatusCode, " ", resp.Header.Get("Location")))
	}
	body, _ := io.ReadAll(resp.Body)
	return string(body)
}

// readGreeting returns the bytes that arrive on a new connection before it is closed or reset.
func readGreeting(t testing.TB, addr string) string {
	t.Helper()
	conn, err := net.DialTimeout("tcp", addr, patience)
	if errors.Is(err, syscall.ECONNRESET) {
		return ""
	}
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(patience))
	text, err := io.ReadAll(conn)
	if err != nil && !errors.Is(err, syscall.ECONNRESET) {
		t.Fatal(err)
	}
	return string(text)
}

// responseVia sends a GET with pairs of header names and values, and returns its successful response without the body.
func responseVia(t *testing.T, c *http.Client, url string, fields ...string) *http.Response {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), "GET", url, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(fields); i += 2 {
		r.Header.Set(fields[i], fields[i+1])
	}
	r.Host = r.Header.Get("Host")
	resp, err := c.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("GET %s with %q = %s, want 200", url, fields, resp.Status)
	}
	return resp
}
