package serve

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/machine/listen"
	"roost/internal/services/supervisor/protocol"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// byKey returns a configuration that routes /KEY to the instances of a service. Each instance responds with its PID.
func byKey(t *testing.T, instances string) (text string) {
	service := pages(t, "node", "-e", "require('http').createServer((q, a) => a.end(String(process.pid))).listen(3000)")
	return fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\", debug_header: true } }\nroutes: [ { match: { path: \"/{k}\" }, key: \"{k}\", pool: shop } ]\n"+
		"pools: { shop: { keeps: sessions, service: shop } }\nstate: %s\nadmin: { listen: off }\n", state(t)) +
		strings.Replace(service, "port: 3000", "port: 3000, instances: "+instances+", idle: { freeze: 1s, stop: 3s }", 1)
}

// served identifies the node and the process that served a request.
type served struct{ node, process string }

func (lb *testBalancer) requestKey(key string) served {
	lb.t.Helper()
	client := http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get("http://" + lb.addr("web") + "/" + key)
	if err != nil {
		lb.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != 200 {
		lb.t.Fatalf("GET /%s = %s %q, %v; want 200", key, resp.Status, body, err)
	}
	return served{resp.Header.Get("Roost-Node"), string(body)}
}

// starts returns how often each node of the service shop was started.
func (lb *testBalancer) starts() map[string]int {
	starts := map[string]int{}
	for _, s := range lb.services.States() {
		starts[strings.Replace(string(s.ID), "@", "-", 1)] = s.Starts
	}
	return starts
}

func (lb *testBalancer) awaitShop(state string) core.ServiceStatus {
	lb.t.Helper()
	s := lb.await("the service is "+state, func(s core.Status) bool { return len(s.Services) == 1 && s.Services[0].State == state })
	return s.Services[0]
}

func TestKeysKeepTheirInstance(t *testing.T) {
	t.Parallel()
	text := byKey(t, "0-4")
	// Stops are enabled later, so that a busy machine cannot stop an instance while the test expects the same process.
	lb := start(t, strings.Replace(text, "stop: 3s", "stop: 1h", 1), testOptions{})
	// Find two keys with different instances, and record the processes that serve them.
	first := map[string]served{"a": lb.requestKey("a")}
	for i := 0; len(first) < 2; i++ {
		key := fmt.Sprint("b", i)
		if k, err := lb.Key("shop", key); err != nil {
			t.Fatal(err)
		} else if string(k.Homes[0]) != first["a"].node {
			first[key] = lb.requestKey(key)
		}
	}
	check := func(when string, sameProcess bool) {
		t.Helper()
		for key, was := range first {
			for range 3 {
				now := lb.requestKey(key)
				if now.node != was.node || sameProcess != (now.process == was.process) {
					t.Errorf("%s: key %s was served by %+v, and first by %+v; want the same node, and same process = %v", when, key, now, was, sameProcess)
				}
			}
		}
		for node, n := range lb.starts() {
			if used := slices.ContainsFunc(slices.Collect(maps.Values(first)), func(s served) bool { return s.node == node }); used != (n > 0) {
				t.Errorf("%s: node %s was started %d times; want it started only if it has a key (has one: %v)", when, node, n, used)
			}
		}
	}
	check("at first", true)
	if s := lb.awaitShop("frozen"); s.Instances != 2 { // the balancer's idle connections must not prevent the freeze
		t.Errorf("the frozen service has %d instances, want 2", s.Instances)
	}
	check("after a freeze", true)
	lb.write(text)
	lb.reloaded()
	if s := lb.awaitShop("stopped"); s.Instances != 0 || s.Starts != 2 {
		t.Errorf("the stopped service has %d instances and %d starts, want 0 and 2", s.Instances, s.Starts)
	}
	for _, n := range lb.Status().Pools[0].Nodes {
		if (n.Health != "healthy" && n.Health != "checking") || n.Effective != 1 {
			t.Errorf("status of a stopped instance's node = %+v, want verdict well or unproven and effective weight 1", n)
		}
	}
	check("after a stop", false)
	killSupervisor(t, lb.config().State)
	lb.log.await(lb.log.await(0, "the service supervisor exited"), "configuration applied")
	check("with a new supervisor", false)
	if err := lb.end(); err != nil {
		t.Errorf("Run() = %v, want a clean shutdown", err)
	}
	lb = start(t, text, testOptions{})
	check("with a new balancer", false)
}

func TestMinimumInstancesStartWithoutRequests(t *testing.T) {
	t.Parallel()
	lb := start(t, byKey(t, "2-3"), testOptions{})
	lb.await("two instances are running", func(s core.Status) bool {
		return len(s.Services) == 1 && s.Services[0].State == "running" && s.Services[0].Instances == 2
	})
	if starts := lb.starts(); !maps.Equal(starts, map[string]int{"shop-1": 1, "shop-2": 1, "shop-3": 0}) {
		t.Errorf("starts per node = %v, want 1 for shop-1 and shop-2, and 0 for shop-3", starts)
	}
}

func TestBalancerRespondsForInstanceThatCannotStart(t *testing.T) {
	t.Parallel()
	text := strings.Replace(byKey(t, "0-2"), "require('http')", "require('express')", 1)
	lb := start(t, text, testOptions{})
	for _, method := range []string{"GET", "POST"} {
		q, _ := http.NewRequest(method, "http://"+lb.addr("web")+"/a", nil)
		resp, err := http.DefaultClient.Do(q)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != 503 || resp.Header.Get("Retry-After") == "" {
			t.Errorf("%s /a = %s with headers %v, want 503 with Retry-After", method, resp.Status, resp.Header)
		}
	}
	s := lb.await("the service reports a problem", func(s core.Status) bool { return len(s.Services) == 1 && s.Services[0].Problem != "" })
	if p := s.Services[0].Problem; !strings.HasPrefix(p, "instance ") || !strings.HasSuffix(p, "last output: Cannot find module 'express'") {
		t.Errorf("Problem = %q, want it to name the instance and end with \"Cannot find module 'express'\"", p)
	}
}

// Reloads switch a pool between fixed nodes and a service's instances, under load.
func TestReloadsMoveAPoolToAServiceAndBackUnderClients(t *testing.T) {
	t.Parallel()
	backend, _ := echo(t, "pool")
	byService := strings.Replace(byKey(t, "0-2"), "127.0.0.1:0", porttest.Free(t), 1)
	byNodes := strings.Replace(byService, "shop: { service: shop }", fmt.Sprintf("shop: { nodes: [ %q ] }", backend), 1)
	lb := start(t, byNodes, testOptions{})
	stop := startLoad(t, "http://"+lb.addr("web")+"/x", func(status int, body string) bool { return status == 200 })
	defer stop()
	for range 3 {
		for _, text := range []string{byService, byNodes} {
			lb.write(text)
			lb.reloaded()
			if node := lb.requestKey("x").node; strings.HasPrefix(node, "shop-") != (text == byService) {
				t.Errorf("node %q served the request after the reload; want an instance of shop: %v", node, text == byService)
			}
		}
	}
}

func TestFailedStartLeavesNoSupervisor(t *testing.T) {
	t.Parallel()
	backend, _ := echo(t, "taken")
	dir := state(t)
	file := filepath.Join(t.TempDir(), "roost.yaml")
	text := fmt.Sprintf("listeners: { web: { address: %q, service: shop } }\nservices: { shop: { command: [ x ], port: 1 } }\nstate: %s\nadmin: { listen: off }\n", backend, dir)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	lb := testBalancer{t: t, file: file}
	b, err := Open(lb.load(), Options{LogTo: t.Output(), Version: "test"})
	if b != nil || err == nil || !strings.Contains(err.Error(), "shop: listen on "+backend) {
		t.Fatalf("Open with the service's address in use = %p, %v; want nil and the error \"shop: listen on %s\"", b, err, backend)
	}
	if _, err := protocol.Dial(filepath.Join(dir, "services.sock")); err == nil {
		t.Error("the supervisor is still running after Open failed")
	}
}

// Without a state directory, the new process finds the supervisor only through its environment.
func TestAnUpgradeWithoutStateKeepsServices(t *testing.T) {
	t.Parallel()
	web := porttest.Free(t)
	lb := upgradable(t, fmt.Sprintf("listeners: { web: { address: %q, service: shop } }\n%s", web, nodejs(t)))
	if body := getOnce(t, web); body != "page" {
		t.Errorf("body before the upgrade = %q, want \"page\"", body)
	}
	client := lb.services.Client()
	up, err := lb.Upgrade(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if body := getOnce(t, web); body != "page" {
		t.Errorf("body after the upgrade = %q, want \"page\"", body)
	}
	if all, err := client.Status(t.Context()); err != nil || len(all) != 1 || all[0].Starts != 1 {
		t.Errorf("services after the upgrade = %+v, %v; want one with 1 start", all, err)
	}
	dir := filepath.Dir(lb.services.Environment()[0][len("ROOST_SERVICES="):] + "/x")
	if p, err := os.FindProcess(up.PID); err != nil || p.Signal(syscall.SIGTERM) != nil {
		t.Fatalf("cannot send SIGTERM to the new process %d (FindProcess error: %v)", up.PID, err)
	}
	waittest.For(t, dir+" is removed", func() bool {
		_, err := os.Stat(dir)
		return os.IsNotExist(err)
	})
}

// An upgrade swaps two addresses between a pool and a service. The supervisor rejects the change at first, because a third address is in use.
func TestServiceChangesAreRetriedAfterUpgrade(t *testing.T) {
	t.Parallel()
	backend, _ := echo(t, "pool")
	one := porttest.Free(t)
	two := porttest.Free(t)
	taken := porttest.Free(t)
	dir := state(t)
	service := nodejs(t)
	text := "listeners: { one: { address: %q%s }, two: { address: %q%s }%s }\npools: { fn: { nodes: [ %q ] } }\n%sstate: %s\nadmin: { listen: off }\n"
	lb := upgradable(t, fmt.Sprintf(text, one, ", service: shop", two, "", "", backend, service, dir))
	ln, err := net.Listen("tcp", taken)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	service = strings.Replace(service, "services: {", "services: { more: { command: [ x ], port: 1 },", 1)
	lb.write(fmt.Sprintf(text, one, "", two, ", service: shop", fmt.Sprintf(", more: { address: %q, service: more }", taken), backend, service, dir))
	up, err := lb.Upgrade(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	endChild(t, dir+"/roost.sock", up.PID)
	overSocket(t, dir+"/roost.sock").do("GET", "/api/v1/status", "", nil) // returns only after the first attempt
	ln.Close()
	if body := getOnce(t, two); body != "page" {
		t.Errorf("body at the service's new address = %q, want \"page\"", body)
	}
	if body := getOnce(t, one); body != "pool /x" {
		t.Errorf("body at the pool's new address = %q, want \"pool /x\"", body)
	}
}

func TestReloadReclaimsSocketNotYetHandedToService(t *testing.T) {
	t.Parallel()
	backend, _ := echo(t, "pool")
	conf := "listeners: { one: { address: %q } }\npools: { fn: { nodes: [ %q ] } }\n"
	lb := start(t, fmt.Sprintf(conf, porttest.Free(t), backend), testOptions{before: func(b *Balancer) {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		b.inUse.claimed = []listen.Socket{{Address: ln.Addr().String(), Listener: ln}}
	}})
	address := lb.inUse.claimed[0].Address
	waits := dial(t, address)
	lb.write(fmt.Sprintf(conf, address, backend))
	lb.reloaded()
	if body, _ := waits.get("/x"); body != "pool /x" {
		t.Errorf("body for the client queued at the reclaimed socket = %q, want \"pool /x\"", body)
	}
}

// ":80" and "127.0.0.1:80" overlap, so a queued client must follow a reload in either direction.
func TestWaitingClientFollowsAReloadFromAServiceToAnOverlappingAddress(t *testing.T) {
	t.Parallel()
	backend, _ := echo(t, "pool")
	for name, hosts := range map[string][2]string{"narrower": {"", "127.0.0.1"}, "wider": {"127.0.0.1", ""}} {
		t.Run(name, func(t *testing.T) {
			address := porttest.Free(t)
			_, port, _ := net.SplitHostPort(address)
			neverListens := pages(t, "sleep", "600")
			lb := start(t, fmt.Sprintf("listeners: { web: { address: %q, service: shop } }\n%s", hosts[0]+":"+port, neverListens), testOptions{})
			c := dial(t, address)
			defer c.Close()
			c.send("/x")
			lb.awaitService("the service is starting", func(s protocol.Status) bool { return s.State == "starting" })

			lb.write(fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ %q ] } }\n", hosts[1]+":"+port, backend))
			lb.reloaded()
			if body, _ := c.receive(); body != "pool /x" {
				t.Errorf("body for the queued client = %q, want \"pool /x\"", body)
			}
		})
	}
}

// needSocketFilters skips the test if the supervisor may not hold back new connections from a socket
// that is about to close. The kernel resets those that arrive just before the close.
func needSocketFilters(t *testing.T) {
	t.Helper()
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	dropAll := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	err = unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &dropAll)
	if errors.Is(err, unix.EPERM) {
		t.Skip("this kernel requires CAP_NET_ADMIN for filters on TCP sockets")
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestReloadsMoveOverlappingAddressesUnderClients(t *testing.T) {
	needSocketFilters(t)
	backend, _ := echo(t, "pool")
	service := python(t)
	narrow := porttest.Free(t)
	_, port, _ := net.SplitHostPort(narrow)
	byService := func(address string) string {
		return fmt.Sprintf("listeners: { web: { address: %q, service: shop } }\n%s", address, service)
	}
	byPool := func(address string) string {
		return fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ %q ] } }\n", address, backend)
	}
	wide := ":" + port
	for name, steps := range map[string][2]string{
		"service to service": {byService(narrow), byService(wide)},
		"engine to service":  {byPool(narrow), byService(wide)},
		"service to engine":  {byService(narrow), byPool(wide)},
	} {
		t.Run(name, func(t *testing.T) {
			lb := start(t, steps[0], testOptions{})
			stop := startLoad(t, "http://"+narrow+"/x", func(status int, body string) bool { return status == 200 && (body == "page" || body == "pool /x") })
			defer stop()
			for range 2 {
				for _, text := range []string{steps[1], steps[0]} {
					lb.write(text)
					lb.reloaded()
				}
			}
		})
	}
}
