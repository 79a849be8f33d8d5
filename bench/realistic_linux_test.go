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
	keys, sizes := map[string]int{}, map[[2]int]bool{}
	for range n {
		e := next()
		if path := e.request.head.get(":path"); len(e.want) != bodySize(path) {
			t.Fatalf("%s expects %d bytes", path, len(e.want))
		}
		keys[e.request.head.get("x-key")]++
		sizes[[2]int{len(e.request.body), len(e.want)}] = true
	}
	if first := keys[userKey(0)]; len(keys) != mixKeys || len(sizes) != len(mixSizes) || first < n*0.12 || first > n*0.15 {
		t.Errorf("%d keys, %d sizes, %d requests for the first key", len(keys), len(sizes), first)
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
		t.Error("two lines of JSON pass for three requests")
	}
	if err := checkAccessLog(path, int64(len("{}\n")), 2); err == nil {
		t.Error("a line of an earlier run is counted")
	}
}

func TestUpstreamCountsHealthChecksByProxy(t *testing.T) {
	u := newUpstream()
	get := func(path string) string { return string(u.answer(&upConn{}, request(Case{Path: path}, ""))) }
	for _, port := range []string{"1", "2", "1"} {
		get(pathHealth + port)
	}
	if got := get(pathChecks + "1"); !strings.HasSuffix(got, "\r\n\r\n2") {
		t.Errorf("%q, want a count of 2", got)
	}
}
