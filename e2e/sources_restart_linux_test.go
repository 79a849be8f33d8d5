package e2e

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// podGone is the state of a node that is not listed, beside the conditions of a pod.
const podGone = "gone"

// restartedPools has the settings of each kind of pool, by name.
func restartedPools() map[string]string {
	return map[string]string{
		"cache":         "keeps: cache",
		"sessions":      "keeps: sessions",
		"conversations": "keeps: conversations",
		"rooms":         "keeps: rooms, hold_for: 100ms",
		"tenants":       "keeps: data, hold_for: 100ms, shards: [ SHARDS ]",
	}
}

// stableSource lists three nodes under stable names. Except with the file, they serve in every state, so that
// health checks cannot hide a wrong list.
type stableSource struct {
	*nodeRegistry
	config string // further settings of the balancer
	// name returns the name or the label of the ith node.
	name func(i int) string
	// set puts a node into the state of a pod, or into the closest one that the source has.
	set func(ip, state string)
}

func TestNodeKeepsItsKeysThroughARestartWhateverItsSource(t *testing.T) {
	t.Parallel()
	var all sync.WaitGroup // the subtests mostly wait
	for name, open := range map[string]func(*testing.T) stableSource{
		"file":  stableFile,
		"agent": stableAgents,
		"srv": func(t *testing.T) stableSource {
			r := newDnsmasq(t, "srv:_http._tcp.api.test")
			return stableList(r, func(i int) string { return "n" + r.nodes[i] + ".test" })
		},
		"docker": func(t *testing.T) stableSource {
			return stableList(newPodmanRegistry(t), func(i int) string { return "abc"[i : i+1] })
		},
		"consul":     stableConsul,
		"kubernetes": stableStatefulSet,
	} {
		all.Go(func() { t.Run(name, func(t *testing.T) { playRestarts(t, open(t)) }) })
	}
	all.Wait()
}

func playRestarts(t *testing.T, s stableSource) {
	var routes, pools string
	for name, settings := range restartedPools() {
		routes += fmt.Sprintf("  - { match: { path: /%s/* }, key: path, pool: %[1]s }\n", name)
		pools += fmt.Sprintf("  %s: { nodes: [ %s ], health: { interval: 1s, rise: 1, eject: 1s, slow_start: 0s }, %s }\n", name, s.source, settings)
	}
	pools = strings.Replace(pools, "SHARDS", fmt.Sprintf("%q, %q, %q", s.name(0), s.name(1), s.name(2)), 1)
	b := serveOnHost(t, s.host, roostBinary(t), "127.0.0.1:9000", "routes:\n"+routes+"pools:\n"+pools+s.config, s.env...)
	nodes := s.nodes[:3]
	for _, ip := range nodes {
		s.set(ip, podReady)
	}
	awaitServing(t, b, 3)
	client := newClient(t, false)
	client.Transport.(*http.Transport).DialContext = s.host.dial
	nodeOf := func(pool string, key int) string {
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, b.url(fmt.Sprintf("/%s/%d", pool, key)), nil)
		if pool == "rooms" { // only a long connection makes a group there
			req.Header = http.Header{"Connection": {"upgrade"}, "Upgrade": {"websocket"}}
		}
		resp, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp.Header.Get("Node")
	}
	homes := map[string][]string{}
	for pool := range restartedPools() {
		for key := range 45 {
			nodeOf(pool, key) // a session is established by its second request
			homes[pool] = append(homes[pool], nodeOf(pool, key))
		}
	}

	const refusedTenants = "(error: shard_"
	play := func(ip string, states ...string) {
		for _, state := range states {
			s.set(ip, state)
			awaitServing(t, b, 2)
			if state == podTerminating {
				continue
			}
			b.awaitInStatus(t, refusedTenants)
			if got := nodeOf("tenants", slices.Index(homes["tenants"], ip)); got != "" {
				t.Errorf("while %s is %s, its tenant reached %s; want an error", ip, state, got)
			}
		}
		<-time.After(2 * time.Second) // the length of the failure, in which the planner takes several steps
		s.set(ip, podReady)
		awaitServing(t, b, 3)
		// Otherwise the problem would pass for that of the next failure.
		waittest.Until(t, func() string {
			if out, _, _ := b.roost(t, "status"); strings.Contains(out, refusedTenants) {
				return fmt.Sprintf("after the return of %s, roost status still has %q:\n%s", ip, refusedTenants, out)
			}
			return ""
		})
	}
	play(nodes[0], podStarting)
	for _, ip := range nodes {
		play(ip, podTerminating, podGone, podStarting)
	}
	for pool, want := range homes {
		waittest.Until(t, func() string { // rooms return once their node has been healthy for a while
			for key := range want {
				if got := nodeOf(pool, key); got != want[key] {
					return fmt.Sprintf("key %d of pool %s is on %s, want %s", key, pool, got, want[key])
				}
			}
			return ""
		})
	}
}

