package e2e

import (
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"roost/internal/testkit/waittest"
)

func TestFileFromHtpasswdWorksWithCurlAndChromium(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, "admins.htpasswd")
	htpasswd := func(args ...string) { mustRun(t, dir, program(t, "htpasswd"), args...) }
	const password = "pä:ss wörd€"
	long := strings.Repeat("0123456789", 10) // bcrypt uses only 72 bytes
	htpasswd("-cbB", file, "ann", password)
	htpasswd("-bB", "-C", "4", file, "jürgen", long)
	b := serveConfig(t, 1, fmt.Sprintf(`
listeners: { web: { address: "127.0.0.1:0" } }
routes:
  - { match: { path: /admin/* }, auth: { users: %q }, key: user }
  - { key: client_ip }
pools: { app: { keeps: sessions, nodes: [ %q ] } }
admin: { listen: ADMIN }
`, file, newNode(t, inspect("n1"))))
	admin := b.url("/admin/")
	statusAs := func(user, password string) string { return curl(t, "-u", user+":"+password, admin).status }

	if c := curl(t, admin); c.status != "401" || !strings.Contains(c.head, "www-authenticate: basic realm=") {
		t.Errorf("GET /admin/ without a password: want 401 with a Basic challenge; got:\n%s", c.head)
	}
	for _, c := range []struct {
		status string
		args   []string
	}{
		{"200", []string{b.url("/public")}},
		{"200", []string{"-u", "ann:" + password, admin}},
		{"200", []string{"-u", "ann:" + password, "--http2-prior-knowledge", admin}},
		{"200", []string{"-u", "ann:" + password, "--anyauth", "-d", "sent again after the 401", admin}},
		{"200", []string{"-u", "jürgen:" + long, admin}},
		{"401", []string{"-u", "ann:wrong", admin}},
		{"401", []string{"-u", "jürgen:" + password, admin}},
		{"401", []string{"-u", "nobody:" + password, admin}},
		{"401", []string{"--path-as-is", b.url("/public/../admin/")}},
	} {
		if got := curl(t, c.args...); got.status != c.status {
			t.Errorf("curl %q: status %s, want %s\n%s", c.args, got.status, c.status, got.verbose)
		}
	}

	// Chromium sends the credentials of a URL only after a challenge, and keeps them for later requests.
	page := startChromium(t).newPrivateTab(t)
	page.open((&url.URL{Scheme: "http", User: url.UserPassword("ann", password), Host: b.addr, Path: "/admin/"}).String())
	if got := pageSeen(page.open(admin + "next")); got.Target != "/admin/next" {
		t.Errorf("Chromium's second request reached the node as %+v, want the target /admin/next", got)
	}

	// The old passwords are cached by now.
	htpasswd("-bB", file, "ann", "changed")
	htpasswd("-bB", file, "bob", "added")
	htpasswd("-D", file, "jürgen")
	waittest.Until(t, func() string {
		got := fmt.Sprint([]string{statusAs("ann", "changed"), statusAs("bob", "added"), statusAs("ann", password), statusAs("jürgen", long)})
		if want := "[200 200 401 401]"; got != want {
			return fmt.Sprintf("the changed, added, old and deleted passwords get %s, want %s", got, want)
		}
		return ""
	})
}
