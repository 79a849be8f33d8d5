package docker

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/discover/discovertest"
	"roost/internal/discover/nodelist"
	"roost/internal/discover/rest"
	"roost/internal/testkit/waittest"
)

// daemon is a fake Docker API on a Unix socket.
type daemon struct {
	mu         sync.Mutex
	changed    chan struct{}
	containers string
	unlabeled  string // the response to a listing without filters, if not ""
	events     []string
	cut        bool // truncate the next container list
	eventsHang bool // requests for events get no response, not even a header
	requests   map[string]bool
	socket     string
}

func (d *daemon) set(containers, event string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.containers = containers
	d.events = append(d.events, event)
	close(d.changed)
	d.changed = make(chan struct{})
}

func (d *daemon) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	d.mu.Lock()
	d.requests[r.Method+" "+r.URL.Path+" "+r.FormValue("filters")] = true
	containers := d.containers
	from := len(d.events)
	if d.unlabeled != "" && r.FormValue("filters") == "" {
		containers = d.unlabeled
	}
	if d.cut && r.URL.Path != "/events" {
		containers = containers[:len(containers)/2]
		d.cut = false
	}
	d.mu.Unlock()
	if r.URL.Path != "/events" {
		w.Header().Set("Connection", "close") // so that each listing needs the socket
		fmt.Fprint(w, containers)
		return
	}
	if d.eventsHang {
		<-r.Context().Done()
		return
	}
	w.(http.Flusher).Flush()
	for {
		d.mu.Lock()
		events := d.events[from:]
		changed := d.changed
		d.mu.Unlock()
		for _, e := range events {
			if strings.Contains(e, `"network"`) == strings.Contains(r.FormValue("filters"), `"network"`) {
				fmt.Fprintln(w, e)
			}
			from++
		}
		w.(http.Flusher).Flush()
		select {
		case <-changed:
		case <-r.Context().Done():
			return
		}
	}
}

// serve starts d on a temporary socket, and returns a source whose DOCKER_HOST points to it. toggle stops or restarts the server.
func serve(t *testing.T, d *daemon, conf core.NodeSource) (s *Source, toggle func()) {
	t.Helper()
	d.changed = make(chan struct{})
	d.requests = map[string]bool{}
	dir, err := os.MkdirTemp("", "docker") // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	socket := filepath.Join(dir, "sock")
	d.socket = socket
	var server *httptest.Server
	stop := func() {
		if server != nil {
			discovertest.StopServer(server)
			server = nil
		}
	}
	start := func() {
		ln, err := net.Listen("unix", socket)
		if err != nil {
			t.Fatal(err)
		}
		server = &httptest.Server{Listener: ln, Config: &http.Server{Handler: d}}
		server.Start()
	}
	start()
	t.Cleanup(stop)
	s = New(conf, func() (string, bool) { return "", true })
	s.env = func(name string) string { return map[string]string{"DOCKER_HOST": "unix://" + socket}[name] }
	s.nets = func() []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix("172.17.0.0/16")} }
	return s, func() {
		if server != nil {
			stop()
		} else {
			start()
		}
	}
}

// bridgeContainer returns a container in Docker's default network.
func bridgeContainer(name, ip, status, ports string) string {
	return fmt.Sprintf(`{"Id":"0123456789abcdef","Names":["/%s"],"Status":%q,"Ports":[%s],"NetworkSettings":{"Networks":{"bridge":{"IPAddress":%q}}}}`, name, status, ports, ip)
}

func list(all ...string) string { return "[" + strings.Join(all, ",") + "]" }

const port80 = `{"PrivatePort":80,"Type":"tcp"}`

