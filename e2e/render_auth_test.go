package e2e

import (
	"encoding/base64"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
)

func TestRenderedNginxChecksPasswordsLikeRoost(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	node := rulesNode(t)
	admins := filepath.Join(dir, "admins")
	staff := filepath.Join(dir, "staff")
	mustRun(t, dir, program(t, "htpasswd"), "-cbB", "-C", "4", admins, "ann", "secret")
	mustRun(t, dir, program(t, "htpasswd"), "-cbB", "-C", "4", staff, "sam", "other")
	configure := func() (a [3]string, conf string) {
		a = [3]string{porttest.Free(t), porttest.Free(t)}
		return a, fmt.Sprintf(`
listeners: { web: { address: %q }, plain: { address: %q, redirect: https } }
routes:
  - { match: { path: /admin/public/* } }
  - match: { path: [ /admin/*, "/t/{tenant}/(keys|users)" ] }
    auth: { users: %q, realm: "$5 club" }
    key: user
    request_headers: { X-User: "{user}", Authorization: "" }
  - { match: { listener: plain, path: "/{page}" } }
  - { match: { host: staff.test }, auth: { users: %q } }
  - { match: { host: a.test, path: /push/* }, rewrite: /* }
  - { match: { path: "/{page}" } }
  - {}
pools: { app: { keeps: sessions, nodes: [ %q ] } }
`, a[0], a[1], admins, staff, node)
	}
	as := func(credentials string) string {
		return "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(credentials))
	}
	const upgrade = "Connection: Upgrade\nUpgrade: websocket\nSec-WebSocket-Version: 13\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\n"
	ann := as("ann:secret")
	sam := as("sam:other")
	requests := []ruleRequest{
		{target: "/", fields: "X-User: root\nX_User: root", want: "200"},
		{target: "/admin/public/a", want: "200"},
		{target: "/admin/x", want: "401"},
		{target: "/admin/x", fields: as("ann:wrong"), want: "401"},
		{target: "/admin/x", fields: sam, want: "401"},
		{target: "/admin/x", fields: ann + "\nX-User: root", want: "/admin/x X-User=ann"},
		{target: "/admin/x", fields: upgrade, want: "401"},
		{target: "/admin/x", fields: upgrade + ann, want: "/admin/x X-User=ann"},
		{target: "/ADMIN/x", fields: upgrade, want: "401"},
		{target: "/ADMIN/x", fields: ann, want: "200"},
		{target: "/", host: "staff.test", fields: ann, want: "401"},
		{target: "/", host: "staff.test", fields: sam, want: "200"},
		{target: "/admin/public/a", host: "staff.test", want: "200"},
		{target: "/admin/x", host: "staff.test", fields: ann, want: "200"},
		{target: "/ADMIN/x", host: "staff.test", fields: sam, want: "40"}, // needs both files
		{target: "/push/admin/x", want: "401"},
		{target: "/push/admin/x", fields: ann, want: "200"},
		{target: "/push/admin/public/a", want: "200"},
		{target: "/t/a/keys/1", want: "401"},
		{target: "/page", listener: 1, want: "200"},
		{target: "/admin", listener: 1, fields: ann, want: "308"},
		{target: "/ADMIN", listener: 1, want: "308"},
	}
	own, conf := configure()
	serveConfig(t, 1, `admin: { listen: "ADMIN" }`+conf)
	rendered, conf := configure()
	startRendered(t, "nginx", rendered[0], t.TempDir(), conf)
	for _, q := range requests {
		for name, addresses := range map[string][3]string{"Roost": own, "nginx": rendered} {
			if got := q.send(t, addresses); !strings.Contains(got, q.want) || strings.Contains(got, "root") {
				t.Errorf("request %+v to %s: got %q, want %q and no forged user root", q, name, got, q.want)
			}
		}
	}
	challenged := 0
	for _, target := range restrictedSpellings() {
		q := ruleRequest{target: target}
		if !strings.HasPrefix(q.send(t, own), "401") {
			continue
		}
		challenged++
		if got := q.send(t, rendered); !strings.HasPrefix(got, "401") && !strings.HasPrefix(got, "400") {
			t.Errorf("GET %.100s from nginx: got %.100s, want 401 or 400, because Roost requires a password", target, got)
		}
	}
	if challenged < 800 {
		t.Errorf("Roost requires a password for %d spellings, want at least 800", challenged)
	}
}
