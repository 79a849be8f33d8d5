package e2e

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

func TestAddingAndRemovingServicesDropsNoWebSocket(t *testing.T) {
	m := newAnnouncedTo(t, "")
	client := clientOf(t, m.web, new(net.Dialer).DialContext)
	port := portIn(lounges(t, 1)[0])
	a := startLocalAgent(t, "app1", m, "--name", "s50-rooms", "--domains", "127.0.0.1", "--port", port) // its pool sorts into the middle of the others
	awaitAnswer(t, client, "127.0.0.1", http.StatusOK)
	c := gather(t, 200, 100, m.url)
	for i := range 120 {
		if i < 100 {
			a.put(t, fmt.Sprint("s", i), "domains: s%d.example.com, port: %s", i, port)
		}
		if i >= 20 {
			a.put(t, fmt.Sprint("s", i-20), "")
		}
		for j := i - 3; i < 100 && i%4 == 3 && j <= i; j++ {
			awaitAnswer(t, client, fmt.Sprintf("s%d.example.com", j), http.StatusOK)
		}
	}
	for i := range 100 {
		awaitAnswer(t, client, fmt.Sprintf("s%d.example.com", i), http.StatusNotFound)
	}
	c.disperse(t)
}

func TestAnnouncedServicesOutliveTheBalancerAndItsFile(t *testing.T) {
	t.Parallel()
	m := newAnnouncedTo(t, "")
	client := clientOf(t, m.web, new(net.Dialer).DialContext)
	client.Transport.(*http.Transport).DisableKeepAlives = true
	m.more = "nonsense: true"
	m.write(t)
	m.awaitOutput(t, "status", "The reload triggered by file")
	var agents []*announcing
	for i, node := range echoes(t, 3) {
		a := startLocalAgent(t, fmt.Sprint("app", i), m)
		a.put(t, "shop", "domains: shop.example.com, port: %s", portIn(node))
		a.put(t, "blog", "domains: blog.example.com, port: %s", portIn(node))
		agents = append(agents, a)
	}
	m.awaitOutput(t, "services", "shop http shop.example.com 3 of 3", "blog http blog.example.com 3 of 3")
	homes := func() (all string) {
		for i := range 60 {
			var c call
			if exchange(t.Context(), client, fmt.Sprintf("http://%s.example.com/%d", []string{"shop", "blog"}[i%2], i), nil, &c); c.failed() {
				t.Fatalf("request to an announced service failed, want status 200: %v", &c)
			}
			all += c.node
		}
		return all
	}
	waittest.Until(t, func() string { // a node that its agent reports as up has yet to pass the balancer's check
		serving := 0
		for _, p := range m.status(t).Pools {
			for _, n := range p.Nodes {
				if n.Phase == "serving" {
					serving++
				}
			}
		}
		if serving != 6 {
			return fmt.Sprintf("%d nodes are serving, want 6", serving)
		}
		return ""
	})
	was := homes()
	m.more = "  - { domains: example.org }"
	m.write(t)
	for _, step := range []struct {
		name string
		do   func()
	}{
		{"a reload", func() { m.must(t, "reload") }},
		{"kill -9 of all", func() {
			waittest.Until(t, func() string {
				if text, _ := os.ReadFile(filepath.Join(m.state, "listings")); strings.Count(string(text), ".example.com") < 6 {
					return fmt.Sprintf("the saved listings are %q, want all 6 announcements", text)
				}
				return ""
			})
			m.kill()
			for _, a := range agents {
				a.kill()
			}
			boot(t, m)
		}},
		{"a restart", func() { m.term(t); boot(t, m) }},
		{"an upgrade", func() { m.upgrade(t) }},
	} {
		if step.do(); homes() != was {
			t.Errorf("keys moved to other nodes after %s", step.name)
		}
	}
}