func TestContainersFollowEvents(t *testing.T) {
	t.Parallel()
	d := &daemon{containers: list(bridgeContainer("api-2", "172.17.0.3", "Up", port80), bridgeContainer("api-1", "172.17.0.2", "Up 2 minutes (healthy)", port80))}
	s, toggle := serve(t, d, core.NodeSource{Scheme: "docker", Name: "app=api"})
	f := discovertest.Follow(t, s)
	f.Await("initial listing", "api-1=172.17.0.2:80 api-2=172.17.0.3:80")
	d.set(list(bridgeContainer("api-1", "172.17.0.2", "Up", port80), bridgeContainer("api-3", "172.17.0.4", "Up 1 second (health: starting)", port80)), `{"Type":"container","Action":"die"}`)
	f.Await("with one container dead and one starting", "api-1=172.17.0.2:80")
	d.set(list(bridgeContainer("api-3", "172.17.0.4", "Up", port80), bridgeContainer("api-1", "172.17.0.2", "Up", port80)), `{"Type":"container","Action":"health_status: healthy"}`)
	f.Await("after the new container became healthy", "api-1=172.17.0.2:80 api-3=172.17.0.4:80")
	toggle()
	f.AwaitError("after the daemon stopped", "start Docker or Podman's socket, or set DOCKER_HOST")
	d.mu.Lock()
	d.containers = list(bridgeContainer("api-4", "172.17.0.5", "Up", port80))
	d.cut = true
	d.mu.Unlock()
	toggle()
	f.Await("after a restart and a truncated response", "api-4=172.17.0.5:80")
	d.set(list(), `{"Type":"container","Action":"die"}`)
	f.Await("after the last container died", "no running container has the label app=api")
	d.mu.Lock()
	defer d.mu.Unlock()
	allowed := []string{`GET /containers/json {"label":["app=api"],"status":["running"]}`, `GET /events {"label":["app=api"],"type":["container"]}`,
		`GET /events {"event":["connect","disconnect"],"type":["network"]}`}
	for request := range d.requests {
		if !slices.Contains(allowed, request) {
			t.Errorf("the source sent the request %s, want only %q", request, allowed)
		}
	}
}

func TestNetworkEventsTriggerAListing(t *testing.T) {
	t.Parallel()
	d := &daemon{containers: list(bridgeContainer("api", "172.17.0.2", "Up", port80))}
	s, _ := serve(t, d, core.NodeSource{Scheme: "docker", Name: "app=api"})
	f := discovertest.Follow(t, s)
	f.Await("initial listing", "api=172.17.0.2:80")
	// The rounds use up the listings that opening the streams has triggered.
	for _, ip := range []string{"172.17.0.3", "172.17.0.4", "172.17.0.5"} {
		d.set(list(bridgeContainer("api", ip, "Up", port80)), `{"Type":"network","Action":"connect"}`)
		f.Await("after a network event", "api="+ip+":80")
	}
}

func TestContainersAreListedAgainWithoutEvents(t *testing.T) {
	t.Parallel()
	d := &daemon{containers: list(bridgeContainer("api-1", "172.17.0.2", "Up", port80)), eventsHang: true}
	s, _ := serve(t, d, core.NodeSource{Scheme: "docker", Name: "app=api"})
	s.again = time.Second
	f := discovertest.Follow(t, s)
	f.Await("initial listing", "api-1=172.17.0.2:80")
	d.set(list(bridgeContainer("api-2", "172.17.0.3", "Up", port80)), "")
	f.Await("after the periodic listing", "api-2=172.17.0.3:80")
}

// Containers in a crash loop produce events continuously.
func TestEventBurstsAreCoalesced(t *testing.T) {
	t.Parallel()
	d := &daemon{containers: list(bridgeContainer("api-1", "172.17.0.2", "Up", port80))}
	s, _ := serve(t, d, core.NodeSource{Scheme: "docker", Name: "app=api"})
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	began := time.Now()
	lists := 0
	s.Follow(ctx, func(nodelist.Answer) {
		if lists++; lists == 5 {
			stop()
		}
		d.set(d.containers, `{"Type":"container","Action":"die"}`)
	})
	if took := time.Since(began); lists != 5 || took < 4*gap {
		t.Errorf("the source listed containers %d times in %v, want 5 times in at least %v", lists, took, 4*gap)
	}
}

