package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/coder/websocket"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

func TestUsersFileIsReloadedAfterSwapsAndFaults(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	admin := porttest.Free(t)
	node := newNode(t, inspect("n1"))
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	// mount replaces the file as Kubernetes does for a Secret.
	mount := func(version, password string) {
		must(os.Mkdir(filepath.Join(dir, version), 0o700))
		mustRun(t, dir, program(t, "htpasswd"), "-cbB", "-C", "4", version+"/users", "ann", password)
		must(os.Symlink(version, filepath.Join(dir, "..new")))
		must(os.Rename(filepath.Join(dir, "..new"), filepath.Join(dir, "..data")))
	}
	configure := func(file string) string {
		return files(dir).write(t, "roost.yaml", fmt.Appendf(nil, `
admin: { listen: %q }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { auth: { users: %s } } ]
pools: { app: { nodes: [ %q ] } }
`, admin, file, node))
	}
	mount("v1", "first")
	must(os.Symlink("..data/users", filepath.Join(dir, "users")))
	b := launch(t, 1, admin, "-c", configure("users"))
	await := func(password, want string) {
		t.Helper()
		waittest.Until(t, func() string {
			if got := curl(t, "-u", "ann:"+password, b.url("/")).status; got != want {
				return fmt.Sprintf("GET with the password %q: status %s, want %s", password, got, want)
			}
			return ""
		})
	}
	await("first", "200")

	files(dir).write(t, "roost.yaml", []byte("nonsense: true")) // must not delay changes to users
	mount("v2", "second")
	await("second", "200")
	await("first", "401")

	must(os.Remove(filepath.Join(dir, "v2/users")))
	await("second", "503")
	b.awaitInStatus(t, "Basic auth refuses all users of")
	mount("v3", "third")
	await("third", "200")

	configure("v1/users")
	await("first", "200")
	mustRun(t, dir, program(t, "htpasswd"), "-D", "v1/users", "ann")
	await("first", "401")
}

func TestAuthenticatedUserIsTheKeyAndIsLogged(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	mustRun(t, dir, program(t, "htpasswd"), "-cbB", "-C", "4", "users", "ann", "secret")
	node := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if got := fmt.Sprint(r.Header["X-User"], r.Header["Authorization"]); got != "[ann] []" {
			t.Errorf("the node received X-User and Authorization %s, want [ann] []", got)
		}
		if c, err := websocket.Accept(w, r, nil); err == nil {
			c.Close(websocket.StatusNormalClosure, "")
		}
	}))
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
log: { access: stdout }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { auth: { users: %q }, key: user, request_headers: { X-User: "{user}", Authorization: "" } } ]
pools: { app: { keeps: sessions, nodes: [ %q ] } }
`, filepath.Join(dir, "users"), node))
	curl(t, "-u", "ann:secret", "-H", "X-User: root", b.url("/page"))
	curl(t, "-u", "ann:wrong", b.url("/refused"))
	c, _, err := websocket.Dial(t.Context(), "ws://ann:secret@"+b.addr+"/socket", nil)
	if err != nil {
		t.Fatal(err)
	}
	c.Close(websocket.StatusNormalClosure, "")
	for target, want := range map[string]string{"/page": "ann ann <nil>", "/socket": "ann ann <nil>", "/refused": "<nil> <nil> password_wrong"} {
		if line := b.logLine(t, target); fmt.Sprintf("%v %v %v", line["user"], line["key"], line["reason"]) != want {
			t.Errorf("access log line for %s = %v, want user, key and reason %q", target, line, want)
		}
	}
}
