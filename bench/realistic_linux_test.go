package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMixHasSkewedKeysAndAllSizes(t *testing.T) {
	const n = 100_000
	next := newMix(Case{}).sequence(0)
	keys := map[string]int{}
	sizes := map[[2]int]bool{}
	for range n {
		e := next()
		if path := e.request.head.get(":path"); len(e.want) != bodySize(path) {
			t.Fatalf("the request for %s expects %d bytes, want %d", path, len(e.want), bodySize(path))
		}
		keys[e.request.head.get("x-key")]++
		sizes[[2]int{len(e.request.body), len(e.want)}] = true
	}
	if first := keys[userKey(0)]; len(keys) != mixKeys || len(sizes) != len(mixSizes) || first < n*0.12 || first > n*0.15 {
		t.Errorf("the mix has %d keys, %d sizes and %d requests for the first key; want %d, %d and 12 to 15 %% of %d", len(keys), len(sizes), first, mixKeys, len(mixSizes), n)
	}
}

func TestAccessLogNeedsAJSONLineForEachRequest(t *testing.T) {
	path := filepath.Join(t.TempDir(), "access.log")
	if err := os.WriteFile(path, []byte("{}\nGET /\n{}\n{\"torn"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := checkAccessLog(path, 0, 2); err != nil {
		t.Error(err)
	}
	if err := checkAccessLog(path, 0, 3); err == nil {
		t.Error("checkAccessLog accepted two JSON lines for three requests")
	}
	if err := checkAccessLog(path, int64(len("{}\n")), 2); err == nil {
		t.Error("checkAccessLog counted a line before the offset")
	}
}

func TestUpstreamCountsHealthChecksByProxy(t *testing.T) {
	u := newUpstream()
	get := func(path string) string { return string(u.answer(&upConn{}, request(Case{Path: path}, ""))) }
	for _, port := range []string{"1", "2", "1"} {
		get(pathHealth + port)
	}
	if got := get(pathChecks + "1"); !strings.HasSuffix(got, "\r\n\r\n2") {
		t.Errorf("response with the number of health checks = %q, want a count of 2", got)
	}
}