// awaitServing waits until each pool has that many nodes in full service.
func awaitServing(t *testing.T, b *balancer, want int) {
	t.Helper()
	waittest.Until(t, func() string {
		for _, p := range b.status(t).Pools {
			serving := slices.DeleteFunc(p.Nodes, func(n core.NodeStatus) bool { return n.Phase != core.PhaseServing.String() })
			if len(serving) != want {
				return fmt.Sprintf("pool %s has %d serving nodes, want %d", p.ID, len(serving), want)
			}
		}
		return ""
	})
}

// stableFile stops and starts the nodes' servers.
func stableFile(t *testing.T) stableSource {
	r := newNodeRegistry(t, "")
	r.source = strings.Join(r.nodes[:3], ":81, ") + ":81"
	servers := map[string]*http.Server{}
	start := func(ip string) {
		node := host{ns: r.host.ns, ip: ip}
		servers[ip] = newServer(listedNode(ip))
		serveWith(t, node.listen(t, 81), servers[ip])
	}
	return stableSource{nodeRegistry: r, name: func(i int) string { return r.nodes[i] + ":81" }, set: func(ip, state string) {
		if state == podReady {
			start(ip)
		} else {
			servers[ip].Close()
		}
	}}
}

// stableAgents stops and starts one agent for each node and pool.
func stableAgents(t *testing.T) stableSource {
	r := newNodeRegistry(t, "")
	key := gossipKey(t)
	agents := map[string][]*child{}
	set := func(ip, state string) {
		for _, a := range agents[ip] {
			a.signal(t, syscall.SIGTERM)
		}
		for _, a := range agents[ip] {
			a.wait(t, patience)
		}
		agents[ip] = nil
		if state != podReady {
			return
		}
		for i, pool := range slices.Sorted(maps.Keys(restartedPools())) {
			agents[ip] = append(agents[ip], start(t, r.host.command(roostBinary(t), "agent", "--pool", pool, "--nodes", "n"+ip+"="+ip+":80", "--drain", "500ms",
				"--member", pool+"-"+ip, "--gossip", fmt.Sprintf("%s:%d", ip, 7950+i), "--join", "10.78.0.1:7946", "--gossip-key", key)))
		}
	}
	return stableSource{r, fmt.Sprintf("gossip: { listen: '10.78.0.1:7946', key: %q }", key), func(i int) string { return "n" + r.nodes[i] }, set}
}

// stableList lists only the nodes that are ready.
func stableList(r *nodeRegistry, name func(int) string) stableSource {
	r.source = strconv.Quote(r.source)
	r.start()
	r.list(r.nodes[:3])
	return stableSource{nodeRegistry: r, name: name, set: func(ip, state string) {
		r.list(slices.DeleteFunc(slices.Clone(r.nodes[:3]), func(n string) bool { return n == ip && state != podReady }))
	}}
}

// stableConsul keeps a node registered through its restart, and names it by the ID of its service.
func stableConsul(t *testing.T) stableSource {
	list := stableList(newConsul(t), nil)
	return stableSource{nodeRegistry: list.nodeRegistry, name: func(i int) string { return list.nodes[i] }, set: func(ip, state string) {
		status := "critical"
		if state == podReady {
			status = "passing"
		}
		list.call(t, "PUT", "/v1/agent/service/register", fmt.Sprintf(`{"Name":"api","ID":%q,"Address":%[1]q,"Port":80,"Check":{"TTL":"1h"}}`, ip))
		list.call(t, "PUT", "/v1/agent/check/update/service:"+ip, fmt.Sprintf(`{"Status":%q}`, status))
	}}
}

func stableStatefulSet(t *testing.T) stableSource {
	r := newAPIServer(t)
	r.source = "'kubernetes:api'"
	r.faults.serveHTTP(t, r)
	r.start()
	r.call(t, "GET", "/api/v1/namespaces/default", "")
	d := newDeployment(r, "api", 0)
	return stableSource{nodeRegistry: r, name: func(i int) string { return fmt.Sprint("api-", i) }, set: func(ip, state string) {
		d.pods = slices.DeleteFunc(d.pods, func(p *testPod) bool { return p.ip == ip })
		if state != podGone {
			d.pods = append(d.pods, &testPod{name: fmt.Sprint("api-", slices.Index(r.nodes, ip)), ip: ip, conditions: state})
		}
		d.publish(t)
	}}
}
