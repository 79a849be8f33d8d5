package serve

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/golang-jwt/jwt/v5"

	"roost/internal/testkit/porttest"
)

func TestRememberedTokenIsRefusedOnceItsKeyIsReplaced(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	addr := porttest.Free(t)
	file := filepath.Join(t.TempDir(), "secret")
	issue := func(secret string) string {
		if err := os.WriteFile(file, []byte(secret), 0o600); err != nil {
			t.Fatal(err)
		}
		token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{"sub": "alice"}).SignedString([]byte(secret))
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	client := &http.Client{Transport: &http.Transport{}} // keeps its connection across the reload
	defer client.CloseIdleConnections()
	expect := func(what, token string, want int) {
		t.Helper()
		res, err := client.Head("http://" + addr + "/?token=" + token)
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
		if res.StatusCode != want {
			t.Errorf("status for %s = %d, want %d", what, res.StatusCode, want)
		}
	}
	old := issue(strings.Repeat("old key ", 4) + "!")
	lb := start(t, fmt.Sprintf(`listeners: { web: { address: %q } }
routes: [ { key: { from: "jwt:sub", token: "query:token", secret: %q }, on_missing_key: reject } ]
pools: { fn: { keeps: sessions, nodes: [ %s ] } }
`, addr, file, node), testOptions{})
	expect("a new token", old, http.StatusOK)
	expect("a remembered token", old, http.StatusOK)

	current := issue(strings.Repeat("new key ", 4) + "!")
	lb.reloaded()
	expect("a token of the replaced key", old, http.StatusBadRequest)
	expect("a token of the new key", current, http.StatusOK)
}
