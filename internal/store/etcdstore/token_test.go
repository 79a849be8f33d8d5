package etcdstore

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"roost/internal/store/etcdtest"
	"roost/internal/testkit/waittest"
)

func TestTokenFromBeforeARestoreIsReplaced(t *testing.T) {
	t.Parallel()
	a, err := parse(etcdtest.Start(t).URL())
	if err != nil {
		t.Fatal(err)
	}
	a.user = "root"
	a.password = "secret"
	c := newClient(a)
	defer c.http.CloseIdleConnections()
	for _, call := range []struct {
		path string
		body map[string]string
	}{
		{"auth/user/add", map[string]string{"name": a.user, "password": a.password}},
		{"auth/role/add", map[string]string{"name": "root"}},
		{"auth/user/grant", map[string]string{"user": a.user, "role": "root"}},
		{"auth/enable", map[string]string{}},
	} {
		if err := c.request(t.Context(), call.path, call.body, new(any)); err != nil {
			t.Fatal(call.path, err)
		}
	}
	c.token = "token.1000000" // with a log index that this etcd has not reached
	read := func(timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		return c.request(ctx, "kv/range", map[string][]byte{"key": []byte("a")}, new(any))
	}
	c.answeredAt = c.answeredAt.Add(-maxTimeout)
	if err := read(firstTimeout); !isTimeout(err) {
		t.Fatalf("request with the old token = %v, want a timeout", err)
	}
	if err := read(waittest.HangTimeout); err != nil {
		t.Errorf("next request = %v, want nil", err)
	}
}

func TestTokenOutlastsASlowRequest(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v3/slow" {
			w.WriteHeader(http.StatusGatewayTimeout)
		}
		w.Write([]byte("{}"))
	}))
	defer s.Close()
	c := newClient(&address{endpoints: []string{s.URL}, user: "roost"})
	defer c.http.CloseIdleConnections()
	c.token = "token.1"
	if err := c.request(t.Context(), "fast", struct{}{}, &struct{}{}); err != nil {
		t.Fatal(err)
	}
	if err := c.request(t.Context(), "slow", struct{}{}, &struct{}{}); !isTimeout(err) {
		t.Fatalf("slow request = %v, want a timeout", err)
	}
	if c.token == "" {
		t.Error("the token was dropped, although etcd had just accepted it")
	}
}
