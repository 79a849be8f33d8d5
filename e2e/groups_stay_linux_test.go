package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// TestGroupsStayWithTheirBrokers pauses and restarts brokers, with and without a drain. Every group must end on its original broker,
// even in a pool that rebalances.
func TestGroupsStayWithTheirBrokers(t *testing.T) {
	t.Parallel()
	t.Run("default", func(t *testing.T) { t.Parallel(); restartBrokers(t, "", "--force") })
	t.Run("when_needed", func(t *testing.T) { t.Parallel(); restartBrokers(t, "needed") })
}

func restartBrokers(t *testing.T, when string, drainFlags ...string) {
	s := startGroups(t, groupsSetup{nodes: 3, mosquitto: true, when: when, grace: 30 * time.Second})
	s.startDevices(t, groupNames(0, 30), 3, "paho") // uneven, so that a rebalance would move some
	before := s.settle(t)
	began, _ := before.homes()
	check := func(after string) {
		t.Helper()
		if homes, _ := s.settle(t).homes(); !maps.Equal(homes, began) {
			t.Fatalf("after %s, the groups are on %v, want their original nodes %v", after, homes, began)
		}
	}
	awaitGrace := func(node string) {
		t.Helper()
		for _, m := range s.members {
			waittest.Until(t, func() string {
				if n := loadOf(m.status(t), node); n.Unhealthy != core.UnhealthyInGrace {
					return fmt.Sprintf("%s reports %+v for node %s, want it unhealthy and in its grace period", m.name, n, node)
				}
				return ""
			})
		}
	}

	broker := s.servers["n1"][1]
	broker.signal(t, syscall.SIGSTOP)
	awaitGrace("n1")
	broker.signal(t, syscall.SIGCONT)
	s.awaitCluster(t)
	check("a pause")
	reconnects(t, before, s.roll(), ifMoved(0))

	s.killServer("n3")
	awaitGrace("n3")
	s.startServer(t, "n3")
	s.awaitCluster(t)
	check("a restart")

	for _, node := range []string{"n1", "n2", "n3"} {
		s.drain(t, node, drainFlags...)
		s.killServer(node)
		s.startServer(t, node)
		s.members[0].must(t, "nodes", "undrain", node)
		s.awaitDevicesAt(t, node)
	}
	check("a rolling restart")
}

func loadOf(s core.Status, node string) core.NodeLoad {
	for _, n := range s.Pools[0].Moves.Nodes {
		if string(n.ID) == node {
			return n
		}
	}
	return core.NodeLoad{}
}

// lineNode answers each line with its name. While it is full it closes new connections, as mosquitto does without descriptors.
type lineNode struct {
	addr  string
	full  atomic.Bool
	crash func() // closes the listener and all connections
}

func startLineNode(t *testing.T, name string) *lineNode {
	ln := listenOn(t, "127.0.0.1:0")
	n := &lineNode{addr: ln.Addr().String()}
	var all sync.WaitGroup
	running, crash := context.WithCancel(context.Background())
	n.crash = func() { ln.Close(); crash() }
	t.Cleanup(func() { n.crash(); all.Wait() })
	all.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			all.Go(func() {
				defer c.Close()
				defer context.AfterFunc(running, func() { c.Close() })()
				if n.full.Load() {
					return
				}
				for lines := bufio.NewScanner(c); lines.Scan(); {
					if strings.HasPrefix(lines.Text(), "GET ") {
						io.WriteString(c, "HTTP/1.1 204 No Content\r\n\r\n")
						io.Copy(io.Discard, c)
						return
					}
					fmt.Fprintln(c, name)
				}
			})
		}
	})
	return n
}

// lineClient is a connection whose first line is its key.
type lineClient struct {
	net.Conn
	lines *bufio.Reader
}

func dialLines(t *testing.T, addr string) lineClient {
	t.Helper()
	c, err := net.DialTimeout("tcp", addr, patience)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return lineClient{c, bufio.NewReader(c)}
}

// node sends key and returns the name of the node that responds, or "" if the connection is closed.
func (c lineClient) node(key string) string {
	c.SetDeadline(time.Now().Add(patience))
	fmt.Fprintln(c, key)
	name, _ := c.lines.ReadString('\n')
	return strings.TrimSpace(name)
}

// nodesOfKeys opens a short connection for each key, and returns the nodes that responded.
func nodesOfKeys(t *testing.T, addr string, keys []string) map[string]string {
	nodes := map[string]string{}
	for _, key := range keys {
		c := dialLines(t, addr)
		nodes[key] = c.node(key)
		c.Close()
	}
	return nodes
}

const linesConfig = `
admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0", protocol: tcp } }
routes: [ { key: 'bytes_until:\n' } ]
pools: { fleet: { nodes: [ %s ], health: { probe: /, interval: 100ms }, %s } }
`

