package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"roost/internal/store/dbtest"
	"roost/internal/testkit/waittest"
)

// manual holds the shell commands of a section of docs/guide/clusters.md, which a test follows in order.
type manual struct {
	heading  string
	commands []string
}

func readManual(t testing.TB, heading string) *manual {
	t.Helper()
	text, err := os.ReadFile("../docs/guide/clusters.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, found := strings.Cut(string(text), "\n## "+heading+"\n")
	if !found {
		t.Fatalf("docs/guide/clusters.md has no section %q", heading)
	}
	section, _, _ = strings.Cut(section, "\n## ")
	m := &manual{heading: heading}
	shell := false
	for line := range strings.Lines(section) {
		switch line = strings.TrimSpace(line); {
		case strings.HasPrefix(line, "```"):
			shell = line == "```sh"
		case shell:
			m.commands = append(m.commands, line)
		}
	}
	return m
}

// expectNext consumes the next documented command, which must equal command.
func (m *manual) expectNext(t testing.TB, command string) {
	t.Helper()
	if len(m.commands) == 0 || m.commands[0] != command {
		t.Fatalf("docs/guide/clusters.md, %s: the remaining commands are %q, want %q next", m.heading, m.commands, command)
	}
	m.commands = m.commands[1:]
}

func (m *manual) expectEnd(t testing.TB) {
	t.Helper()
	if len(m.commands) > 0 {
		t.Errorf("docs/guide/clusters.md, %s: the test does not cover the commands %q", m.heading, m.commands)
	}
}

// TestDocumentedClusterGrowthAndStoreMigration follows docs/guide/clusters.md under load, from one balancer with a
// local database to three that share one. No request may fail, and no key may move.
func TestDocumentedClusterGrowthAndStoreMigration(t *testing.T) {
	const rate = 200
	db := dbtest.Start(t, dbtest.PostgreSQL)
	ms := newMembers(t, "sqlite", nodeList(echoes(t, 5)...))
	first := ms[0]
	address := ms[0].gossip
	first.gossip = "" // starts without gossip
	boot(t, first)
	first.must(t, "nodes", "weight", "n1", "2")
	first.must(t, "keys", "pin", "/pinned", "n3")
	was := first.places(t)
	l := goRound(t, rate, first)
	l.begun(t, rate)
	allAgree := func(m *member) {
		t.Helper()
		waittest.Until(t, func() string {
			if out := m.must(t, "members"); !strings.Contains(out, "3 members") || !strings.Contains(out, "all agree") {
				return "roost members does not report 3 members that all agree:\n" + out
			}
			return ""
		})
	}

	grow := readManual(t, "From one balancer to three")
	grow.expectNext(t, "roost keygen > /etc/roost/gossip.key")
	for _, m := range ms { // newMembers has generated the key
		if m.key == "" {
			t.Fatalf("%s has no gossip key", m.name)
		}
	}
	first.gossip = address
	first.write(t)
	grow.expectNext(t, "roost upgrade")
	first.upgrade(t)
	boot(t, ms[1:]...)
	grow.expectNext(t, "roost members")
	allAgree(first)
	grow.expectEnd(t)
	stayed(t, was, "", ms...)
	served(t, l, was, "")
	awaitEdits := func() {
		t.Helper()
		for _, m := range ms {
			waittest.Until(t, func() string {
				if s := m.status(t); s.Pools[0].Pins != 1 || m.nodeStatus(t, "n1").Weight != 2 {
					return m.name + " has not applied both the pin and the weight that were set on the first balancer"
				}
				return ""
			})
		}
	}
	awaitEdits()

	l = goRound(t, rate, ms...)
	l.begun(t, rate)
	move := readManual(t, "From gossip to a shared database")
	url := db.Database()
	move.expectNext(t, "roost store copy /var/lib/roost/roost.db postgres://roost:secret@db/roost")
	if _, stderr, code := command(t, patience, "", roostBinary(t), "store", "copy", filepath.Join(first.state, "roost.db"), url); code != 0 {
		t.Fatalf("roost store copy: exit code %d, want 0\n%s", code, stderr)
	}
	move.expectNext(t, "roost upgrade")
	for i, m := range ms {
		m.store = url
		m.write(t)
		m.upgrade(t)
		l.begun(t, rate)
		if out := ms[0].must(t, "members"); i < 2 && !strings.Contains(out, "different store") {
			t.Errorf("with %d of 3 balancers on the new store, roost members does not report a different store:\n%s", i+1, out)
		}
		stayed(t, was, "", ms...)
	}
	move.expectEnd(t)
	allAgree(ms[2])
	awaitEdits()
	ms[1].pinned(t, "/elsewhere", "n1") // goes through the new store
	agree(t, ms)
	l.begun(t, rate)
	served(t, l, was, "")
	stayed(t, was, "", ms...)
	if s := ms[2].status(t); s.Store.Kind != "postgres" || s.Members.Decides != "store" || s.Pools[0].Pins != 2 {
		t.Errorf("the last balancer has store %q, leader election by %s and %d pins; want postgres, store and 2", s.Store.Kind, s.Members.Decides, s.Pools[0].Pins)
	}
}
