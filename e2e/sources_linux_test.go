package e2e

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

var sourceAway = flag.Duration("source-away", time.Second, "how long the servers of node sources stay down")

// Real servers list the nodes, and a proxy injects faults into their responses.
func TestFailingNodeSourcesFailNoRequest(t *testing.T) {
	t.Parallel()
	var all sync.WaitGroup // the subtests mostly wait, so they all run at once, regardless of -parallel
	for name, open := range map[string]func(*testing.T) *nodeRegistry{
		"dns":        func(t *testing.T) *nodeRegistry { return newDnsmasq(t, "dns:api.test:80") },
		"srv":        func(t *testing.T) *nodeRegistry { return newDnsmasq(t, "srv:_http._tcp.api.test") },
		"docker":     newPodmanRegistry,
		"consul":     newConsul,
		"kubernetes": newKubernetes,
	} {
		all.Go(func() { t.Run(name, func(t *testing.T) { survivesFaults(t, open(t)) }) })
	}
	all.Wait()
}

func survivesFaults(t *testing.T, r *nodeRegistry) {
	const rate = 50
	r.start()
	r.list(r.nodes[:3])
	b := followSource(t, r.host, r.source, r.env...)
	b.awaitListed(t, "at first", r.nodes[:3]...)
	client := newClient(t, false)
	transport := client.Transport.(*http.Transport)
	transport.DialContext, transport.MaxConnsPerHost = r.host.dial, 4 // each dial takes a thread, so they would pile up on a busy machine
	l := startLoad(t, rate, func(ctx context.Context, c *call) { exchange(ctx, client, b.url(fmt.Sprintf("/%d", c.n)), nil, c) })

	r.faults.set(answerReversed)
	r.list(r.nodes)
	r.faults.await(t)
	b.awaitListed(t, "with a reversed list", r.nodes...)

	r.faults.set(answerSlow)
	r.list(r.nodes[1:])
	r.faults.await(t)
	b.awaitListed(t, "with a slow server", r.nodes[1:]...)

	if r.exact {
		r.faults.set(answerIntact)
		r.list(r.nodes)
	} else {
		r.faults.set(answerEmpty)
		r.list(r.nodes)
		b.stderr.await(t, 1, "lost more than half of its nodes", func(line string) bool { return strings.Contains(line, "lost more than half of its nodes") })
		r.faults.set(answerIntact)
	}
	b.awaitListed(t, "with all nodes again", r.nodes...)

	for _, step := range []struct {
		fault         answerFault
		before, after []string
	}{{answerCut, r.nodes, r.nodes[:3]}, {answerGone, r.nodes[:3], r.nodes}} {
		r.faults.set(step.fault)
		r.list(step.after)
		b.awaitFailingSource(t, string(step.fault), step.before)
		r.faults.set(answerIntact)
		b.awaitListed(t, "after "+string(step.fault), step.after...)
	}

	r.server.kill()
	b.awaitFailingSource(t, "server down", r.nodes)
	for range *sourceAway / time.Second {
		l.begun(t, rate)
	}
	b.awaitFailingSource(t, "server still down", r.nodes)
	r.start()
	r.list(r.nodes[2:])
	back := time.Now()
	b.awaitListed(t, "after the server's restart", r.nodes[2:]...)
	right := time.Now()
	l.begun(t, rate)

	calls := l.finish(t)
	failures := few{t: t}
	defer failures.close()
	var longest time.Duration
	for _, c := range calls {
		longest = max(longest, c.end.Sub(c.begin))
		if c.failed() || (c.begin.After(right) && !slices.Contains(r.nodes[2:], c.node)) {
			failures.Errorf("request failed, or reached a node that is no longer listed: %v", c)
		}
	}
	t.Logf("%d of %d requests failed, the longest took %v; the nodes were right %v after the server was back",
		failures.n, len(calls), longest.Round(time.Millisecond), right.Sub(back).Round(time.Millisecond))
}

// Podman's container lists lack the health state, and its events arrive before the result of a check.
func TestContainersOfPodmanGetTrafficWhileTheyAreHealthy(t *testing.T) {
	t.Parallel()
	p := newPodman(t)
	plain := p.run("plain")
	checked := p.run("checked", "--health-cmd", "sleep 0.3; test -e /well", "--health-retries", "1", "--health-interval", "disable")
	p.serve()
	b := followSource(t, p.host, "docker:app=api:80", "DOCKER_HOST=tcp://"+registryAddress)
	b.awaitListed(t, "while a container is starting", plain)
	p.must("exec", "checked", "touch", "/well")
	p.must("healthcheck", "run", "checked")
	b.awaitListed(t, "after a passed health check", plain, checked)
	p.must("exec", "checked", "rm", "/well")
	p.command("healthcheck", "run", "checked").Run() // fails, as the check does
	b.awaitListed(t, "after a failed health check", plain)
	late := p.run("late")
	b.awaitListed(t, "after a container started", plain, late)
	p.must("kill", "plain")
	b.awaitListed(t, "after a container was killed", late)
}

