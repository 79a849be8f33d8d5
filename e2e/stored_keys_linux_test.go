package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// storedSessions has remembered keys, sessions with the application's cookie, and sessions with Roost's cookie.
const storedSessions = `
pools:
  remembered: { nodes: [ NODES ], health: { probe: none }, keeps: conversations, remember: 24h }
  app: { nodes: [ NODES ], health: { probe: none } }
  own: { nodes: [ NODES ], health: { probe: none } }
routes:
  - { match: { path: /remembered/* }, pool: remembered, key: path }
  - { match: { path: /app/* }, pool: app, key: "cookie:session" }
  - { match: { path: /own/* }, pool: own, key: "cookie:lb", on_missing_key: set_cookie }`

// logIn opens sessions at a path that sets a cookie. A session's node is that of its second request.
func logIn(t *testing.T, m *member, prefix string, count int) (visits []storedVisit) {
	t.Helper()
	client := newClient(t, false)
	defer client.CloseIdleConnections()
	for range count {
		login, _ := get(t, client, m.url(prefix+"/login"))
		if len(login.Cookies()) == 0 {
			t.Fatalf("%s/login has set no cookie", prefix)
		}
		cookie := login.Cookies()[0]
		v := storedVisit{Path: prefix + "/page", Cookie: cookie.Name + "=" + cookie.Value}
		v.Node = v.nodeAt(t, client, m)
		visits = append(visits, v)
	}
	return visits
}

// addStoredNode adds a node to a pool, and waits until new keys reach it.
func addStoredNode(t *testing.T, m *member, pool string, number int) {
	t.Helper()
	m.must(t, "nodes", "add", storedNode(number), "--pool", pool)
	round := 0
	waittest.For(t, fmt.Sprintf("new keys reach n%d", number), func() bool {
		round++
		visits := visitPaths(t, m, fmt.Sprintf("/%s/new-%d-%d-", pool, number, round), 1)
		return visits[0].Node == fmt.Sprint("n", number)
	})
}

// fillSessions leaves some sessions in the file choices, and others only in its journal.
func fillSessions(t *testing.T, f *fixture) {
	m := newStoredMember(t, storedSessions)
	boot(t, m)
	visits := visitPaths(t, m, "/remembered/", storedKeyCount)
	addStoredNode(t, m, "remembered", 4) // the table now differs from the remembered nodes
	visits = slices.Concat(visits, logIn(t, m, "/app", 50), logIn(t, m, "/own", 50))
	if f.since("0.4.0") { // the cookie names its node
		addStoredNode(t, m, "own", 4)
	}
	m.stopCleanly(t)
	if f.since("0.5.0") {
		boot(t, m)
		visits = append(visits, logIn(t, m, "/app", 50)...)
		awaitJournal(t, m)
		m.kill()
	}
	f.keepState(t, m.state)
	f.writeJSON(t, "visits.json", visits)
}

// awaitJournal waits until the journal has all sessions so far. The first write that ends may have begun before the last of
// them, so it waits for two.
func awaitJournal(t *testing.T, m *member) {
	size := func() int {
		text, _ := os.ReadFile(filepath.Join(m.state, "choices.journal")) // missing before the first write
		return len(text)
	}
	for range 2 {
		before := size()
		logIn(t, m, "/app", 1)
		waittest.For(t, "the journal grows", func() bool { return size() > before })
	}
}

func (f *fixture) visits(t *testing.T) (visits []storedVisit) {
	f.readJSON(t, "visits.json", &visits)
	return visits
}

func checkSessions(t *testing.T, f *fixture) {
	m := newStoredMember(t, storedSessions)
	f.restoreState(t, m.state)
	boot(t, m)
	wantSameNodes(t, m, f.visits(t))
	if !f.since("0.4.0") {
		return
	}

	// Roost's cookie names its node, so it also works without the state, and with another table.
	other := newStoredMember(t, strings.ReplaceAll(storedSessions, "NODES", fmt.Sprintf("NODES, %q, %q", storedNode(4), storedNode(5))))
	boot(t, other)
	wantSameNodes(t, other, slices.DeleteFunc(f.visits(t), func(v storedVisit) bool { return v.Path != "/own/page" }))
}

const storedRooms = `
loops: 1 # each loop looks for large groups by itself
routes: [ { match: { path: "/{kind}/{room}" }, key: "{room}", pool: default } ]
pools:
  default: { nodes: [ NODES ], health: { probe: none }, keeps: rooms, moves: { every: "off" } }`

// fillRooms drains a node with open connections, so that the table gets moved slots, and an exception for a large group.
func fillRooms(t *testing.T, f *fixture) {
	m := newStoredMember(t, storedRooms)
	m.bin = roostBinary(t)
	boot(t, m)
	site := &featureSite{members: []*member{m}}
	site.moveGroups(t, m)
	visits := visitPaths(t, m, "/pages/k", storedKeyCount)
	visits = append(visits, storedVisit{Path: "/pages/" + largeRoom, Node: string(m.largeRoomAt(t).Homes[0])})
	m.stopCleanly(t)
	f.keepState(t, m.state)
	f.writeJSON(t, "visits.json", visits)
}

