package kubernetes

import (
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/discover/discovertest"
	"roost/internal/discover/nodelist"
)

// cluster is a fake Kubernetes API for the EndpointSlices of one service. It can expire versions and break connections.
type cluster struct {
	mu          sync.Mutex
	changed     chan struct{}
	slices      map[string]string // the JSON after the metadata, by name
	events      []string          // the current version is len(events)
	oldest      int               // watches from earlier versions get 410 Gone
	cut         bool              // truncate the next event
	goneAsEvent bool              // send 410 as an event, not as a status
	hangs       bool              // watches get no response
	status      int               // if not 0, the status of all responses
	requests    []string
	tokens      map[string]bool
}

func newCluster() *cluster {
	return &cluster{changed: make(chan struct{}), slices: map[string]string{}, tokens: map[string]bool{}}
}

func item(name, rest string, version int) string {
	return fmt.Sprintf(`{"metadata":{"name":%q,"resourceVersion":"%d"}%s}`, name, version, rest)
}

// set changes a slice, or deletes it.
func (c *cluster) set(name, rest string) {
	c.change(func() {
		kind := "MODIFIED"
		_ = c.slices[name]
		c.slices[name] = rest
		if rest == "" {
			kind = "DELETED"
			delete(c.slices, name)
		}
		c.events = append(c.events, fmt.Sprintf(`{"type":%q,"object":%s}`, kind, item(name, rest, len(c.events)+1)))
	})
}

func (c *cluster) change(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
	close(c.changed)
	c.changed = make(chan struct{})
}

// expect checks that the first request contains want, and that all requests had the right token.
func (c *cluster) expect(t *testing.T, want string) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !strings.Contains(c.requests[0], want) || len(c.tokens) != 1 || !c.tokens["Bearer secret"] {
		t.Errorf("first request is %s, tokens %v; want %s and only Bearer secret", c.requests[0], c.tokens, want)
	}
}

