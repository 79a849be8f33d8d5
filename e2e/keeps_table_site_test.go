package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// keepsSite is the setting of one event of keepsTable: balancers with one pool of each kind, on the same three nodes.
type keepsSite struct {
	t            *testing.T
	client       *http.Client
	balancers    []*member
	pools        []*keepsPool
	nodes        map[string]*keepsNode
	outOfService string // the node that must get no new keys, if any
	hasLimit     bool   // the nodes have a limit of requests in flight

	hold    atomic.Pointer[keepsHold] // the latest
	cookies atomic.Int64              // number of cookies that the nodes have set
}

// keepsPool is a pool and its clients.
type keepsPool struct {
	name, keeps string
	key         string // the route's settings for its key

	site      *keepsSite
	visitors  []*keepsVisitor // from before the event
	newcomers []*keepsVisitor
}

// keepsKeys is the least number of keys in a pool.
const keepsKeys = 18

// newKeepsSite starts three nodes and the balancers, and gives each pool keys on every node.
func newKeepsSite(t *testing.T, balancers int, settings map[string]string) *keepsSite {
	s := &keepsSite{t: t, client: newClient(t, false), nodes: map[string]*keepsNode{}}
	s.hasLimit = strings.Contains(settings[""], "in_flight")
	s.pools = []*keepsPool{
		{site: s, name: "cache", keeps: "cache", key: `key: "header:X-Key"`},
		{site: s, name: "own-cookie", keeps: "sessions", key: `key: "cookie:lb", on_missing_key: set_cookie`},
		{site: s, name: "app-cookie", keeps: "sessions", key: `key: "cookie:session"`},
		{site: s, name: "conversations", keeps: "conversations", key: `key: "header:X-Key"`},
		{site: s, name: "rooms", keeps: "rooms", key: `key: "header:X-Key"`},
	}
	nodes := nodeList(s.startNode("n1").addr, s.startNode("n2").addr, s.startNode("n3").addr)
	if balancers == 1 {
		s.balancers = []*member{newMember(t, "lb1", nodes, freePorts(t, 3))}
		s.balancers[0].gossip = ""
	} else {
		s.balancers = newMembers(t, "sqlite", nodes)
	}
	for _, m := range s.balancers {
		m.config = s.config(settings)
	}
	boot(t, s.balancers...)
	s.awaitCluster()
	s.startConversations()
	s.forPools(func(p *keepsPool) {
		for i := len(p.visitors); i < keepsKeys || (i < 10*keepsKeys && min(p.countOn("n1"), p.countOn("n2"), p.countOn("n3")) < 2); i++ {
			v := p.newVisitor(fmt.Sprint("key-", i))
			v.visit(s.balancers[i%len(s.balancers)], "login")
			v.settle()
			p.visitors = append(p.visitors, v)
		}
	})
	for _, p := range s.pools {
		if p.countOn(leavingNode) == 0 {
			t.Fatalf("pool %s has no key on %s", p.name, leavingNode)
		}
	}
	s.joinRooms()
	return s
}

// config returns a template for member.write. A pool sets only keeps, its nodes and the event's settings.
func (s *keepsSite) config(settings map[string]string) string {
	var routes, pools strings.Builder
	for _, p := range s.pools {
		fmt.Fprintf(&routes, "  - { match: { path: /%s/* }, %s, pool: %[1]s }\n", p.name, p.key)
		all := []string{"keeps: " + p.keeps, "nodes: [ %[2]s ]", settings[""], settings[p.keeps]}
		fmt.Fprintf(&pools, "  %s: { %s }\n", p.name, strings.Join(slices.DeleteFunc(all, func(s string) bool { return s == "" }), ", "))
	}
	return "listeners: { web: { address: %[1]q } }\ngossip: %[3]s\nadmin: { listen: %[5]q }\nloops: 2\n" +
		"routes:\n" + routes.String() + "pools:\n" + pools.String()
}

