package client

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/core"
)

func TestFirstHomesNeedsFewCallsAndKeepsEveryKeyIntact(t *testing.T) {
	homeOf := func(key string) core.NodeID { return core.NodeID(fmt.Sprintf("%x", key)) }
	var calls atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		calls.Add(1)
		if r.Method == http.MethodGet {
			json.NewEncoder(w).Encode(api.Key{Homes: []core.NodeID{homeOf(r.URL.Query().Get("key")), "second"}})
			return
		}
		var body api.Keys
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, api.MaxBody)).Decode(&body); err != nil {
			t.Error(err)
		}
		var homes api.FirstHomes
		for _, key := range body.Keys {
			homes.Nodes = append(homes.Nodes, homeOf(key))
		}
		json.NewEncoder(w).Encode(homes)
	}))
	defer server.Close()
	keys := slices.Repeat([]string{strings.Repeat("<", 1000)}, 30) // JSON escapes each of these bytes
	for i := range 10_000 {
		keys = append(keys, fmt.Sprint("tenant", i))
	}
	keys[5000] = "caf\xe9"
	c, err := New(Options{Address: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	nodes, err := c.FirstHomes(t.Context(), "p", keys)
	if err != nil || !slices.EqualFunc(nodes, keys, func(node core.NodeID, key string) bool { return node == homeOf(key) }) {
		t.Errorf("FirstHomes returned %d nodes and the error %v, want the home of each of %d keys", len(nodes), err, len(keys))
	}
	if calls.Load() > 20 {
		t.Errorf("FirstHomes made %d calls, want at most 20", calls.Load())
	}
}
