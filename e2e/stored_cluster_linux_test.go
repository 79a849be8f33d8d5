package e2e

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/miekg/dns"

	"roost/internal/admin/api"
	"roost/internal/cluster/bucket/buckettest"
	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// gossipKeys returns the fingerprints of a balancer's keys, beginning with the one that encrypts.
func (b *balancer) gossipKeys(t *testing.T) (fingerprints []string) {
	t.Helper()
	waittest.Until(t, func() string {
		var ring api.Keyring
		_, _, body := b.ask(t, "/api/v1/keyring")
		if err := json.Unmarshal([]byte(body), &ring); err != nil || len(ring.Keys) == 0 {
			return "the balancer has no gossip key: " + body
		}
		for _, k := range ring.Keys {
			fingerprints = append(fingerprints, k.Fingerprint)
		}
		return ""
	})
	return fingerprints
}

func (b *balancer) awaitGossipKey(t *testing.T, fingerprint string) {
	t.Helper()
	waittest.Until(t, func() string {
		if got := b.gossipKeys(t); !slices.Equal(got, []string{fingerprint}) {
			return fmt.Sprintf("gossip keys = %v, want only %s", got, fingerprint)
		}
		return ""
	})
}

// rotatedKey is the file of a fixture with the gossip key after the rotation.
const rotatedKey = "rotated.key"

func rotatedFingerprint(t *testing.T, f *fixture) string {
	key, err := base64.StdEncoding.DecodeString(string(f.read(t, rotatedKey)))
	if err != nil {
		t.Fatal(err)
	}
	return core.Secret(key).Fingerprint()
}

func rotateGossipKey(t *testing.T, f *fixture, m *member) {
	former := m.gossipKeys(t)[0]
	f.write(t, rotatedKey, []byte(readText(t, gossipKey(t))))
	m.must(t, "keyring", "add", filepath.Join(f.dir, rotatedKey))
	m.must(t, "keyring", "use", rotatedFingerprint(t, f))
	m.must(t, "keyring", "remove", former)
}

const storedAgent = "beside-n4"

// bootAndJoin starts an agent with the rotated key at addr, and then m. The agent knows no member, so m must find it by a
// stored address.
func bootAndJoin(t *testing.T, f *fixture, addr string, m *member) {
	t.Helper()
	agent := start(t, exec.Command(roostBinary(t), "agent", "--member", storedAgent, "--gossip", addr, "--join", storedClosedAddr,
		"--gossip-key", filepath.Join(f.dir, rotatedKey), "--state", "off", "--pool", "unused", "--nodes", storedNode(1)))
	defer agent.kill()
	agent.listens(t, addr)
	boot(t, m)
	waittest.Until(t, func() string {
		s := m.status(t).Members
		if !slices.ContainsFunc(s.Members, func(o core.MemberStatus) bool { return o.ID == storedAgent && o.Heard }) {
			return fmt.Sprintf("the balancer has not joined the member at %s: %s", addr, s.Summary)
		}
		return ""
	})
}

func newClusterMember(t *testing.T, f *fixture) *member {
	more := strings.Replace(storedCache, "NODES", "NODES, agents", 1)
	if f.since("0.2.0") {
		more += "\nannounced: [ { domains: '*.example.com', listener: web } ]\nroutes: [ { match: { host: pool.test }, pool: default } ]"
	}
	m := newStoredMember(t, more)
	m.gossip = porttest.Free(t)
	m.key = filepath.Join(f.dir, "configured.key")
	return m
}

