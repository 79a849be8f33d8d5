package e2e

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	_ "modernc.org/sqlite"

	"roost/internal/admin/api"
	"roost/internal/testkit/waittest"
)

// awaitConnections waits until the first listener has n connections open.
func (b *balancer) awaitConnections(t testing.TB, n int64) {
	t.Helper()
	waittest.Until(t, func() string {
		if got := b.status(t).Listeners[0].Connections; got != n {
			return fmt.Sprintf("the listener has %d open connections, want %d", got, n)
		}
		return ""
	})
}

// keyAt returns the homes of a key as JSON. It calls the API directly, which is cheaper than running the command line.
func (b *balancer) keyAt(t testing.TB, key string) string {
	t.Helper()
	code, _, body := b.ask(t, "/api/v1/pools/default/keys/where?key="+key)
	if code != 200 {
		t.Fatalf("GET keys/where for %s: status %d, want 200\n%s", key, code, body)
	}
	return body
}

func openDB(t *testing.T, file string) *sql.DB {
	t.Helper()
	db, err := sql.Open("sqlite", file)
	if err != nil {
		t.Fatal(err)
	}
	return db
}

// awaitHeir waits until heir has all the keys that old had, and no other key has moved.
func awaitHeir(t *testing.T, b *balancer, before homes, old, heir string) {
	t.Helper()
	if !slices.Contains(before[:], old) {
		t.Fatalf("node %s had no keys: %v", old, before)
	}
	waittest.Until(t, func() string {
		for k, got := range b.places(t) {
			want := before[k]
			if want == old {
				want = heir
			}
			if got != want {
				return fmt.Sprintf("key %d was on %s and is on %s, want %s", k, before[k], got, want)
			}
		}
		return ""
	})
}

// homes returns the homes of 50 keys, for comparison.
func (b *balancer) homes(t testing.TB) (homes string) {
	t.Helper()
	for i := range 50 {
		var k api.Key
		if err := json.Unmarshal([]byte(b.keyAt(t, fmt.Sprintf("/r/f%d", i))), &k); err != nil || len(k.Homes) == 0 {
			t.Fatalf("keys/where for /r/f%d = %+v, %v; want at least one home", i, k, err)
		}
		homes += fmt.Sprint(k.Homes)
	}
	return homes
}

func (b *balancer) awaitInStatus(t *testing.T, text string) {
	t.Helper()
	waittest.Within(t, promptly, func() string {
		if out, errs, _ := b.roost(t, "status"); !strings.Contains(out, text) {
			return fmt.Sprintf("roost status lacks %q:\n%s%s", text, out, errs)
		}
		return ""
	})
}
