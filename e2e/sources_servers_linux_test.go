package e2e

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"roost/internal/testkit/waittest"
)

const (
	registryPort    = "7000"
	registryAddress = "127.0.0.1:" + registryPort
	registryToken   = "admin" // has all permissions
)

// nodeRegistry is a real server that lists nodes. It runs in its own network namespace.
type nodeRegistry struct {
	host        *host
	dir, scheme string
	server      *child
	faults      faultProxy
	source      string // together with env, points a balancer at the fault proxy
	env         []string
	nodes       []string // four IP addresses that serve port 80, whether listed or not
	exact       bool     // an empty list from this server empties the pool at once

	start func() // starts or restarts the server
	list  func(nodes []string)
}

// newLoneHost creates an isolated host, on which all ports are free.
func newLoneHost(t *testing.T) *host {
	t.Helper()
	h := &host{ns: "roost-" + rand.Text()}
	if out, err := exec.Command(program(t, "ip"), "netns", "add", h.ns).CombinedOutput(); err != nil {
		missing(t, fmt.Sprintf("cannot create a network namespace: %v %s", err, out))
	}
	t.Cleanup(func() { exec.Command("ip", "netns", "del", h.ns).Run() })
	s := site{t: t}
	s.run("ip", "-n", h.ns, "link", "set", "lo", "up")
	s.run("ip", "-n", h.ns, "addr", "add", "10.78.0.1/24", "dev", "lo") // Kubernetes refuses endpoints in 127/8
	return h
}

func newNodeRegistry(t *testing.T, source string, env ...string) *nodeRegistry {
	r := &nodeRegistry{host: newLoneHost(t), dir: t.TempDir(), scheme: "http", source: source, env: env}
	for i := range 4 {
		node := host{ns: r.host.ns, ip: fmt.Sprintf("10.78.0.%d", 11+i)}
		serveNode(t, node.listen(t, 80), listedNode(node.ip))
		r.nodes = append(r.nodes, node.ip)
	}
	return r
}

// listedNode is like echo, but also accepts an upgrade, after which it closes the connection.
func listedNode(name string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") == "" {
			echo(name).ServeHTTP(w, r)
			return
		}
		if c, _, err := http.NewResponseController(w).Hijack(); err == nil {
			fmt.Fprintf(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\nNode: %s\r\n\r\n", name)
			io.WriteString(c, "\x81\x02hi") // a connection that the node closes without a message forms no group
			c.Close()
		}
	})
}

func (r *nodeRegistry) transport() *http.Transport {
	return &http.Transport{DialContext: r.host.dial, DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
}

func (r *nodeRegistry) request(method, path, contentType, body string) (status int, answer string, err error) {
	q, err := http.NewRequest(method, r.scheme+"://"+registryAddress+path, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	q.Header = http.Header{"Authorization": {"Bearer " + registryToken}, "Content-Type": {contentType}}
	resp, err := (&http.Client{Timeout: patience, Transport: r.transport()}).Do(q)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text), err
}

// call repeats a request until it succeeds, because the server may still be starting.
func (r *nodeRegistry) call(t *testing.T, method, path, json string) {
	t.Helper()
	waittest.Slow(t, 3*patience, func() string {
		if status, answer, err := r.request(method, path, "application/json", json); err != nil || status >= 300 {
			return fmt.Sprintf("%s %s: status %d, error %v; want 2xx\n%s", method, path, status, err, answer)
		}
		return ""
	})
}

// listOneByOne returns a nodeRegistry.list that adds and removes single nodes. listed is the server's initial list.
func listOneByOne(listed []string, add, remove func(ip string)) func([]string) {
	return func(nodes []string) {
		for _, ip := range nodes {
			if !slices.Contains(listed, ip) {
				add(ip)
			}
		}
		for _, ip := range listed {
			if !slices.Contains(nodes, ip) {
				remove(ip)
			}
		}
		listed = nodes
	}
}

// startRegistry starts a server, and waits until it listens at registryAddress.
func startRegistry(t *testing.T, h *host, cmd *exec.Cmd) *child {
	t.Helper()
	server := start(t, cmd)
	waittest.Until(t, func() string {
		c, err := h.dial(t.Context(), "tcp", registryAddress)
		if err != nil {
			return err.Error()
		}
		c.Close()
		return ""
	})
	return server
}

// optionalProgram finds a program that .ci/run installs only where micromamba exists, or skips the test.
func optionalProgram(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("SKIP: %s is not installed", name)
	}
	return path
}