func TestIdleGroupsLeaveACrashedNode(t *testing.T) {
	t.Parallel()
	a, b := startLineNode(t, "a"), startLineNode(t, "b")
	pool := "keeps: rooms, moves: { grace: 0s }, limits: { body_timeout: 1h }"
	lb := serveConfig(t, 1, fmt.Sprintf(linesConfig, "a="+a.addr+", b="+b.addr, pool))
	keys := groupNames(0, 20)
	for _, key := range keys {
		dialLines(t, lb.addr).node(key) // stays open, and never reads again
	}
	a.crash()
	waittest.Until(t, func() string {
		for _, key := range keys {
			if node := nodesOfKeys(t, lb.addr, []string{key})[key]; node != "b" {
				return fmt.Sprintf("after the crash of node a, group %s reaches node %q, want b", key, node)
			}
		}
		return ""
	})
}

func TestFullNodeKeepsItsConnectionsAndGetsNoNewGroups(t *testing.T) {
	t.Parallel()
	a, b := startLineNode(t, "a"), startLineNode(t, "b")
	lb := serveConfig(t, 1, fmt.Sprintf(linesConfig, "a="+a.addr+", b="+b.addr, "keeps: rooms, moves: { grace: 0s }"))
	clients := map[string]lineClient{}
	nodes := map[string]string{}
	for _, key := range groupNames(0, 20) {
		clients[key] = dialLines(t, lb.addr)
		nodes[key] = clients[key].node(key)
	}
	a.full.Store(true)
	waittest.Until(t, func() string {
		if out, _, _ := lb.roost(t, "status"); !strings.Contains(out, "Node a in pool fleet fails its health checks but still serves") {
			return "roost status does not report that node a fails its health checks but still serves:\n" + out
		}
		return ""
	})
	for key, c := range clients {
		if got := c.node(key); got != nodes[key] {
			t.Errorf("the open connection of group %s reaches node %q, want %s", key, got, nodes[key])
		}
	}
	refused := 0
	for _, node := range nodesOfKeys(t, lb.addr, groupNames(100, 200)) {
		if node != "b" {
			refused++
		}
	}
	if refused > 2 { // a few new groups share a slot with a group on the full node
		t.Errorf("%d of 100 new groups went to the full node, want at most 2", refused)
	}
}

func TestIdleGroupsStayThroughARestartAndAJoin(t *testing.T) {
	t.Parallel()
	for name, pool := range map[string]string{"default": "keeps: rooms", "when_needed": "keeps: rooms, moves: when_needed"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			joinBesideIdleGroups(t, pool)
		})
	}
}

func joinBesideIdleGroups(t *testing.T, pool string) {
	a := startLineNode(t, "a")
	b := startLineNode(t, "b")
	c := startLineNode(t, "c")
	state := shortDir(t)
	admin := porttest.Free(t)
	file := fileWith(t, strings.ReplaceAll(fmt.Sprintf(linesConfig, "a="+a.addr+", b="+b.addr, pool), "ADMIN", admin))
	lb := launchIn(t, 1, state, admin, "-c", file)
	keys := groupNames(0, 100)
	began := nodesOfKeys(t, lb.addr, keys)
	lb.term(t)

	lb = launchIn(t, 1, state, admin, "-c", file)
	lb.must(t, "nodes", "add", "c="+c.addr, "--wait")
	waittest.Until(t, func() string {
		if n := lb.nodeStatus(t, "c"); n.Slots < 1000 {
			return fmt.Sprintf("the new node has %d slots, want at least 1000", n.Slots)
		}
		return ""
	})
	if woke := nodesOfKeys(t, lb.addr, keys); !maps.Equal(woke, began) {
		t.Errorf("after a restart and a join, the idle groups are on %v, want their original nodes %v", woke, began)
	}
}

