package etcdstore

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestErrorResponsesAreParsedInEveryFormat(t *testing.T) {
	for _, c := range []struct {
		status     int
		text, want string
		away       bool
	}{
		{503, `{"error":"etcdserver: no leader","message":"etcdserver: no leader","code":14}`, noLeader, true},                     // 3.4, 3.5
		{503, `{"code":14,"message":"etcdserver: no leader","details":[]}`, noLeader, true},                                        // 3.6
		{404, `{"error":{"grpc_code":5,"http_code":404,"message":"etcdserver: requested lease not found"}}`, leaseNotFound, false}, // renewing
		{404, `{"error":{"code":5,"message":"etcdserver: requested lease not found"}}`, leaseNotFound, false},                      // 3.6
		{404, "404 page not found\n", noGateway, false},
		{502, "<html>\n<h1>nobody there</h1>", `HTTP status 502: "<html>"`, true},
		{500, strings.Repeat("x", 1<<20), strings.Repeat("x", maxMessage) + `"`, false},
		{500, `{"error":17}`, "HTTP status 500", false},
		{500, "", "HTTP status 500", false},
	} {
		err := readFailure(c.status, []byte(c.text))
		if !hasMessage(err, c.want) || isUnavailable(err) != c.away || isTimeout(err) {
			t.Errorf("%d %.100s is %v; away: %v, hangs: %v", c.status, c.text, err, isUnavailable(err), isTimeout(err))
		}
	}
	for _, err := range []error{readFailure(504, nil), readFailure(500, []byte(`{"message":"context deadline exceeded"}`)), context.DeadlineExceeded} {
		if !isTimeout(err) || isUnavailable(err) {
			t.Errorf("%v: away: %v, hangs: %v", err, isUnavailable(err), isTimeout(err))
		}
	}
	if isUnavailable(nil) || isTimeout(nil) || !isUnavailable(errors.New("connection refused")) {
		t.Error("away(nil), hangs(nil) or not away when nobody accepts")
	}
}

// What answers need not be etcd.
func TestResponsesFromNonEtcdServers(t *testing.T) {
	chunk := make([]byte, 1<<20)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v3/endless":
			for {
				if _, err := w.Write(chunk); err != nil {
					return
				}
			}
		case "/v3/elsewhere":
			http.Redirect(w, r, "/v3/fine", http.StatusTemporaryRedirect)
		case "/v3/fine":
			w.Write([]byte("{}"))
		default:
			w.Write([]byte("hello"))
		}
	}))
	defer s.Close()
	c := newClient(&address{endpoints: []string{s.URL}})
	defer c.http.CloseIdleConnections()
	for path, want := range map[string]string{"endless": "response is larger than", "elsewhere": "HTTP status 307", "hello": "not an etcd response"} {
		if err := c.request(t.Context(), path, struct{}{}, &struct{}{}); !hasMessage(err, want) {
			t.Errorf("%s: %v", path, err)
		}
	}
	if err := c.request(t.Context(), "fine", struct{}{}, &struct{}{}); err != nil {
		t.Error(err)
	}
}