// fileWith returns the path of a new file.
func fileWith(t testing.TB, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func newDnsmasq(t *testing.T, source string) *nodeRegistry {
	dnsmasq := program(t, "dnsmasq")
	r := newNodeRegistry(t, source+"?server="+faultProxyAddress)
	var records []string
	r.start = func() {
		r.server = startRegistry(t, r.host, r.host.command(dnsmasq, append(records, "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts",
			"--local=/test/", "--local-ttl=1", "--port="+registryPort)...))
	}
	r.list = func(nodes []string) {
		records = nil
		for _, ip := range nodes {
			records = append(records, fmt.Sprintf("--host-record=api.test,n%s.test,%[1]s", ip), fmt.Sprintf("--srv-host=_http._tcp.api.test,n%s.test,80", ip))
		}
		r.faults.restarting.Lock() // dnsmasq reads SRV records only when it starts
		defer r.faults.restarting.Unlock()
		r.server.kill()
		r.start()
	}
	r.faults.serveDNS(t, r.host)
	return r
}

func newConsul(t *testing.T) *nodeRegistry {
	consul := optionalProgram(t, "consul")
	r := newNodeRegistry(t, "consul:api", "CONSUL_HTTP_ADDR="+faultProxyAddress, "CONSUL_HTTP_TOKEN="+registryToken)
	r.start = func() {
		r.server = startRegistry(t, r.host, r.host.command(consul, "agent", "-server", "-bootstrap", "-node", "one", "-bind", "127.0.0.1", "-http-port", registryPort,
			"-data-dir", r.dir, "-hcl", "disable_update_check = true", "-hcl", "performance { raft_multiplier = 1 }",
			"-hcl", fmt.Sprintf(`acl { enabled = true, default_policy = "deny", tokens { master = %q, agent = %[1]q } }`, registryToken)))
	}
	r.list = listOneByOne(nil, func(ip string) {
		r.call(t, "PUT", "/v1/agent/service/register", fmt.Sprintf(`{"Name":"api","ID":%q,"Address":%[1]q,"Port":80,"Tags":["v2"],"Check":{"TTL":"1h","Status":"passing"}}`, ip))
		r.call(t, "PUT", "/v1/agent/check/pass/service:"+ip, "") // only an explicit pass survives a restart
	}, func(ip string) { r.call(t, "PUT", "/v1/agent/service/deregister/"+ip, "") })
	r.faults.serveHTTP(t, r)
	return r
}

const endpointSlices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"

func endpointSlice(ip string, ready bool) string {
	return fmt.Sprintf(`{"metadata":{"name":%q,"labels":{"kubernetes.io/service-name":"api"}},"addressType":"IPv4",
		"ports":[{"name":"http","port":80}],"endpoints":[{"addresses":[%[1]q],"conditions":{"ready":%v}}]}`, ip, ready)
}

func kubeconfigVariable(t *testing.T, cluster, token string) string {
	return "KUBECONFIG=" + fileWith(t, fmt.Sprintf(`{ current-context: a, contexts: [ { name: a, context: { cluster: a, user: a } } ],
  clusters: [ { name: a, cluster: { %s } } ], users: [ { name: a, user: { token: %s } } ] }`, cluster, token))
}

// newAPIServer starts etcd, and prepares a Kubernetes API server without a fault proxy.
func newAPIServer(t *testing.T) *nodeRegistry {
	apiserver := optionalProgram(t, "kube-apiserver")
	etcd := program(t, "etcd")
	r := newNodeRegistry(t, "kubernetes:default/api:http", kubeconfigVariable(t, `server: "http://`+faultProxyAddress+`"`, registryToken))
	r.scheme = "https"
	r.exact = true
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	keyFile := fileWith(t, string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})))
	tokens := fileWith(t, registryToken+",admin,1,system:masters\nreader,reader,2\n")
	start(t, r.host.command(etcd, "--data-dir", filepath.Join(r.dir, "etcd")))
	r.start = func() {
		r.server = startRegistry(t, r.host, r.host.command(apiserver, "--etcd-servers=http://127.0.0.1:2379", "--cert-dir="+r.dir, "--bind-address=127.0.0.1",
			"--secure-port="+registryPort, "--advertise-address=10.78.0.1", "--service-cluster-ip-range=10.79.0.0/24", "--authorization-mode=RBAC",
			"--token-auth-file="+tokens, "--service-account-issuer=test", "--service-account-key-file="+keyFile, "--service-account-signing-key-file="+keyFile))
	}
	return r
}

