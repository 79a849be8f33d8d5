package rest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func serve(t *testing.T, h http.HandlerFunc) *Client {
	t.Helper()
	s := httptest.NewServer(h)
	c := New(Server{URL: s.URL, Header: http.Header{"X-Token": {"secret"}}})
	t.Cleanup(func() { c.Close(); s.CloseClientConnections(); s.Close() })
	return c
}

func TestIncompleteResponseIsAnError(t *testing.T) {
	ended := make(chan struct{})
	defer close(ended)
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/good":
			fmt.Fprintf(w, "[%q]", r.Header.Get("X-Token"))
		case "/slow":
			fmt.Fprint(w, `["a`)
			w.(http.Flusher).Flush()
			select {
			case <-ended:
			case <-r.Context().Done():
			}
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
	for path, want := range map[string]string{"/good": "", "/slow": "no complete response within", "/cut": "the connection closed before the response was complete", "/elsewhere": "status 302", "/refused": "status 403: not for you"} {
		limit := time.Minute
		if path == "/slow" {
			limit = 50 * time.Millisecond
		}
		var got []string
		switch _, err := c.Get(t.Context(), path, limit, &got); {
		case want == "" && (err != nil || len(got) != 1 || got[0] != "secret"):
			t.Errorf("%s: %q, %v", path, got, err)
		case want != "" && (err == nil || !strings.Contains(err.Error(), want)):
			t.Errorf("%s: %v; want %s", path, err, want)
		}
	}
}

func TestAStreamThatBreaksEnds(t *testing.T) {
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, `{"a":1}`)
		w.(http.Flusher).Flush()
		switch r.URL.Path {
		case "/cut":
			fmt.Fprint(w, `{"a":`)
			w.(http.Flusher).Flush()
			panic(http.ErrAbortHandler)
		case "/silent":
			<-r.Context().Done()
		case "/garbled":
			fmt.Fprint(w, "<html>")
		}
	})
	for path, want := range map[string]string{"/ends": "", "/cut": "", "/silent": "", "/garbled": "read events: invalid character"} {
		limit := time.Minute
		if path == "/silent" {
			limit = time.Second // the first event must come before
		}
		opened, events := 0, 0
		err := c.Stream(t.Context(), path, limit, func() { opened++ }, func(json.RawMessage) error { events++; return nil })
		if text := fmt.Sprint(err); opened != 1 || events != 1 || want == "" && err != nil || !strings.Contains(text, want) {
			t.Errorf("%s: opened %d times, %d events, %v", path, opened, events, err)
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
		t.Errorf("%d events, %v", events, err)
	}
}