// startConversations begins all conversations at once, so that they are placed by load. In an idle pool they would go by the table,
// and would stay even if nothing remembered them.
func (s *keepsSite) startConversations() {
	p := s.pool("conversations")
	for _, m := range s.balancers {
		waittest.For(s.t, m.name+" places new conversations by load", func() bool { return p.where(m, "unknown").Remembered.State == "new" })
	}
	h := s.newHold()
	for i := range keepsKeys {
		v := p.newVisitor(fmt.Sprint("key-", i))
		p.visitors = append(p.visitors, v)
		h.send(v, s.balancers[0])
	}
	h.await()
	h.release()
	for _, v := range p.visitors {
		v.settle()
		for _, m := range s.balancers {
			v.awaitRemembered(m)
		}
	}
}

// joinRooms connects two members to each room, through different balancers, and waits until all balancers have counted them.
func (s *keepsSite) joinRooms() {
	p := s.pool("rooms")
	if s.hasLimit {
		return // the connections would fill the nodes
	}
	ctx, cancel := context.WithCancel(s.t.Context())
	var members sync.WaitGroup
	s.t.Cleanup(func() {
		cancel()
		members.Wait()
	})
	for i, v := range p.visitors {
		for j := range v.members {
			members.Go(func() { v.stayConnected(ctx, j, s.balancers[(i+j)%len(s.balancers)]) })
		}
	}
	s.awaitRooms("", func([]*keepsVisitor) bool { return true })
	s.awaitPools(func(q *keepsPool, status core.PoolStatus) string {
		if q == p && status.Moves.Connections != 2*len(p.visitors) {
			return fmt.Sprintf("%d connections are counted, want %d", status.Moves.Connections, 2*len(p.visitors))
		}
		return ""
	})
	for _, v := range p.visitors {
		v.settle()
	}
}

// finish sends the requests that follow each event. Every key uses every balancer, and then logs in again. Then new keys arrive; if a
// node was added, they keep arriving until it gets one.
func (s *keepsSite) finish() {
	s.visitAll(s.balancers...)
	s.forPools(func(p *keepsPool) {
		for i, v := range p.visitors {
			if p.keeps == "sessions" {
				v.logIn(s.balancers, i)
			}
		}
		wanted := s.nodes[addedNode] != nil
		for i := 0; i < keepsKeys/2 || (wanted && i < 10*keepsKeys); i++ {
			v := p.newVisitor(fmt.Sprint("new-", i))
			v.begin(s.balancers, i)
			p.newcomers = append(p.newcomers, v)
			wanted = wanted && !pathIs(v.path(), addedNode)
		}
	})
}

// visitAll sends one request of each key through each of some balancers.
func (s *keepsSite) visitAll(balancers ...*member) {
	s.forPools(func(p *keepsPool) {
		for i, v := range p.visitors {
			for j := range balancers {
				m := balancers[(i+j)%len(balancers)]
				if j > 0 && p.keeps == "conversations" && v.node == s.outOfService {
					v.awaitMoveKnown(m)
				}
				v.visit(m, "page")
			}
		}
	})
}

// forPools calls f for all pools concurrently.
func (s *keepsSite) forPools(f func(*keepsPool)) {
	var all sync.WaitGroup
	for _, p := range s.pools {
		all.Go(func() { f(p) })
	}
	all.Wait()
}

func (s *keepsSite) pool(name string) *keepsPool {
	return s.pools[slices.IndexFunc(s.pools, func(p *keepsPool) bool { return p.name == name })]
}

func (p *keepsPool) countOn(node string) (n int) {
	for _, v := range p.visitors {
		if v.node == node {
			n++
		}
	}
	return n
}

func (p *keepsPool) where(m *member, key string) (k api.Key) {
	_, _, body := m.ask(p.site.t, "/api/v1/pools/"+p.name+"/keys/where?key="+key)
	if err := json.Unmarshal([]byte(body), &k); err != nil || k.Remembered == nil {
		p.site.t.Fatalf("%s does not remember keys in pool %s: %s", m.name, p.name, body)
	}
	return k
}

