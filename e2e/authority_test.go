package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"roost/internal/store"
	"roost/internal/store/dbtest"
	"roost/internal/testkit/waittest"
)

// TestThreeBalancersBootedAtOnceAgreeOnAllTheirNodes configures each balancer with different nodes.
func TestThreeBalancersBootedAtOnceAgreeOnAllTheirNodes(t *testing.T) {
	nodes := strings.Split(nodeList(echoes(t, 10)...), ",")
	ms := newMembers(t, "sqlite", "")
	for i, m := range ms {
		m.nodes = strings.Join(nodes[3*i:3*i+4], ",")
	}
	boot(t, ms...)
	waittest.Until(t, func() string {
		for _, m := range ms { // they may agree on fewer nodes until each has published its list
			if n := len(m.status(t).Pools[0].Nodes); n != 10 {
				return fmt.Sprintf("%s has %d nodes, want 10", m.name, n)
			}
		}
		return apart(t, ms, 0)
	})
	was := ms[0].places(t)
	stayed(t, was, "", ms...)
	l := goRound(t, 100, ms...)
	l.begun(t, 100)
	served(t, l, was, "")
}

// TestARestoredBackupMovesNothing restores an old backup of the shared database while three balancers are running.
func TestARestoredBackupMovesNothing(t *testing.T) {
	restoreBackup(t)
}

func BenchmarkRestoredBackup(b *testing.B) { benchmark(b, restoreBackup) }

func restoreBackup(t testing.TB) {
	db := dbtest.Start(t, dbtest.PostgreSQL)
	url := db.Database()
	ms := newMembers(t, url, nodeList(echoes(t, 5)...))
	boot(t, ms...)
	agree(t, ms)
	ms[0].must(t, "nodes", "weight", "n1", "0.5")
	agree(t, ms)
	yesterday := ms[0].status(t)
	tables := []string{"roost_store", "roost_edits", "roost_tables", "roost_members"}
	for _, table := range tables {
		db.Exec(dbtest.Name(url), fmt.Sprintf("CREATE TABLE backup_%s AS TABLE %[1]s", table))
	}

	ms[1].must(t, "nodes", "weight", "n1", "2")
	ms[2].must(t, "keys", "pin", "/pinned", "n3")
	agree(t, ms)
	was := ms[0].places(t)
	today := ms[0].status(t)
	if today.Pools[0].Digest == yesterday.Pools[0].Digest {
		t.Fatal("the table digest has not changed since the backup, so the restore would test nothing")
	}
	restore := "DO $$ BEGIN "
	for _, table := range tables {
		restore += fmt.Sprintf("DELETE FROM %s; INSERT INTO %[1]s SELECT * FROM backup_%[1]s; ", table)
	}
	db.Exec(dbtest.Name(url), restore+"END $$")
	restored := time.Now()

	l := goRound(t, 100, ms[1:]...)
	var rev int64
	waittest.Until(t, func() string {
		admin := db.Admin(dbtest.Name(url))
		defer admin.Close()
		var manifest string
		if err := admin.QueryRow("SELECT revision, manifest FROM roost_store").Scan(&rev, &manifest); err != nil {
			t.Fatal(err)
		}
		m, err := store.DecodeManifest("the backup", []byte(manifest))
		if err != nil {
			t.Fatal(err)
		}
		if rev <= int64(yesterday.Revision) || m.Tables["default"].String() != today.Pools[0].Digest {
			return fmt.Sprintf("the store has revision %d and epoch %v, want the current table and a revision above %d", rev, m.Epoch, yesterday.Revision)
		}
		return ""
	})
	measureTime(t, "rewritten", time.Since(restored), 5*time.Second)
	agree(t, ms)
	alarms := 0
	for _, m := range ms {
		lines, _, _ := m.stderr.from(0)
		alarms += strings.Count(strings.Join(lines, "\n"), "a backup was restored")
	}
	if alarms == 0 {
		t.Error(`no balancer logged "a backup was restored"`)
	}
	ms[0].kill() // at its restart, it must load the current state
	boot(t, ms[0])
	agree(t, ms)
	l.begun(t, 100)
	for _, m := range ms {
		s := m.status(t)
		if n := m.nodeStatus(t, "n1"); n.Weight != 2 || s.Pools[0].Pins != 1 || s.Pools[0].Digest != today.Pools[0].Digest {
			t.Errorf("%s after the restore: n1 has weight %v, %d pins, table %s; want 2, 1 and %s", m.name, n.Weight, s.Pools[0].Pins, s.Pools[0].Digest, today.Pools[0].Digest)
		}
	}
	served(t, l, was, "")
	stayed(t, was, "", ms...)
}

// TestRestoredLocalDatabaseMovesNoKeys restores the SQLite file of one of three balancers that have no shared store.
func TestRestoredLocalDatabaseMovesNoKeys(t *testing.T) {
	t.Parallel()
	ms := newMembers(t, "sqlite", nodeList(echoes(t, 5)...))
	boot(t, ms...)
	agree(t, ms)
	file := filepath.Join(ms[2].state, "roost.db")
	if code := ms[2].term(t); code != 0 {
		t.Fatalf("exit code after SIGTERM = %d, want 0", code)
	}
	yesterday, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	boot(t, ms[2])
	agree(t, ms)
	ms[1].must(t, "nodes", "weight", "n1", "2")
	ms[2].must(t, "keys", "pin", "/pinned", "n3")
	for _, m := range ms {
		waittest.Until(t, func() string {
			if s := m.status(t); m.nodeStatus(t, "n1").Weight != 2 || s.Pools[0].Pins != 1 {
				return m.name + " has not applied both the new weight of n1 and the pin"
			}
			return ""
		})
	}
	agree(t, ms)
	was := ms[0].places(t)
	ms[2].term(t)
	if err := os.WriteFile(file, yesterday, 0o600); err != nil {
		t.Fatal(err)
	}
	boot(t, ms[2])
	stayed(t, was, "", ms...) // from its first request on
	agree(t, ms)
	stayed(t, was, "", ms...)
	if s := ms[2].status(t); ms[2].nodeStatus(t, "n1").Weight != 2 || s.Pools[0].Pins != 1 {
		t.Errorf("the restored balancer has %d pins and weight %v for n1, want 1 and 2", s.Pools[0].Pins, ms[2].nodeStatus(t, "n1").Weight)
	}
}

// TestBalancersWithDifferentStoresReportIt gives two balancers of one gossip cluster separate databases.
func TestBalancersWithDifferentStoresReportIt(t *testing.T) {
	t.Parallel()
	db := dbtest.Start(t, dbtest.PostgreSQL)
	ms := newMembers(t, "sqlite", nodeList(echoes(t, 3)...))[:2] // "sqlite" gives them a gossip key and each other's addresses
	for _, m := range ms {
		m.store = db.Database()
	}
	boot(t, ms...)
	for i, m := range ms {
		other := ms[1-i].name
		m.stderr.await(t, 1, `"must share one store", naming `+other, func(line string) bool {
			return strings.Contains(line, "must share one store") && strings.Contains(line, other)
		})
		waittest.Until(t, func() string {
			if s := m.status(t).Members; !strings.Contains(s.Summary, other+" uses a different store") {
				return fmt.Sprintf("%s: summary of members = %q, want it to report that %s uses a different store", m.name, s.Summary, other)
			}
			return ""
		})
	}
	served := newClient(t, false)
	get(t, served, ms[0].url("/a"))
	get(t, served, ms[1].url("/a"))
}
