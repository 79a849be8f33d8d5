package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/cluster/certs/acmetest"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

const backupConfig = `
listeners:
  web: { address: %q }
  secure: { address: %q, tls: true }
tls: { acme: { directory: %q, ca: %q } }
routes:
  - { match: { host: shop.test }, key: none, pool: sessions }
  - { match: { path: /sessions/* }, key: path, pool: sessions }
  - { key: path, pool: tenants }
pools:
  sessions: { nodes: [ %[5]s ], keeps: sessions, new_keys: by_load }
  tenants: { nodes: [ %[5]s ], keeps: rooms, moves: { when: idle, remember: 12h } }
admin: { listen: %[6]q }
`

// backupMachine has the folders of a machine below one directory.
type backupMachine struct{ etc, state string }

func newBackupMachine(t *testing.T) backupMachine {
	return backupMachine{etc: t.TempDir(), state: shortDir(t)}
}

// run runs a block of the guide in dir. The test itself starts the balancer, as its own user.
func (m backupMachine) run(t *testing.T, dir, block string) {
	script := strings.NewReplacer("/etc/roost", m.etc, "/var/lib/roost", m.state, "roost store", roostBinary(t)+" store",
		"roost:roost", fmt.Sprint(os.Getuid()), "systemctl start roost", "").Replace(block)
	mustRun(t, dir, "sh", "-ec", script)
}

// keysSavedAt returns the time of the last line in the journal of remembered keys, or the zero time if that line is incomplete.
func (m backupMachine) keysSavedAt() time.Time {
	journal, _ := os.ReadFile(filepath.Join(m.state, "choices.journal"))
	var last struct{ Saved time.Time }
	if json.Unmarshal(journal[bytes.LastIndexByte(journal, '\n')+1:], &last) != nil {
		return time.Time{}
	}
	return last.Saved
}

func TestBackupOfTheGuideRestoresABalancer(t *testing.T) {
	t.Parallel()
	_, section, _ := strings.Cut(readText(t, "../docs/guide/operating.md"), "## Backing up and restoring")
	blocks := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, 2)
	if len(blocks) != 2 {
		t.Fatalf("the guide has %d blocks of commands for a backup, want 2", len(blocks))
	}

	authority := acmetest.Start(t, acmetest.Options{})
	web := porttest.Free(t)
	secure := porttest.Free(t)
	admin := porttest.Free(t)
	authority.ValidateAt(web, secure)
	nodes := echoes(t, 3)
	first := newBackupMachine(t)
	config := fmt.Appendf(nil, backupConfig, web, secure, authority.Directory, authority.CAFile, nodeList(nodes[:2]...), admin)
	b := launchIn(t, 2, first.state, admin, "-c", files(first.etc).write(t, "roost.yaml", config))
	waittest.For(t, "the certificate is issued", func() bool {
		_, err := authority.Handshake(secure, "shop.test")
		return err == nil
	})

	client := newClient(t, false)
	nodesOf := func(keys []string) map[string]string {
		found := map[string]string{}
		for _, key := range keys {
			resp, _ := get(t, client, "http://"+web+key)
			if resp.StatusCode != http.StatusOK {
				t.Fatalf("GET %s: status %d, want 200", key, resp.StatusCode)
			}
			found[key] = resp.Header.Get("Node")
		}
		return found
	}
	var keys []string
	for i := range 60 {
		keys = append(keys, fmt.Sprint("/sessions/", i), fmt.Sprint("/tenants/", i))
	}
	before := nodesOf(keys)
	// Without the state, a third of the keys would belong to this node.
	for _, pool := range []string{"sessions", "tenants"} {
		b.must(t, "nodes", "add", "n3="+nodes[2], "--pool", pool, "--wait")
	}
	placed := time.Now()
	extra := 0
	waittest.For(t, "the keys are in the journal", func() bool {
		extra++
		nodesOf([]string{fmt.Sprint("/sessions/extra", extra)}) // only a change is written
		return first.keysSavedAt().After(placed)
	})

	dir := t.TempDir()
	first.run(t, dir, blocks[0][1])
	b.kill()
	client.CloseIdleConnections()
	orders := authority.Orders()

	second := newBackupMachine(t)
	second.etc = first.etc // the file has the same path on both machines
	if err := os.RemoveAll(first.etc); err != nil {
		t.Fatal(err)
	}
	second.run(t, dir, blocks[1][1])
	launchIn(t, 2, second.state, admin, "-c", filepath.Join(second.etc, "roost.yaml"))
	if _, err := authority.Handshake(secure, "shop.test"); err != nil || authority.Orders() != orders {
		t.Errorf("the first handshake has the error %v, after %d new orders; want none of either", err, authority.Orders()-orders)
	}
	fresh := 0
	waittest.For(t, "the added node gets new tenants", func() bool {
		fresh++
		return slices.Contains(slices.Collect(maps.Values(nodesOf([]string{fmt.Sprint("/tenants/new", fresh)}))), "n3")
	})
	for key, node := range nodesOf(keys) {
		if node != before[key] {
			t.Errorf("%s is on %s after the restore, want %s", key, node, before[key])
		}
	}
}