func checkRooms(t *testing.T, f *fixture) {
	m := newStoredMember(t, storedRooms)
	f.restoreState(t, m.state)
	boot(t, m)
	if at := m.largeRoomAt(t); at.Exception != core.MovedGroup.String() {
		t.Errorf("the large room is %+v, want the exception %s", at, core.MovedGroup)
	}
	if f.since("0.12.0") {
		owner := string(m.largeRoomAt(t).Homes[0])
		waittest.For(t, "the sleeping room is listed with its key", func() bool {
			return strings.Contains(m.must(t, "nodes", "groups", owner), " "+largeRoom+"\n")
		})
	}
	wantSameNodes(t, m, f.visits(t))
}

// storedGroups keeps sleeping tenants on their nodes. Only the table records where their data lies, so this version freezes it.
const storedGroups = `
routes: [ { key: path, pool: tenants } ]
pools:
  tenants: { nodes: [ NODES ], health: { probe: none }, keeps: rooms, moves: { when: idle, remember: 8760h } }`

func fillGroups(t *testing.T, f *fixture) {
	config := storedGroups
	if f.since("0.11.0") { // which freezes such a pool, but does not begin one
		config = strings.Replace(config, "8760h", "12h", 1)
	}
	m := newStoredMember(t, config)
	boot(t, m)
	visits := visitPaths(t, m, "/tenants/early-", storedKeyCount/2)
	addStoredNode(t, m, "tenants", 4)
	visits = append(visits, visitPaths(t, m, "/tenants/late-", storedKeyCount/2)...)
	m.stopCleanly(t)
	f.keepState(t, m.state)
	f.writeJSON(t, "visits.json", visits)
}

// checkGroups adds a node before any tenant returns. Either the frozen table or the stored groups must keep the tenants from moving to it.
func checkGroups(t *testing.T, f *fixture) {
	for _, remember := range []string{"8760h", "12h"} {
		m := newStoredMember(t, strings.Replace(storedGroups, "8760h", remember, 1))
		f.restoreState(t, m.state)
		boot(t, m)
		if remember == "8760h" {
			m.must(t, "nodes", "add", storedNode(5))
		} else {
			addStoredNode(t, m, "tenants", 5)
		}
		wantSameNodes(t, m, f.visits(t))
	}
}

const storedData = `
routes: [ { match: { path: "/{tenant}" }, key: "{tenant}", pool: default } ]
pools:
  default: { nodes: [ NODES ], health: { probe: none }, keeps: data, shards: [ n1, n2, n3 ] }`

// fillData pins some tenants to a node that is no shard.
func fillData(t *testing.T, f *fixture) {
	const pinned = 3
	m := newStoredMember(t, storedDataOf(f))
	boot(t, m)
	if !f.since("0.11.0") {
		m.must(t, "nodes", "add", storedNode(4))
		for k := range pinned {
			m.must(t, "keys", "pin", fmt.Sprint("tenant", k), "n4")
		}
	}
	visits := visitPaths(t, m, "/tenant", storedKeyCount)
	if last := visits[pinned-1]; last.Node != "n4" {
		t.Fatalf("the pinned tenant %s is on %s, want n4", last.Path, last.Node)
	}
	m.stopCleanly(t)
	f.keepState(t, m.state)
	f.writeJSON(t, "visits.json", visits)
}

// storedDataOf returns storedData for the release of f. Only 0.10.0 has its pins by command.
func storedDataOf(f *fixture) string {
	if !f.since("0.11.0") {
		return storedData
	}
	return strings.Replace(storedData, "NODES ],", fmt.Sprintf("NODES, %q ], pins: { tenant0: { nodes: n4 }, tenant1: { nodes: n4 }, tenant2: { nodes: n4 } },", storedNode(4)), 1)
}

func checkData(t *testing.T, f *fixture) {
	m := newStoredMember(t, storedDataOf(f))
	f.restoreState(t, m.state)
	boot(t, m)
	wantSameNodes(t, m, f.visits(t))
	if !f.since("0.11.0") {
		m.awaitInStatus(t, "tenant2: { nodes: [ n4 ] }")
	}

	m = newStoredMember(t, strings.Replace(storedDataOf(f), "n1, n2, n3 ]", "n1, n2 ]", 1))
	f.restoreState(t, m.state)
	boot(t, m)
	m.awaitInStatus(t, "layout_changed")
}

// storedTenants has its tenants file in the state directory, so that the fixture keeps it.
const storedTenants = `
routes: [ { match: { path: "/{tenant}" }, key: "{tenant}", pool: default } ]
pools:
  default: { nodes: [ NODES ], health: { probe: none }, keeps: data, tenants: tenants.csv }`

func fillTenants(t *testing.T, f *fixture) {
	m := newStoredMember(t, storedTenants)
	for k := range storedKeyCount {
		m.addLines(t, fmt.Sprintf("tenant%d,n%d\n", k, 1+k%3))
	}
	m.addLines(t, "tenant0,held\ntenant0,n3\n")
	boot(t, m)
	visits := visitPaths(t, m, "/tenant", storedKeyCount)
	m.stopCleanly(t)
	f.keepState(t, m.state)
	f.writeJSON(t, "visits.json", visits)
}

// checkTenants also checks that the record of the accepted lines is in effect.
func checkTenants(t *testing.T, f *fixture) {
	m := newStoredMember(t, storedTenants)
	f.restoreState(t, m.state)
	boot(t, m)
	wantSameNodes(t, m, f.visits(t))

	m = newStoredMember(t, storedTenants)
	f.restoreState(t, m.state)
	files(m.state).write(t, "tenants.csv", []byte("tenant0,n1\n"))
	boot(t, m)
	m.awaitInStatus(t, "tenants_file_failed")
}
