package e2e

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// Three agents and two balancers run on separate hosts, under a load of 500 requests a second.
func TestAnnouncedServiceLifecycleUnderLoad(t *testing.T) {
	announcedServiceLifetime(t)
}

func BenchmarkAnnouncedService(b *testing.B) { benchmark(b, announcedServiceLifetime) }

func announcedServiceLifetime(t testing.TB) {
	const rate = 500
	names := []string{"app1", "app2", "app3"}
	s := newSite(t, append([]string{"client", "lb1", "lb2"}, names...)...)
	ms := membersOn(t, s, []string{"lb1", "lb2"}, []string{"client"}) // the node "client" serves all other host names
	var clients []*http.Client
	for _, m := range ms {
		m.more, clients = `announced: [ { domains: "*.example.com" } ]`, append(clients, clientOf(t, m.web, s.hosts["client"].dial))
	}
	boot(t, ms...)
	agree(t, ms)
	agents := map[string]*announcing{}
	programs := map[string]*process{}
	run := func(name string) { programs[name] = startProcessOn(t, name, s.hosts[name].listen(t, 3000)) }
	announce := func(name string) {
		agents[name] = startAgent(t, s.hosts[name].command, name, ":7946", ms[0], "--name", "shop", "--domains", "shop.example.com", "--port", "3000", "--health", "/healthz", "--drain", "2s")
	}
	// step calls do, and waits until both balancers send requests to exactly the hosts in takers.
	step := func(what string, do func(), takers ...string) {
		t.Helper()
		began := time.Now()
		do()
		waittest.Within(t, promptly, func() string {
			for _, m := range ms {
				var now []string
				for _, p := range m.status(t).Pools {
					for _, n := range p.Nodes {
						if p.ID == "shop" && n.Effective > 0 {
							now = append(now, names[slices.IndexFunc(names, func(name string) bool { return programs[name].addr == n.Address })])
						}
					}
				}
				if slices.Sort(now); !slices.Equal(now, takers) {
					return fmt.Sprintf("%s: %s sends to %v, want %v", what, m.name, now, takers)
				}
			}
			return ""
		})
		measureTime(t, what, time.Since(began), 2*time.Second)
	}
	for _, name := range names {
		run(name)
	}
	step("first-agent", func() { announce("app1") }, "app1")
	l := startLoad(t, rate, func(ctx context.Context, c *call) {
		var body []byte
		if c.n%3 == 0 {
			body = []byte("an order")
		}
		exchange(ctx, clients[c.n%2], fmt.Sprintf("http://shop.example.com/%d?ms=50", c.n%101), body, c)
	})
	step("more-agents", func() { announce("app2"); announce("app3") }, names...)
	step("new-file", func() {
		agents["app1"].put(t, "blog", "domains: blog.example.com, port: 3000")
		for _, c := range clients {
			waittest.Within(t, promptly, func() string {
				if resp, _ := get(t, c, "http://blog.example.com"); resp.Header.Get("Node") != "app1" {
					return fmt.Sprintf("GET blog.example.com was served by node %q, want app1", resp.Header.Get("Node"))
				}
				return ""
			})
		}
	}, names...)
	var deaths [][2]time.Time
	kill := func(name string) {
		began := time.Now()
		programs[name].kill()
		deaths = append(deaths, [2]time.Time{began, time.Now()})
	}
	l.begun(t, rate)
	step("program-killed", func() { kill("app3") }, "app1", "app2")
	ms[1].awaitOutput(t, "services", "service shop is down on app3")
	measureTime(t, "down-reported", time.Since(deaths[0][0]), 2*time.Second)
	step("program-back", func() { run("app3") }, names...)
	l.begun(t, rate)
	step("agent-stopped", func() { agents["app2"].signal(t, syscall.SIGTERM) }, "app1", "app3")
	if code := agents["app2"].wait(t, patience); code != 0 {
		t.Errorf("agent's exit code after SIGTERM = %d, want 0", code)
	}
	programs["app2"].kill()
	l.begun(t, rate/2)
	step("both-killed", func() { agents["app3"].kill(); kill("app3") }, "app1")
	l.begun(t, rate)

	errs := few{t: t}
	defer errs.close()
	calls := l.finish(t)
	lost := 0
	for _, c := range calls {
		if !c.failed() && c.node != "client" {
			continue
		}
		underWay := slices.ContainsFunc(deaths, func(d [2]time.Time) bool { return c.end.After(d[0]) && c.begin.Before(d[1]) })
		if lost++; !underWay || (c.node != programs["app3"].addr && c.node != "app3") {
			errs.Errorf("request failed or reached the default pool, but was not in flight on app3 when that was killed: %v", c)
		}
	}
	t.Logf("%d requests; %d failed because they were in flight on a killed program", len(calls), lost)
	for _, m := range ms {
		s := m.status(t)
		if _, _, other := s.Members.Apart(); other != nil || s.Reload.By != "start" {
			t.Errorf("%s: members %q, last reload %+v; want identical configurations and no reload since the start", m.name, s.Members.Summary, s.Reload)
		}
	}
}