// TestJoinEmptiesNoWebSocketRoom adds a node to a pool with default settings. A second pool has moves: when_needed, and the end of its
// rebalance shows that the first has had the time to move rooms.
func TestJoinEmptiesNoWebSocketRoom(t *testing.T) {
	t.Parallel()
	const roomCount, guests = 24, 2
	nodes, heard := rooms(t, 3)
	lb := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0" } }
routes:
  - { match: { path: "/rooms/default/{room}" }, key: "{room}", pool: default }
  - { match: { path: "/rooms/shared/{room}" }, key: "{room}", pool: shared }
pools:
  default: { keeps: rooms, nodes: [ n1=%[1]s, n2=%[2]s ] }
  shared: { keeps: rooms, nodes: [ n1=%[1]s, n2=%[2]s ], moves: when_needed }
`, nodes[0], nodes[1]))
	enter := func(pool, room string) (node string) {
		conn := dialRoom(t, lb.url("/rooms/"+pool+"/"+room))
		conn.CloseRead(t.Context()) // answers the close frame of a move
		t.Cleanup(func() { conn.CloseNow() })
		return (<-heard.sockets).node
	}
	movesOf := func(pool core.PoolID) *core.MovesStatus {
		pools := lb.status(t).Pools
		return pools[slices.IndexFunc(pools, func(p core.PoolStatus) bool { return p.ID == pool })].Moves
	}
	began := map[string]string{}
	for _, room := range groupNames(0, roomCount) {
		for range guests {
			began[room] = enter("default", room)
			enter("shared", room)
		}
	}
	waittest.For(t, "the balancer has counted all guests", func() bool {
		return movesOf("default").Connections == roomCount*guests && movesOf("shared").Connections == roomCount*guests
	})

	lb.must(t, "nodes", "add", "n3="+nodes[2], "--pool", "default", "--wait")
	lb.must(t, "nodes", "add", "n3="+nodes[2], "--pool", "shared")
	waittest.For(t, "the pool with moves: when_needed has rebalanced", func() bool {
		moves := movesOf("shared")
		return moves.Moved > 0 && moves.Rebalance == "idle"
	})
	for len(heard.closes) > 0 {
		if path := (<-heard.closes).path; strings.HasPrefix(path, "/rooms/default/") {
			t.Errorf("the join disconnected a guest of %s, want all to stay", path)
		}
	}
	for room, node := range began {
		if got := enter("default", room); got != node {
			t.Errorf("after the join, a new guest of room %s reached %s, want %s", room, got, node)
		}
	}
	if !slices.ContainsFunc(groupNames(100, 140), func(room string) bool { return enter("default", room) == "n3" }) {
		t.Error("the new node got none of 40 new rooms, want at least one")
	}
}

func TestDrainWhenIdleWaitsForKeysInUse(t *testing.T) {
	t.Parallel()
	lb := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: host } ]
pools: { default: { keeps: rooms, nodes: [ a=%s, b=%s ], moves: { when: idle, remember: 4s } } }
`, nodeWithBody(t, "a"), nodeWithBody(t, "b")))
	var running []string
	for _, room := range groupNames(0, 100) {
		var at api.Key
		if err := json.Unmarshal([]byte(lb.keyAt(t, room)), &at); err != nil {
			t.Fatal(err)
		}
		if at.Homes[0] == "a" && len(running) < 5 && askOnce(lb.addr, room) == "a" {
			running = append(running, room)
		}
	}
	var meetings sync.WaitGroup
	ended := make(chan struct{})
	meetings.Go(func() {
		tick := time.NewTicker(50 * time.Millisecond)
		defer tick.Stop()
		for i := 0; ; i++ {
			select {
			case <-ended:
				return
			case <-tick.C:
			}
			if room := running[i%len(running)]; askOnce(lb.addr, room) != "a" {
				t.Errorf("room %s left the draining node a while it was in use", room)
			}
		}
	})
	_, waiting, code := lb.roost(t, "nodes", "drain", "a", "--wait", "--timeout", "6s")
	if code == 0 || !strings.Contains(waiting, "waiting for 5 keys in use") {
		t.Errorf("drain --wait: exit code %d, stderr %q; want a failure and \"waiting for 5 keys in use\"", code, waiting)
	}
	for _, room := range groupNames(100, 120) {
		if got := askOnce(lb.addr, room); got != "b" {
			t.Errorf("during the drain, the new room %s is on node %q, want b", room, got)
		}
	}
	close(ended)
	meetings.Wait()
	lb.must(t, "nodes", "drain", "a", "--wait", "--timeout", "30s")
	if got := askOnce(lb.addr, running[0]); got != "b" {
		t.Errorf("after the drain, an idle room is on node %q, want b", got)
	}
}

func TestLargeGroupThatMovesIsNamedInEvents(t *testing.T) {
	t.Parallel()
	a, b := startLineNode(t, "a"), startLineNode(t, "b")
	lb := serveConfig(t, 1, fmt.Sprintf(linesConfig, "a="+a.addr+", b="+b.addr, "keeps: rooms"))
	var from string
	for range 300 {
		from = dialLines(t, lb.addr).node("acme")
	}
	waittest.Until(t, func() string {
		if n := loadOf(lb.status(t), from); n.Connections != 300 {
			return fmt.Sprintf("load of node %s = %+v, want 300 connections", from, n)
		}
		return ""
	})
	lb.must(t, "nodes", "drain", from)
	waittest.Until(t, func() string {
		events := lb.must(t, "events")
		for _, want := range []string{"large group moves to another node", "acme", "from=" + from, "cause=drain"} {
			if !strings.Contains(events, want) {
				return fmt.Sprintf("roost events lacks %q:\n%s", want, events)
			}
		}
		return ""
	})
}