func TestRejectedAnnouncementsAreReported(t *testing.T) {
	t.Parallel()
	token := gossipKey(t)
	m := newAnnouncedTo(t, fmt.Sprintf("  - { domains: pay.example.com, token: %q }", token))
	client := clientOf(t, m.web, new(net.Dialer).DialContext)
	nodes := echoes(t, 2)
	good := startLocalAgent(t, "app3", m)
	good.put(t, "shop", "domains: shop.example.com, port: %s, health: { probe: /healthz }", portIn(nodes[0]))
	good.put(t, "pay", "domains: pay.example.com, port: %s, token: %q", portIn(nodes[0]), token)
	m.awaitOutput(t, "status", "All healthy: 1 balancer, 2 nodes in 2 pools")
	m.awaitOutput(t, "config show", "name: shop # announced")

	bad := startLocalAgent(t, "app7", m, "--nodes", nodes[1], "--pool", "pay")
	bad.put(t, "shop", "domains: shop.example.com, port: %s, protocol: h2c", portIn(nodes[1]))
	bad.put(t, "pay", "domains: pay.example.com, port: %s, token: %q", portIn(nodes[1]), gossipKey(t))
	bad.put(t, "admin", "domains: admin.example.net, port: %s", portIn(nodes[1]))
	bad.put(t, "ill", "domains: ill.example.com, port: %s, health: { probe: /healthz, expect: 418 }", portIn(nodes[1]))
	bad.put(t, "typo", "domians: a.example.com")
	m.awaitOutput(t, "services", "pay http pay.example.com 1 of 1 "+nodes[0]+" (app3)", "service ill is down on app7: ",
		`admin.example.net from app7: no rule of "announced" allows this name`,
		"pay.example.com from app7: the service's token is not valid for this name",
		"shop from app7: uses protocol h2c; app3 announces http and takes precedence",
		"typo.yaml from app7: the file has an error in line 1")
	m.awaitOutput(t, "services -o json", `"id": "admin", "state": "left_out"`)
	m.awaitOutput(t, "status", "7 problems, listed below. Total: 1 balancer, 2 nodes in 3 pools", `nodes of agent app7 are ignored: no balancer's configuration has a pool "pay"`)
	if _, _, metrics := m.ask(t, "/metrics"); !strings.Contains(metrics, "roost_announced_left_out 4\n") || !strings.Contains(metrics, `roost_announced_nodes{service="ill",state="down"} 1`) {
		t.Errorf("/metrics should count 4 rejected announcements and 1 down node of service ill; got:\n%s", metrics)
	}
	for i := range 40 {
		if resp, _ := get(t, client, fmt.Sprintf("http://%s.example.com/%d", []string{"shop", "pay"}[i%2], i)); resp.Header.Get("Node") != "n1" {
			t.Fatalf("request %d was served by node %q, want n1, the only accepted node", i, resp.Header.Get("Node"))
		}
	}
	awaitAnswer(t, client, "admin.example.net", http.StatusNotFound)
	awaitAnswer(t, client, "ill.example.com", http.StatusServiceUnavailable)

	awaitLine(t, good.child, "service is served")
	awaitLine(t, bad.child, `admin.example.net: no rule of \"announced\" allows this name`)

	m.more += "\n  - { domains: admin.example.net }"
	m.write(t)
	// Polling by requests would cause so many 404s that the status lists them as a problem.
	m.awaitOutput(t, "services", "admin http admin.example.net 1 of 1")
	awaitAnswer(t, client, "admin.example.net", http.StatusOK)
	bad.put(t, "ill", "")
	awaitAnswer(t, client, "ill.example.com", http.StatusNotFound)
	bad.signal(t, syscall.SIGTERM)
	bad.wait(t, time.Minute)
	m.awaitOutput(t, "status", "All healthy: 1 balancer, 3 nodes in 3 pools") // the last node of admin is kept in case its agent restarts
}

func TestRestartOfTheOnlyAgentLosesNoRequest(t *testing.T) {
	t.Parallel()
	m := newAnnouncedTo(t, "")
	client := clientOf(t, m.web, new(net.Dialer).DialContext)
	args := []string{"--domains", "shop.example.com", "--port", portIn(echoes(t, 1)[0])}
	a := startLocalAgent(t, "app1", m, args...)
	awaitAnswer(t, client, "shop.example.com", http.StatusOK)
	l := startLoad(t, 100, func(ctx context.Context, c *call) { exchange(ctx, client, "http://shop.example.com/", nil, c) })
	a.signal(t, syscall.SIGTERM)
	a.wait(t, patience)
	l.begun(t, 100)
	awaitLine(t, startLocalAgent(t, "app1", m, args...).child, "service is served")
	for _, c := range l.finish(t) {
		if c.failed() {
			t.Fatalf("request failed during the agent's restart, want status 200: %v", c)
		}
	}
}

func TestAgentWarnsIfItReachesNoBalancer(t *testing.T) {
	t.Parallel()
	a := startLocalAgent(t, "app1", &member{gossip: freePorts(t, 1)[0], key: gossipKey(t)}, "--domains", "shop.example.com", "--port", portIn(echoes(t, 1)[0]))
	awaitLine(t, a.child, "no balancer is reachable")
}

func TestAnnouncedRuleRestrictsItsServices(t *testing.T) {
	users, err := filepath.Abs("../examples/admins.htpasswd")
	if err != nil {
		t.Fatal(err)
	}
	m := newAnnouncedTo(t, fmt.Sprintf(`  - { domains: auth.test, auth: { users: %q } }
  - { domains: allow.test, allow: 192.0.2.1 }
  - { domains: rate.test, rate: 1/h }
`, users))
	client := clientOf(t, m.web, new(net.Dialer).DialContext)
	startLocalAgent(t, "app1", m, "--name", "app", "--domains", "auth.test,allow.test,rate.test", "--port", portIn(newNode(t, inspect("app"))))
	awaitAnswer(t, client, "ann:wrong@auth.test", http.StatusUnauthorized) // a 503 if the file is not loaded
	awaitAnswer(t, client, "allow.test", http.StatusForbidden)
	awaitAnswer(t, client, "rate.test", http.StatusTooManyRequests)
}