func TestAnAgentStartsAServiceWithItsFirstRequest(t *testing.T) {
	t.Parallel()
	python := program(t, "python3")
	m := newAnnouncedTo(t, "")
	client := clientOf(t, m.web, new(net.Dialer).DialContext)
	ports := freePorts(t, 2)
	a := startLocalAgent(t, "app1", m)
	const settings = "domains: %s.example.com, address: 127.0.0.1, port: %s, command: [ %q, -m, %s, '%[2]s' ]"
	a.put(t, "blocked", settings, "blocked", portIn(echoes(t, 1)[0]), python, "http.server")
	a.put(t, "broken", settings, "broken", portIn(ports[1]), python, "nothing_of_this_name")
	a.put(t, "files", settings, "files", portIn(ports[0]), python, "http.server")
	m.awaitOutput(t, "services", "files.example.com 1 of 1", "broken.example.com 1 of 1", "service blocked is down on app1")
	awaitAnswer(t, client, "broken.example.com", http.StatusServiceUnavailable)
	m.awaitOutput(t, "services", "service broken is down on app1: exited with status 1")
	started := func(line string) bool { return strings.Contains(line, "files: listens after") }
	if started(a.stderr.tail(maxLines)) {
		t.Error("the service was started before its first request")
	}
	if resp, body := get(t, client, "http://files.example.com/files.yaml"); resp.StatusCode != http.StatusOK || !strings.HasPrefix(body, "files: ") {
		t.Errorf("GET /files.yaml: status %s, body %q; want 200 and the content of the file", resp.Status, body)
	}
	a.stderr.await(t, 1, "files: listens after", started)
	a.signal(t, syscall.SIGTERM)
	if code := a.wait(t, patience); code != 0 {
		t.Errorf("agent's exit code after SIGTERM = %d, want 0", code)
	}
	awaitAnswer(t, client, "files.example.com", http.StatusServiceUnavailable)
}

func TestAgentAnnouncesTheAddressThatReachesTheBalancer(t *testing.T) {
	t.Parallel()
	s := newSite(t, "lb1", "app1", "app2", "client")
	m := membersOn(t, s, []string{"lb1"}, []string{"client"})[0]
	m.more = `announced: [ { domains: "*.example.com" } ]`
	boot(t, m)
	ip := func(host, args string) {
		s.run(append([]string{"ip", "-n", s.hosts[host].ns}, strings.Fields(args)...)...)
	}
	ip("app1", "addr add 203.0.113.2/24 dev eth0")
	ip("app1", "route add default via 203.0.113.1")

	// The balancer reaches app2 at an address that is on none of its interfaces.
	const outside = "198.51.100.2"
	ip("lb1", "route add "+outside+" via "+s.hosts["app2"].ip)
	s.run("ip", "netns", "exec", s.hosts["app2"].ns, "nft",
		"add table ip nat; add chain ip nat in { type nat hook prerouting priority -100; }; add rule ip nat in ip daddr "+outside+" dnat to "+s.hosts["app2"].ip)

	client := clientOf(t, m.web, s.hosts["client"].dial)
	for name, c := range map[string]struct{ announced, flag string }{"app1": {s.hosts["app1"].ip, ""}, "app2": {outside, "--advertise=" + outside}} {
		startProcessOn(t, name, s.hosts[name].listen(t, 3000))
		startAgent(t, s.hosts[name].command, name, ":7946", m, strings.Fields("--domains "+name+".example.com --port 3000 "+c.flag)...)
		m.awaitOutput(t, "services", "1 of 1 "+c.announced+":3000 ("+name+")")
		if resp, _ := get(t, client, "http://"+name+".example.com"); resp.Header.Get("Node") != name {
			t.Errorf("GET %s.example.com was served by node %q, want %[1]s", name, resp.Header.Get("Node"))
		}
	}
}