// fillCluster stops a balancer while an agent announces a node and a service.
func fillCluster(t *testing.T, f *fixture) {
	m := newClusterMember(t, f)
	if !f.since("0.11.0") {
		m.more = strings.Replace(m.more, ", agents", "", 1)
	}
	f.write(t, filepath.Base(m.key), []byte(readText(t, gossipKey(t))))
	boot(t, m)
	args := []string{"agent", "--member", storedAgent, "--gossip", f.ownAddr(storedAgentPort), "--join", m.gossip, "--gossip-key", m.key, "--nodes", storedNode(4)}
	if f.since("0.2.0") {
		args = append(args, "--state", "off", "--domains", "shop.example.com", "--port", portIn(storedNodeAddr(5)))
	}
	start(t, exec.Command(roostBinary(t), args...))
	waittest.Until(t, func() string { return missingAnnouncement(t, f, m) })
	rotateGossipKey(t, f, m)
	m.stopCleanly(t)
	f.keepState(t, m.state)
}

// missingAnnouncement describes what m lacks of the agent in fillCluster, or returns "".
func missingAnnouncement(t *testing.T, f *fixture, m *member) string {
	hasNode := func(p core.PoolStatus) bool {
		return slices.ContainsFunc(p.Nodes, func(n core.NodeStatus) bool { return n.ID == "n4" && n.Address == storedNodeAddr(4) && n.Slots > 0 })
	}
	if !slices.ContainsFunc(m.status(t).Pools, hasNode) {
		return "the agent's node n4 has no keys"
	}
	if !f.since("0.2.0") {
		return ""
	}
	resp, _, err := do(freshClientOf(t, m), http.MethodGet, "http://shop.example.com/", nil)
	if err != nil || resp.Header.Get("Node") != "n5" {
		return fmt.Sprintf("GET of the agent's service: response %v, error %v; want one from n5", resp, err)
	}
	return ""
}

func checkCluster(t *testing.T, f *fixture) {
	t.Run("agent is away", func(t *testing.T) {
		m := newClusterMember(t, f)
		f.restoreState(t, m.state)
		boot(t, m)
		if why := missingAnnouncement(t, f, m); why != "" {
			t.Error(why)
		}
	})
	t.Run("rejoins", func(t *testing.T) {
		m := newClusterMember(t, f)
		f.restoreState(t, m.state)
		bootAndJoin(t, f, f.ownAddr(storedAgentPort), m)
	})
	if !f.since("0.4.0") {
		return
	}
	// Only the file seat shows that lb1 has stopped, so that another balancer may cast its vote.
	t.Run("renamed", func(t *testing.T) {
		m := newClusterMember(t, f)
		m.name = "lb2"
		m.join = []string{storedClosedAddr}
		f.restoreState(t, m.state)
		boot(t, m)
		waittest.For(t, "lb2 has replaced lb1 as the voter", func() bool {
			members := m.status(t).Members.Members
			isVoter := func(id core.MemberID) bool {
				return slices.ContainsFunc(members, func(o core.MemberStatus) bool { return o.ID == id && o.Voter })
			}
			return isVoter("lb2") && !isVoter("lb1")
		})
	})
}

// fillBalancers keeps only the record of a cluster that lb2 has left, and in which lb3 has crashed.
func fillBalancers(t *testing.T, f *fixture) {
	ms := newListedCluster(t, 3, "acme,a\n")
	ms[1].must(t, "leave")
	ms[1].wait(t, patience)
	ms[2].kill()
	ms[0].stopCleanly(t)
	f.write(t, filepath.Join("state", "balancers"), []byte(readText(t, ms[0].state, "balancers")))
}

func checkBalancers(t *testing.T, f *fixture) {
	m := newStoredMember(t, "")
	m.config = strings.Replace(memberConfig, "health: { probe: /healthz }", "keeps: data\n    tenants: tenants.csv", 1)
	m.more = `routes: [ { key: "path[0]" } ]`
	m.nodes = storedNode(1)
	m.gossip = porttest.Free(t)
	m.key = gossipKey(t)
	m.addLines(t, "acme,n1\nacme,held\n")
	f.restoreState(t, m.state)
	boot(t, m)
	m.upgrade(t)
	m.awaitOutput(t, "members", "roost members forget lb3 MEMBER")
	if _, _, code := m.roost(t, "keys", "wait-held", "acme", "--for", "0s"); code == 0 {
		t.Error("wait-held succeeds without lb3")
	}
	m.must(t, "members", "forget", "lb3")
	m.must(t, "keys", "wait-held", "acme")
	m.must(t, "stop")
}

