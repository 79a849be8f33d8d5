package e2e

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

func TestLLMExampleRequiresItsAPIKeyOnceEnabled(t *testing.T) {
	t.Parallel()
	var served atomic.Int64
	server := newNode(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/health" {
			served.Add(1)
		}
	}))
	s := serveExample(t, "llm.yaml", "dns:big.internal:8000", server, "dns:small.internal:8000", server,
		"      headers: &api_key {}\n", "", "# headers: &api_key", "headers: &api_key", "# - { name: wrong-api-key", "- { name: wrong-api-key", "${API_KEY}", "secret")
	client := newClient(t, false)
	expect := func(call, authorization string, want int) {
		t.Helper()
		method, rest, _ := strings.Cut(call, " ")
		path, body, _ := strings.Cut(rest, " ")
		req, err := http.NewRequest(method, s.url(path), strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		if authorization != "" {
			req.Header.Set("Authorization", authorization)
		}
		resp, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("%s with Authorization %q: status %d, want %d", call, authorization, resp.StatusCode, want)
		}
	}

	calls := map[string]int{
		"GET /v1/models": 200, "GET /api/tags": 200, "HEAD /": 200, "GET /api/version": 200, "GET /api/ps": 200,
		`POST /v1/chat/completions {"model": "big"}`:   200,
		`POST /api/chat {"model": "small:latest"}`:     200,
		`POST /api/show {"name": "big"}`:               200,
		`POST /api/show {"name": "small"}`:             200,
		`POST /v1/chat/completions {"model": "other"}`: 404,
		`POST /api/chat {"model": "other"}`:            404,
	}
	for call := range calls {
		for _, authorization := range []string{"", "Bearer", "Bearer wrong", "Bearer secret2", "Bearer SECRET"} {
			expect(call, authorization, http.StatusUnauthorized)
		}
	}
	expect(`POST /api/pull {"model": "big"}`, "Bearer secret", http.StatusUnauthorized)
	if n := served.Load(); n != 0 {
		t.Errorf("the server received %d of the refused requests, want 0", n)
	}
	for call, status := range calls {
		expect(call, "Bearer secret", status)
	}
	expect("OPTIONS /v1/chat/completions", "", http.StatusOK)
}