func TestContainerAddressSelection(t *testing.T) {
	t.Parallel()
	published := `{"IP":"0.0.0.0","PrivatePort":80,"PublicPort":32768,"Type":"tcp"},{"IP":"::","PrivatePort":80,"PublicPort":32768,"Type":"tcp"}`
	local := `{"IP":"127.0.0.1","PrivatePort":80,"PublicPort":8080,"Type":"tcp"}`
	onHost := `{"Names":["/api"],"NetworkSettings":{"Networks":{"host":{"IPAddress":""}}}}`
	for _, test := range []struct{ port, host, reach, container, want string }{
		{"", "", "", bridgeContainer("api", "172.17.0.2", "", published), "api=172.17.0.2:80"},
		{"", "", "", bridgeContainer("api", "10.88.0.2", "", published), "api=127.0.0.1:32768"}, // rootless, or in a virtual machine
		{"", "", "", bridgeContainer("api", "10.88.0.2", "", local), "api=127.0.0.1:8080"},
		{"", "", "", bridgeContainer("api", "10.88.0.2", "", port80), "container api is left out: this machine is in none of its networks; publish port 80, as in 'docker run -p 80'"},
		{"", "", "10.0.0.7", bridgeContainer("api", "172.17.0.2", "", published), "10.0.0.7:32768"}, // other balancers have the same network
		{"", "", "10.0.0.7", bridgeContainer("api", "172.17.0.2", "", local), "container api is left out: other machines can't reach its port 80; publish it, as in 'docker run -p 80'"},
		{"", "docker.internal", "", bridgeContainer("api", "172.17.0.2", "", published), "api=docker.internal:32768"},
		{"8080", "", "", bridgeContainer("api", "172.17.0.2", "", ""), "api=172.17.0.2:8080"},
		{"", "", "", bridgeContainer("api", "172.17.0.2", "", ""), `container api is left out: its port is not known; write for example "docker:app:8080"`},
		{"", "", "", bridgeContainer("api", "172.17.0.2", "", port80+`,{"PrivatePort":53,"Type":"udp"},{"PrivatePort":443,"Type":"tcp"}`),
			`container api is left out: it has the ports 80 443; write for example "docker:app:80"`},
		{"80", "", "", onHost, "api=127.0.0.1:80"},
		{"80", "", "10.0.0.7", onHost, "10.0.0.7:80"},
	} {
		s := New(core.NodeSource{Scheme: "docker", Name: "app", Port: test.port}, nil)
		s.nets = func() []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix("172.17.0.0/16")} }
		var all []container
		if err := json.Unmarshal([]byte(list(test.container)), &all); err != nil {
			t.Fatal(err)
		}
		if got := discovertest.Text(s.answer(all, &location{host: test.host, reach: test.reach, nets: s.nets()})); got != test.want {
			t.Errorf("nodes of %s with port %q, host %q, reach %q:\ngot  %s\nwant %s", test.container, test.port, test.host, test.reach, got, test.want)
		}
	}
}

func TestDockerEnvironmentVariablesAreUsed(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		env               map[string]string
		url, socket, host string
		fault             string
	}{
		{map[string]string{"DOCKER_HOST": "unix:///run/d.sock"}, "http://docker", "/run/d.sock", "", ""},
		{map[string]string{"CONTAINER_HOST": "unix:///run/podman.sock"}, "http://docker", "/run/podman.sock", "", ""},
		{map[string]string{"DOCKER_HOST": "tcp://10.0.0.8:2375"}, "http://10.0.0.8:2375", "", "10.0.0.8", ""},
		{map[string]string{"DOCKER_HOST": "tcp://127.0.0.1:2375"}, "http://127.0.0.1:2375", "", "", ""},
		{map[string]string{"DOCKER_HOST": "tcp://10.0.0.8"}, "http://10.0.0.8:2375", "", "10.0.0.8", ""},
		{map[string]string{"DOCKER_HOST": "ssh://user@host"}, "", "", "", "can't connect to ssh; write unix:// or tcp://"},
		{map[string]string{"DOCKER_HOST": "ssh://user:hush@host"}, "", "", "", "DOCKER_HOST is ssh://user:xxxxx@host,"},
		{map[string]string{"DOCKER_HOST": "tcp://user:hush@host:x"}, "", "", "", "read DOCKER_HOST: invalid port"},
		{map[string]string{"DOCKER_HOST": "tcp://10.0.0.8:2376", "DOCKER_TLS_VERIFY": "1", "DOCKER_CERT_PATH": t.TempDir()}, "", "", "", "read the certificates in DOCKER_CERT_PATH"},
	} {
		s := New(core.NodeSource{}, nil)
		s.env = func(name string) string { return test.env[name] }
		server, host, err := s.daemon()
		if err != nil || test.fault != "" {
			if err == nil || test.fault == "" || !strings.Contains(err.Error(), test.fault) {
				t.Errorf("daemon() with environment %v: error %v, want %q (empty for none)", test.env, err, test.fault)
			}
			continue
		}
		if server.URL != test.url || server.Socket != test.socket || host != test.host {
			t.Errorf("daemon() with environment %v = %+v, host %q; want URL %q, socket %q, host %q", test.env, server, host, test.url, test.socket, test.host)
		}
	}
}