// newKubernetes prepares an API server behind a fault proxy. The server also has the user and token "reader", without permissions.
func newKubernetes(t *testing.T) *nodeRegistry {
	r := newAPIServer(t)
	// Old resource versions expire only after a restart, so start the server once in advance.
	r.start()
	r.call(t, "GET", "/api/v1/namespaces/default", "")
	r.server.kill()
	r.list = listOneByOne(nil,
		func(ip string) { r.call(t, "POST", endpointSlices, endpointSlice(ip, true)) },
		func(ip string) { r.call(t, "DELETE", endpointSlices+"/"+ip, "") })
	r.faults.serveHTTP(t, r)
	return r
}

// newPodmanRegistry pauses the containers that are not to be listed.
func newPodmanRegistry(t *testing.T) *nodeRegistry {
	p := newPodman(t)
	r := &nodeRegistry{host: p.host, scheme: "http", exact: true, source: "docker:app=api:80", env: []string{"DOCKER_HOST=tcp://" + faultProxyAddress}}
	names := map[string]string{}
	for _, name := range []string{"a", "b", "c", "d"} {
		ip := p.run(name)
		r.nodes = append(r.nodes, ip)
		names[ip] = name
	}
	r.start = func() { r.server = p.serve() }
	r.list = listOneByOne(r.nodes, func(ip string) { p.must("unpause", names[ip]) }, func(ip string) { p.must("pause", names[ip]) })
	t.Cleanup(func() { p.command("unpause", "--all").Run() })
	r.faults.serveHTTP(t, r)
	return r
}

// podman keeps its storage in a temporary directory, and its bridge and firewall rules in its own network namespace.
type podman struct {
	t    *testing.T
	host *host
	dir  string
}

func newPodman(t *testing.T) *podman {
	program(t, "podman")
	program(t, "runc")
	p := &podman{t: t, host: newLoneHost(t), dir: shortDir(t)}
	if out, err := p.command(append(p.runArguments("--rm"), "true")...).CombinedOutput(); err != nil {
		t.Skipf("SKIP: Podman cannot start a container on this machine: %v\n%s", err, out)
	}
	t.Cleanup(func() { p.command("rm", "--all", "--force", "--time=0").Run() })
	return p
}

// command does not use "ip netns exec", which hides the cgroups.
func (p *podman) command(args ...string) *exec.Cmd {
	return exec.Command("nsenter", append([]string{"--net=/run/netns/" + p.host.ns, "podman", "--root", p.dir + "/storage", "--runroot", p.dir + "/run",
		"--tmpdir", p.dir + "/tmp", "--network-config-dir", p.dir, "--storage-driver=vfs", "--cgroup-manager=cgroupfs", "--events-backend=file", "--runtime=runc"}, args...)...)
}

func (p *podman) must(args ...string) string {
	p.t.Helper()
	cmd := p.command(args...)
	out, errs, code := command(p.t, patience, "", cmd.Path, cmd.Args[1:]...)
	if code != 0 {
		p.t.Fatalf("podman %s: exit %d: %s%s", strings.Join(args, " "), code, out, errs)
	}
	return strings.TrimSpace(out)
}

func (p *podman) serve() *child {
	return startRegistry(p.t, p.host, p.command("system", "service", "--time=0", "tcp://"+registryAddress))
}

// runArguments returns the arguments for a container that uses this machine's programs in place of an image.
func (p *podman) runArguments(options ...string) []string {
	args := append([]string{"run", "--ulimit=nofile=1024:1024", "--ulimit=nproc=4096:4096"}, options...)
	for _, path := range []string{"/bin", "/lib", "/lib64", "/usr"} {
		if _, err := os.Stat(path); err == nil {
			args = append(args, "--volume", path+":"+path+":ro")
		}
	}
	root, err := os.MkdirTemp(p.dir, "root")
	if err != nil {
		p.t.Fatal(err)
	}
	return append(args, "--rootfs", root)
}

// run starts a container with the label app=api. The test process serves the container's port 80.
func (p *podman) run(name string, options ...string) (ip string) {
	p.t.Helper()
	p.must(append(p.runArguments(append(options, "--detach", "--label=app=api", "--name", name)...), "sleep", "600")...)
	ip, ns, _ := strings.Cut(p.must("inspect", "--format={{.NetworkSettings.IPAddress}} {{.NetworkSettings.SandboxKey}}", name), " ")
	container := host{ns: filepath.Base(ns), ip: ip}
	serveNode(p.t, container.listen(p.t, 80), listedNode(ip))
	return ip
}