func (c *cluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	c.requests = append(c.requests, r.URL.Path+" "+r.FormValue("labelSelector"))
	c.tokens[r.Header.Get("Authorization")] = true
	status := c.status
	from := len(c.events)
	hangs := c.hangs
	var items []string
	for name, rest := range maps.All(c.slices) {
		items = append(items, item(name, rest, 1))
	}
	c.mu.Unlock()
	if hangs && r.FormValue("watch") != "" {
		<-r.Context().Done()
		return
	}
	if status != 0 {
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"kind":"Status","message":"endpointslices is forbidden","code":%d}`, status)
		return
	}
	if r.FormValue("watch") == "" {
		fmt.Fprintf(w, `{"metadata":{"resourceVersion":"%d"},"items":[%s]}`, from, strings.Join(items, ","))
		return
	}
	version, err := strconv.Atoi(r.FormValue("resourceVersion"))
	if err != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	for first := true; ; first = false {
		c.mu.Lock()
		events := c.events[version:]
		changed := c.changed
		gone := version < c.oldest
		cut := c.cut
		goneAsEvent := c.goneAsEvent
		if len(events) > 0 {
			c.cut = false
		}
		c.mu.Unlock()
		switch {
		case gone && first && !goneAsEvent:
			w.WriteHeader(http.StatusGone)
			return
		case gone:
			fmt.Fprint(w, `{"type":"ERROR","object":{"kind":"Status","code":410,"reason":"Expired"}}`)
			return
		case cut && len(events) > 0:
			fmt.Fprint(w, events[0][:len(events[0])/2])
			w.(http.Flusher).Flush()
			panic(http.ErrAbortHandler)
		}
		for _, e := range events {
			fmt.Fprintln(w, e)
			version++
		}
		fmt.Fprintf(w, `{"type":"BOOKMARK","object":{"metadata":{"resourceVersion":"%d"}}}`, version)
		w.(http.Flusher).Flush()
		select {
		case <-changed:
		case <-r.Context().Done():
			return
		}
	}
}

func endpoints(family, ports string, all ...string) string {
	return fmt.Sprintf(`,"addressType":%q,"ports":[%s],"endpoints":[%s]`, family, ports, strings.Join(all, ","))
}

const (
	http8080 = `{"name":"http","port":8080,"protocol":"TCP"}`
	metrics  = `{"name":"metrics","port":9090,"protocol":"TCP"}`
)

func pod(ip, conditions string) string {
	return fmt.Sprintf(`{"addresses":[%q],"conditions":{%s}}`, ip, conditions)
}

// serve starts the API under TLS, and returns a source in a pod.
func serve(t *testing.T, c *cluster, conf core.NodeSource) (*Source, *httptest.Server) {
	t.Helper()
	server := httptest.NewTLSServer(c)
	t.Cleanup(func() { discovertest.StopServer(server) })
	dir := t.TempDir()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	for name, text := range map[string]string{"token": "secret\n", "namespace": "shop", "ca.crt": string(ca)} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	host, port, _ := strings.Cut(server.Listener.Addr().String(), ":")
	s := New(conf)
	s.pod = dir
	s.env = func(name string) string {
		return map[string]string{"KUBERNETES_SERVICE_HOST": host, "KUBERNETES_SERVICE_PORT": port}[name]
	}
	return s, server
}

func TestPodsFollowTheirSlices(t *testing.T) {
	t.Parallel()
	c := newCluster()
	c.set("api-1", endpoints("IPv4", http8080+","+metrics, pod("10.0.0.2", `"ready":true`), pod("10.0.0.1", "")))
	s, _ := serve(t, c, core.NodeSource{Scheme: "kubernetes", Name: "default/api", Port: "http"})
	f := discovertest.Follow(t, s)
	f.Await("initial listing", "10.0.0.1:8080 10.0.0.2:8080")
	c.set("api-2", endpoints("IPv4", http8080, pod("10.0.0.3", ""), pod("10.0.0.2", "")))
	f.Await("after a second slice that repeats a pod", "10.0.0.1:8080 10.0.0.2:8080 10.0.0.3:8080")
	c.set("api-1", "")
	f.Await("after a slice was deleted", "10.0.0.2:8080 10.0.0.3:8080")

	c.change(func() { c.cut = true })
	c.set("api-2", endpoints("IPv4", http8080, pod("10.0.0.3", ""), pod("10.0.0.4", "")))
	f.Await("after a truncated event", "10.0.0.3:8080 10.0.0.4:8080")
	c.expect(t, "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices kubernetes.io/service-name=api")
}

func TestExpiredWatchListsAgain(t *testing.T) {
	t.Parallel()
	for _, goneAsEvent := range []bool{false, true} {
		c := newCluster()
		c.goneAsEvent = goneAsEvent
		c.set("api-1", endpoints("IPv4", http8080, pod("10.0.0.1", "")))
		s, server := serve(t, c, core.NodeSource{Scheme: "kubernetes", Name: "api"})
		f := discovertest.Follow(t, s)
		f.Await("initial listing", "10.0.0.1:8080")
		c.change(func() { // the slices change, and the watch's version expires
			c.slices = map[string]string{"api-9": endpoints("IPv4", http8080, pod("10.0.0.9", ""))}
			c.events = append(c.events, "", "")
			c.oldest = len(c.events)
		})
		server.CloseClientConnections()
		f.Await("after 410 Gone", "10.0.0.9:8080")
		c.expect(t, "/namespaces/shop/")
	}
}

func TestHungServerTimesOut(t *testing.T) {
	t.Parallel()
	c := newCluster()
	c.hangs = true
	c.set("api-1", endpoints("IPv4", http8080, pod("10.0.0.1", "")))
	s, _ := serve(t, c, core.NodeSource{Scheme: "kubernetes", Name: "api"})
	s.limit = 10 * time.Millisecond
	f := discovertest.Follow(t, s)
	f.Await("initial listing", "10.0.0.1:8080")
	c.change(func() { c.status = http.StatusGatewayTimeout })
	f.AwaitError("after a watch that hung", "status 504")
}

func TestAPIErrorsAreExplained(t *testing.T) {
	t.Parallel()
	c := newCluster()
	c.status = http.StatusForbidden
	s, server := serve(t, c, core.NodeSource{Scheme: "kubernetes", Name: "api"})
	f := discovertest.Follow(t, s)
	f.AwaitError("without a role", "endpointslices is forbidden; give the account a Role with the verbs list and watch")
	c.change(func() { c.status = 0 })
	f.Await("with a role", "Kubernetes has no endpoints for service api")
	discovertest.StopServer(server)
	f.AwaitError("after the server stopped", "connection refused")
}

func TestPortIsKeptWhenTheServiceGainsAnother(t *testing.T) {
	const unnamed, web = `{"port":3000}`, `{"name":"web","port":3000}`
	for name, test := range map[string]struct {
		previous []core.Node // of the previous process
		ports    []string    // in successive versions of the slice
		want     string
	}{
		"http at a start":       {nil, []string{metrics + "," + http8080}, "10.0.0.1:8080"},
		"first at a start":      {nil, []string{web + "," + metrics}, "10.0.0.1:3000"},
		"gets a name":           {nil, []string{unnamed, http8080 + "," + web}, "10.0.0.1:3000"},
		"gets another number":   {nil, []string{web, metrics + `,{"name":"web","port":3001}`}, "10.0.0.1:3001"},
		"removed":               {nil, []string{web, metrics + "," + http8080}, "10.0.0.1:8080"},
		"used before a restart": {[]core.Node{{Addr: "10.0.0.9:3000"}}, []string{http8080 + "," + web}, "10.0.0.1:3000"},
	} {
		s := New(core.NodeSource{Scheme: "kubernetes", Name: "api"})
		s.Resume(test.previous)
		var a nodelist.Answer
		for _, ports := range test.ports {
			var sl slice
			if err := json.Unmarshal([]byte(item("api", endpoints("IPv4", ports, pod("10.0.0.1", "")), 1)), &sl); err != nil {
				t.Fatal(err)
			}
			a = s.answer(map[string]slice{"api": sl})
		}
		if len(a.Entries) != 1 || a.Entries[0].Address != test.want || len(a.Notes) != 1 {
			t.Errorf("%s: got %+v, want %s and a warning", name, a, test.want)
		}
	}
}

func TestSlicesBecomeNodes(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ port, slices, want string }{
		{"", endpoints("IPv4", http8080+`,{"name":"dns","port":53,"protocol":"UDP"}`, pod("10.0.0.1", "")), "10.0.0.1:8080"},
		{"8080", endpoints("IPv4", http8080+","+metrics, pod("10.0.0.1", "")), "10.0.0.1:8080"},
		{"8081", endpoints("IPv4", "", pod("10.0.0.1", "")), "10.0.0.1:8081"},
		{"", endpoints("IPv4", "", pod("10.0.0.1", "")), `the service has no port; write for example "kubernetes:api:8080"`},
		{"", endpoints("IPv4", http8080+","+metrics, pod("10.0.0.1", "")),
			`10.0.0.1:8080 the service has the ports http, metrics, and Roost uses http; write "kubernetes:api:http" to confirm that`},
		{"web", endpoints("IPv4", http8080+","+metrics, pod("10.0.0.1", "")), "the service has no port web for its pods; its ports are http, metrics"},
		{"", endpoints("IPv4", http8080, pod("10.0.0.1", ""), pod("10.0.0.2", `"ready":false`)), "10.0.0.1:8080"},
		{"", endpoints("IPv4", http8080, pod("10.0.0.1", `"ready":false`), pod("10.0.0.2", `"ready":false`)), ""},
		{"", endpoints("IPv4", http8080, pod("10.0.0.1", `"ready":false,"serving":true,"terminating":true`), pod("10.0.0.2", `"ready":false,"serving":false,"terminating":true`)), "10.0.0.1:8080"},
		{"", endpoints("IPv4", http8080, `{"addresses":["10.0.0.1"],"hostname":"api-0","zone":"eu-1"}`), "api-0=10.0.0.1:8080@eu-1"},
		{"", endpoints("IPv4", http8080, `{"addresses":["10.0.0.1"],"hostname":"api"}`, `{"addresses":["10.0.0.2"],"hostname":"api"}`), "10.0.0.1:8080 10.0.0.2:8080"}, // a Deployment can set it
		{"", endpoints("IPv4", http8080, `{"addresses":["10.0.0.1"],"hostname":"api-0"}`, `{"addresses":["10.0.0.2"],"hostname":"api-0","conditions":{"ready":false}}`), "api-0=10.0.0.1:8080"},
		{"", endpoints("IPv4", http8080, `{"addresses":["10.0.0.1"],"targetRef":{"name":"db-12"}}`, `{"addresses":["10.0.0.2"],"targetRef":{"name":"api-7d4b9-x2v8k"}}`),
			"10.0.0.2:8080 db-12=10.0.0.1:8080"}, // a StatefulSet behind an ordinary Service, and a Deployment
		{"", endpoints("IPv6", http8080, pod("2001:db8::1", "")), "[2001:db8::1]:8080"},
	} {
		var sl slice
		if err := json.Unmarshal([]byte(item("api", test.slices, 1)), &sl); err != nil {
			t.Fatal(err)
		}
		s := New(core.NodeSource{Scheme: "kubernetes", Name: "api", Port: test.port})
		if got := discovertest.Text(s.answer(map[string]slice{"api": sl})); got != test.want {
			t.Errorf("port %q of %s:\ngot  %s\nwant %s", test.port, test.slices, got, test.want)
		}
	}
	both := map[string]slice{"a": {AddressType: "IPv6"}, "b": {AddressType: "IPv4"}}
	for name, text := range map[string]string{"a": endpoints("IPv6", http8080, pod("2001:db8::1", "")), "b": endpoints("IPv4", http8080, pod("10.0.0.1", ""))} {
		sl := both[name]
		if err := json.Unmarshal([]byte(item(name, text, 1)), &sl); err != nil {
			t.Fatal(err)
		}
		both[name] = sl
	}
	if got := discovertest.Text(New(core.NodeSource{Name: "api"}).answer(both)); got != "10.0.0.1:8080" {
		t.Errorf("nodes of a dual-stack service = %q, want only 10.0.0.1:8080", got)
	}
}

func TestClusterIsReadFromKubeconfig(t *testing.T) {
	t.Parallel()
	c := newCluster()
	c.set("api-1", endpoints("IPv4", http8080, pod("10.0.0.1", "")))
	inPod, server := serve(t, c, core.NodeSource{Scheme: "kubernetes", Name: "api"})
	ca, err := os.ReadFile(filepath.Join(inPod.pod, "ca.crt"))
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(inPod.pod, "config")
	write := func(user string) {
		text := fmt.Sprintf(`
apiVersion: v1
kind: Config
current-context: eu
contexts: [ { name: us, context: { cluster: none, user: none } }, { name: eu, context: { cluster: main, user: roost, namespace: web } } ]
clusters: [ { name: main, cluster: { server: "%s/", certificate-authority-data: %s } } ]
users: [ { name: roost, user: %s } ]
`, server.URL, base64.StdEncoding.EncodeToString(ca), user)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s := New(core.NodeSource{Scheme: "kubernetes", Name: "api"})
	s.env = func(name string) string { return map[string]string{"KUBECONFIG": file}[name] }
	follow := func() error { return s.Follow(t.Context(), func(nodelist.Answer) {}) }
	if err := follow(); err == nil || !strings.Contains(err.Error(), "no such file") {
		t.Errorf("Follow without the kubeconfig file = %v, want \"no such file\"", err)
	}
	write("{ exec: { command: aws } }")
	if err := follow(); err == nil || !strings.Contains(err.Error(), "gets its token from a credential plugin, which Roost does not run") {
		t.Errorf("Follow with an exec user = %v, want an error that credential plugins are not run", err)
	}
	if err := os.WriteFile(filepath.Join(inPod.pod, "token"), []byte("\ufeffsecret\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	write("{ tokenFile: token }")
	discovertest.Follow(t, s).Await("with a token", "10.0.0.1:8080")
	c.expect(t, "/namespaces/web/")
}

func TestFilesInKubeconfigAreMerged(t *testing.T) {
	t.Parallel()
	first := filepath.Join(t.TempDir(), "first")
	second := filepath.Join(t.TempDir(), "second")
	for file, text := range map[string]string{
		first: "current-context: eu\nclusters: [ { name: main, cluster: { server: 'http://first' } } ]",
		second: `{ current-context: us, contexts: [ { name: eu, context: { cluster: main, user: roost, namespace: web } } ],
  clusters: [ { name: main, cluster: { server: 'http://second' } } ], users: [ { name: roost, user: { token: secret } } ] }`,
	} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s := New(core.NodeSource{Scheme: "kubernetes", Name: "api"})
	s.env = func(name string) string {
		return map[string]string{"KUBECONFIG": first + ":" + first + ".missing:" + second}[name]
	}
	if server, namespace, err := s.kubeconfig(); server.URL != "http://first" || namespace != "web" || err != nil {
		t.Errorf("kubeconfig() = server %s, namespace %s, error %v; want http://first and web", server.URL, namespace, err)
	}
}