func TestConsulSourceHonoursChecksTokensAndDNS(t *testing.T) {
	t.Parallel()
	r := newConsul(t)
	r.start()
	r.list(r.nodes)
	env := []string{"CONSUL_HTTP_ADDR=" + registryAddress, "CONSUL_HTTP_TOKEN=" + registryToken}
	b := followSource(t, r.host, "consul:api?tag=v2", env...)
	b.awaitListed(t, "at first", r.nodes...)
	r.call(t, "PUT", "/v1/agent/check/fail/service:"+r.nodes[0], "")
	r.call(t, "PUT", "/v1/agent/service/maintenance/"+r.nodes[1]+"?enable=true", "")
	b.awaitListed(t, "with one node critical and one in maintenance", r.nodes[2:]...)
	b.kill()

	for token, want := range map[string]string{"": "CONSUL_HTTP_TOKEN may not read", "wrong": "set CONSUL_HTTP_TOKEN to a token with"} {
		b = followSource(t, r.host, "consul:api", env[0], "CONSUL_HTTP_TOKEN="+token)
		b.awaitInStatus(t, want)
		b.kill()
	}

	pools := ""
	for i := range 250 { // more than the connections that Consul allows
		pools += fmt.Sprintf("  p%d: { nodes: [ 'consul:api' ] }\n", i)
	}
	b = followPools(t, r.host, pools+"routes: [ { pool: p0 } ]", env...)
	waittest.Within(t, promptly, func() string {
		for _, p := range b.status(t).Pools {
			if len(p.Nodes) == 0 || p.Sources[0].Problem != "" {
				return fmt.Sprintf("pool %s has %d nodes and the source %+v, want nodes and no problem", p.ID, len(p.Nodes), p.Sources[0])
			}
		}
		return ""
	})
	r.call(t, "GET", "/v1/agent/self", "")
	b.kill()

	var many []string // more than fit into a datagram
	for i := range 100 {
		many = append(many, fmt.Sprintf("10.78.0.%d", 100+i))
	}
	r.list(many)
	r.call(t, "PUT", "/v1/agent/token/default", fmt.Sprintf(`{"Token":%q}`, registryToken)) // which DNS uses
	for _, source := range []string{"srv:api.service.consul", "dns:api.service.consul:80"} {
		b = followSource(t, r.host, source+"?server=127.0.0.1:8600")
		b.awaitListed(t, source, many...)
		b.kill()
	}
}

func TestDocumentedKubernetesRoleIsSufficient(t *testing.T) {
	t.Parallel()
	r := newKubernetes(t)
	r.start()
	r.list(r.nodes)
	cluster := fmt.Sprintf(`server: "https://%s", certificate-authority: %q`, registryAddress, filepath.Join(r.dir, "apiserver.crt"))
	b := followSource(t, r.host, "kubernetes:api", kubeconfigVariable(t, cluster, "reader"))
	b.awaitInStatus(t, "give the account a Role with the verbs list and watch")
	const rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/"
	r.call(t, "POST", rbac+"roles", `{"metadata":{"name":"roost"},"rules":[{"apiGroups":["discovery.k8s.io"],"resources":["endpointslices"],"verbs":["list","watch"]}]}`)
	r.call(t, "POST", rbac+"rolebindings", `{"metadata":{"name":"roost"},"roleRef":{"kind":"Role","name":"roost"},"subjects":[{"kind":"User","name":"reader"}]}`)
	b.awaitListed(t, "with the role", r.nodes...)
	r.list(r.nodes[1:])
	r.call(t, "PUT", endpointSlices+"/"+r.nodes[1], endpointSlice(r.nodes[1], false))
	b.awaitListed(t, "with one endpoint deleted and one not ready", r.nodes[2:]...)

	r.call(t, "POST", endpointSlices, strings.Replace(endpointSlice(r.nodes[0], true), `"conditions"`, `"targetRef":{"kind":"Pod","name":"api-0"},"conditions"`, 1))
	b.awaitListed(t, "with a pod of a StatefulSet", slices.Concat(r.nodes[:1], r.nodes[2:])...)
	if nodes := b.status(t).Pools[0].Nodes; !slices.ContainsFunc(nodes, func(n core.NodeStatus) bool { return n.ID == "api-0" }) {
		t.Errorf("nodes = %+v, want one with the pod's name api-0", nodes)
	}
}

// awaitFailingSource waits until the balancer reports that its source is failing. The nodes must not change meanwhile.
func (b *balancer) awaitFailingSource(t *testing.T, when string, ips []string) {
	t.Helper()
	waittest.Within(t, promptly, func() string {
		same, silent, text := b.listed(t, ips)
		if !same {
			t.Fatalf("%s: the nodes changed while the source was failing: %s", when, text)
		}
		if !silent {
			return when + ": the source is not reported as failing: " + text
		}
		return ""
	})
}