func TestContainersAreReachedDirectlyThroughAProxyInASiblingContainer(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.2:0")
	if err != nil {
		t.Skip("this system has a single loopback address")
	}
	proxy := `{"NetworkSettings":{"Networks":{"app":{"IPAddress":"127.0.0.2"}}}}`
	d := &daemon{containers: list(proxy), requests: map[string]bool{}}
	server := &httptest.Server{Listener: ln, Config: &http.Server{Handler: d}}
	server.Start()
	defer server.Close()
	client := rest.New(rest.Server{URL: server.URL})
	defer client.Close()
	s := New(core.NodeSource{Scheme: "docker", Name: "app"}, nil)
	s.nets = func() []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix("127.0.0.0/24")} }
	if s.isSibling(t.Context(), client, "127.0.0.3") {
		t.Error("isSibling(another machine in the network) = true, want false")
	}
	s.sibling = s.isSibling(t.Context(), client, "127.0.0.2")
	if !s.sibling {
		t.Fatal("isSibling(the proxy's container) = false, want true")
	}
	var all []container
	published := `{"IP":"0.0.0.0","PrivatePort":80,"PublicPort":32768,"Type":"tcp"}`
	if err := json.Unmarshal([]byte(list(bridgeContainer("near", "127.0.0.4", "", port80), bridgeContainer("far", "10.88.0.2", "", published))), &all); err != nil {
		t.Fatal(err)
	}
	if got := discovertest.Text(s.answer(all, &location{nets: s.nets(), contained: s.sibling})); !strings.HasPrefix(got, "near=127.0.0.4:80 container far is left out") || !strings.Contains(got, "network connect") {
		t.Errorf("nodes = %q, want near=127.0.0.4:80, and far left out with advice to run 'network connect'", got)
	}
}

func TestAliasOfALinkIsNoName(t *testing.T) {
	t.Parallel()
	if got := (&container{Names: []string{"/backup/store0", "/store0"}}).name(); got != "store0" {
		t.Errorf("name() = %q, want store0", got)
	}
}

func TestKillThatNoListingFollowsEmptiesTheList(t *testing.T) {
	t.Parallel()
	for action, want := range map[string]int{"kill": 0, "rename": 1} {
		d := &daemon{containers: list(bridgeContainer("api-1", "172.17.0.2", "Up", port80))}
		s, _ := serve(t, d, core.NodeSource{Scheme: "docker", Name: "app=api"})
		var last nodelist.Answer
		var once sync.Once
		s.Follow(t.Context(), func(a nodelist.Answer) {
			last = a
			once.Do(func() { // as a daemon that shuts down, which accepts no further connection
				waittest.For(t, "both streams are open", func() bool {
					d.mu.Lock()
					defer d.mu.Unlock()
					return len(d.requests) == 3
				})
				os.Remove(d.socket)
				d.set(d.containers, fmt.Sprintf(`{"Type":"container","Action":%q}`, action))
			})
		})
		if len(last.Entries) != want {
			t.Errorf("after the event %s, the last answer has %d containers, want %d", action, len(last.Entries), want)
		}
	}
}