const storedObject = "roost"

func newBucketMember(t *testing.T, s3 *buckettest.Server) *member {
	m := newStoredMember(t, storedCache)
	m.gossip = porttest.Free(t)
	m.join = []string{"s3://" + buckettest.Bucket + "/" + storedObject}
	m.command = func(name string, args ...string) *exec.Cmd {
		return exec.Command("env", slices.Concat(s3.Env(), []string{name}, args)...)
	}
	return m
}

func fillBucket(t *testing.T, f *fixture) {
	s3 := buckettest.Start(t)
	m := newBucketMember(t, s3)
	m.gossip = f.ownAddr(storedSeedPort)
	boot(t, m)
	awaitCopied := func(text string) {
		waittest.For(t, "the object and its copy have "+text, func() bool {
			copied, _ := os.ReadFile(filepath.Join(m.state, "bucket.copy"))
			return strings.Contains(string(s3.Get(storedObject)), text) && strings.Contains(string(copied), text)
		})
	}
	awaitCopied(m.gossip)
	rotateGossipKey(t, f, m)
	awaitCopied(strings.TrimSpace(string(f.read(t, rotatedKey))))
	m.stopCleanly(t)
	f.keepState(t, m.state)
	f.write(t, "object", s3.Get(storedObject))
}

func checkBucket(t *testing.T, f *fixture) {
	check := func(t *testing.T, m *member) {
		bootAndJoin(t, f, f.ownAddr(storedSeedPort), m)
		m.awaitGossipKey(t, rotatedFingerprint(t, f))
	}
	t.Run("new balancer", func(t *testing.T) {
		s3 := buckettest.Start(t)
		s3.Put(storedObject, f.read(t, "object"))
		m := newBucketMember(t, s3)
		m.name = "lb2"
		check(t, m)
	})
	t.Run("bucket is down", func(t *testing.T) {
		s3 := buckettest.Start(t)
		s3.Set(buckettest.Faults{Down: true})
		m := newBucketMember(t, s3)
		f.restoreState(t, m.state)
		check(t, m)
	})
}

func newDiscoveringMember(t *testing.T) *member {
	source := fmt.Sprintf("dns:app.test:%s?server=%s", portIn(storedNodeAddr(2)), storedResolverAddr)
	return newStoredMember(t, fmt.Sprintf("pools: { default: { nodes: [ %q ], health: { probe: none } } }", source))
}

func fillSources(t *testing.T, f *fixture) {
	socket, err := net.ListenPacket("udp", storedResolverAddr)
	if err != nil {
		t.Fatal(err)
	}
	server := &dns.Server{PacketConn: socket, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		reply := new(dns.Msg).SetReply(q)
		reply.RecursionAvailable = true
		if question := q.Question[0]; question.Qtype == dns.TypeA {
			header := dns.RR_Header{Name: question.Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 60}
			reply.Answer = []dns.RR{&dns.A{Hdr: header, A: net.IPv4(127, 0, 0, 1)}}
		}
		w.WriteMsg(reply)
	})}
	var serving sync.WaitGroup
	serving.Go(func() { server.ActivateAndServe() })
	defer serving.Wait()
	defer socket.Close()

	m := newDiscoveringMember(t)
	boot(t, m)
	awaitAnswer(t, newClient(t, false), m.addr, http.StatusOK)
	m.stopCleanly(t)
	f.keepState(t, m.state)
}

// checkSources starts while the resolver is down.
func checkSources(t *testing.T, f *fixture) {
	m := newDiscoveringMember(t)
	f.restoreState(t, m.state)
	boot(t, m)
	wantSameNodes(t, m, []storedVisit{{Path: "/", Node: "n2"}})
}
