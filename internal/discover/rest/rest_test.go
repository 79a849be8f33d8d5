package rest

import (
	"bufio"
	"context"
	"encoding/json"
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
	"testing/synctest"
	"time"

	"roost/internal/format/pki/pkitest"
)

func serve(t *testing.T, h http.HandlerFunc) *Client {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			t.Errorf("the client sent %s %s, want only GET", r.Method, r.URL)
		}
		h(w, r)
	}))
	c := New(Server{URL: s.URL, Header: http.Header{"X-Token": {"secret"}}})
	t.Cleanup(func() { c.Close(); s.CloseClientConnections(); s.Close() })
	return c
}

func TestIncompleteResponseIsAnError(t *testing.T) {
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/good":
			fmt.Fprintf(w, "[%q]", r.Header.Get("X-Token"))
		case "/cut":
			w.Header().Set("Content-Length", "100")
			fmt.Fprint(w, `["a"`)
		case "/elsewhere":
			http.Redirect(w, r, "/good", http.StatusFound)
		case "/refused":
			w.WriteHeader(http.StatusForbidden)
			fmt.Fprint(w, `{"message":"not for you"}`)
		}
	})
	for path, want := range map[string]string{"/good": "", "/cut": "the connection closed before the response was complete", "/elsewhere": "status 302", "/refused": "status 403: not for you"} {
		var got []string
		switch _, err := c.Get(t.Context(), path, time.Minute, &got); {
		case want == "" && (err != nil || len(got) != 1 || got[0] != "secret"):
			t.Errorf("Get(%s) = %q, %v; want [\"secret\"]", path, got, err)
		case want != "" && (err == nil || !strings.Contains(err.Error(), want)):
			t.Errorf("Get(%s) = %v, want an error with %q", path, err, want)
		}
	}
}

func TestStreamReturnsWhenItsResponseEndsOrBreaks(t *testing.T) {
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, `{"a":1}`)
		w.(http.Flusher).Flush()
		switch r.URL.Path {
		case "/cut":
			fmt.Fprint(w, `{"a":`)
			w.(http.Flusher).Flush()
			panic(http.ErrAbortHandler)
		case "/garbled":
			fmt.Fprint(w, "<html>")
		}
	})
	for path, want := range map[string]string{"/ends": "", "/cut": "", "/garbled": "read events: invalid character"} {
		opened := 0
		events := 0
		err := c.Stream(t.Context(), path, time.Minute, func() { opened++ }, func(json.RawMessage) error { events++; return nil })
		if text := fmt.Sprint(err); opened != 1 || events != 1 || (want == "" && err != nil) || !strings.Contains(text, want) {
			t.Errorf("Stream(%s) opened %d times, with %d events and error %v; want 1, 1 and error %q (empty for none)", path, opened, events, err, want)
		}
	}
}

func TestSizeLimitAppliesPerEventNotPerStream(t *testing.T) {
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		for _, size := range []int{maxEvent / 2, maxEvent / 2, maxEvent / 2, 2 * maxEvent} {
			fmt.Fprintf(w, `["%s"]`, strings.Repeat("a", size))
		}
	})
	events := 0
	err := c.Stream(t.Context(), "/", time.Minute, func() {}, func(json.RawMessage) error { events++; return nil })
	if events != 3 || fmt.Sprint(err) != "read events: an event exceeds 4 MiB" {
		t.Errorf("Stream delivered %d events and returned %v, want 3 and \"an event exceeds 4 MiB\"", events, err)
	}
}

// stalling returns a client whose server sends the start of a body, and then nothing. It uses no
// sockets, so it works with a fake clock.
func stalling(t *testing.T, body string) *Client {
	c := New(Server{URL: "http://source.test"})
	t.Cleanup(c.Close)
	c.http.Transport = &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			http.ReadRequest(bufio.NewReader(far))
			fmt.Fprintf(far, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n", len(body), body)
			io.Copy(io.Discard, far)
		}()
		return near, nil
	}}
	return c
}

func TestStalledResponseTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		_, err := stalling(t, `["a`).Get(t.Context(), "/", time.Second, new([]string))
		if took := time.Since(began); err == nil || !strings.Contains(err.Error(), "no complete response within") || took != time.Second {
			t.Errorf("got %v after %v, want a timeout after 1s", err, took)
		}
	})
}

func TestSilentStreamEndsAtItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		var opened, events int
		err := stalling(t, `{"a":1}`).Stream(t.Context(), "/", time.Second, func() { opened++ }, func(json.RawMessage) error { events++; return nil })
		if took := time.Since(began); err != nil || opened != 1 || events != 1 || took != time.Second {
			t.Errorf("Stream opened %d times, with %d events and error %v after %v; want 1, 1 and nil after 1s", opened, events, err, took)
		}
	})
}

func TestTLSFilesReportsDamagedBlocks(t *testing.T) {
	ca := pkitest.New(t, "ca")
	leaf := ca.Issue(t, nil, "a.example")
	write := func(parts ...[]byte) string {
		name := filepath.Join(t.TempDir(), "file.pem")
		if err := os.WriteFile(name, slices.Concat(parts...), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	good := write(leaf.PEM, leaf.KeyPEM)
	damaged := write(leaf.PEM, leaf.KeyPEM, ca.PEM[:100])
	if _, err := TLSFiles(write(ca.PEM), good, good); err != nil {
		t.Errorf("TLSFiles with intact files: %v", err)
	}
	for _, files := range [][3]string{{damaged, good, good}, {"", damaged, good}, {"", good, damaged}} {
		if _, err := TLSFiles(files[0], files[1], files[2]); err == nil || !strings.Contains(err.Error(), damaged+": line ") {
			t.Errorf("TLSFiles(%q) = %v, want an error with the damaged file and a line", files, err)
		}
	}
}