func (s *keepsSite) awaitCluster() {
	if len(s.balancers) > 1 {
		agree(s.t, s.balancers)
	}
}

// checkPools returns the first result of check that is not empty, for all pools on all balancers.
func (s *keepsSite) checkPools(check func(*keepsPool, core.PoolStatus) string) string {
	for _, m := range s.balancers {
		for _, status := range m.status(s.t).Pools {
			if state := check(s.pool(string(status.ID)), status); state != "" {
				return fmt.Sprintf("%s, pool %s: %s", m.name, status.ID, state)
			}
		}
	}
	return ""
}

func (s *keepsSite) awaitPools(check func(*keepsPool, core.PoolStatus) string) {
	s.t.Helper()
	waittest.Until(s.t, func() string { return s.checkPools(check) })
}

// awaitNode waits until a node is in a state in all pools, and all balancers have the same tables.
func (s *keepsSite) awaitNode(name, state string, reached func(core.NodeStatus) bool) {
	s.t.Helper()
	s.awaitPools(func(_ *keepsPool, status core.PoolStatus) string {
		if n := nodeIn(status, name); !reached(n) {
			return fmt.Sprintf("%s is not %s: %s, %s", name, state, n.AdminState, n.Health)
		}
		return ""
	})
	s.awaitCluster()
}

// nodeIn returns the status of a node, which is zero if the pool lacks it.
func nodeIn(p core.PoolStatus, name string) core.NodeStatus {
	for _, n := range p.Nodes {
		if string(n.ID) == name {
			return n
		}
	}
	return core.NodeStatus{}
}

func inService(n core.NodeStatus) bool {
	return n.Health == "healthy" && n.AdminState == "up" && n.Effective == n.Weight
}

// isUnhealthy also checks the weight, because status shows a node's health a moment before requests follow it.
func isUnhealthy(n core.NodeStatus) bool { return n.Health == "unhealthy" && n.Effective == 0 }

// keepsNode is a node that can stop and start again at the same address.
type keepsNode struct {
	name, addr  string
	stop        func() // closes all its connections
	stopped     atomic.Bool
	failsChecks atomic.Bool
}

func (s *keepsSite) startNode(name string) *keepsNode {
	n := &keepsNode{name: name, addr: porttest.Free(s.t)}
	s.nodes[name] = n
	n.start(s)
	return n
}

func (n *keepsNode) start(s *keepsSite) {
	running, cancel := context.WithCancel(context.Background())
	server := newServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Node", n.name)
		switch r.URL.Path[strings.LastIndex(r.URL.Path, "/")+1:] {
		case "login":
			if strings.HasPrefix(r.URL.Path, "/app-cookie/") {
				w.Header().Set("Set-Cookie", fmt.Sprintf("session=s%d; Path=/; HttpOnly", s.cookies.Add(1)))
			}
		case "health":
			if n.failsChecks.Load() {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		case "broken":
			w.WriteHeader(http.StatusInternalServerError)
		case "hold":
			h := s.hold.Load()
			h.arrived.Add(1)
			select {
			case <-h.released:
			case <-r.Context().Done():
			}
		case "join":
			conn, _, err := http.NewResponseController(w).Hijack()
			if err != nil {
				return
			}
			defer conn.Close()
			defer context.AfterFunc(running, func() { conn.Close() })()
			fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"+
				"Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\nNode: %s\r\n\r\n", n.name)
			io.CopyN(io.Discard, conn, 1) // members send nothing, so any byte is part of a close frame
		}
	}))
	go server.Serve(listenOn(s.t, n.addr)) // ends with stop
	n.stopped.Store(false)
	n.stop = func() {
		n.stopped.Store(true)
		server.Close()
		cancel()
	}
	s.t.Cleanup(n.stop)
}
