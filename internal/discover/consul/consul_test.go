package consul

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"roost/internal/core"
	"roost/internal/discover/discovertest"
	"roost/internal/discover/rest"
)

// agent is a fake Consul agent that serves blocking queries for one service.
type agent struct {
	mu        sync.Mutex
	changed   chan struct{}
	index     uint64
	instances string
	status    int
	cut       bool // truncate the next response
	requests  []*http.Request
}

func (a *agent) set(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f()
	close(a.changed)
	a.changed = make(chan struct{})
}

func (a *agent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	index, _ := strconv.ParseUint(r.FormValue("index"), 10, 64)
	a.mu.Lock()
	a.requests = append(a.requests, r)
	for index != 0 && index == a.index && a.status == 0 {
		changed := a.changed
		a.mu.Unlock()
		select {
		case <-changed:
		case <-r.Context().Done():
			return
		}
		a.mu.Lock()
	}
	defer a.mu.Unlock()
	switch {
	case a.status != 0:
		http.Error(w, "No cluster leader", a.status)
	case a.cut:
		a.cut = false
		w.Header().Set("X-Consul-Index", fmt.Sprint(a.index))
		w.Header().Set("Content-Length", "1000")
		fmt.Fprint(w, a.instances[:len(a.instances)/2])
	default:
		w.Header().Set("X-Consul-Index", fmt.Sprint(a.index))
		fmt.Fprint(w, a.instances)
	}
}

func instanceAt(address string, port int, more string) string {
	return fmt.Sprintf(`{"Node":{"Node":"n","Address":"10.0.0.9"},"Service":{"ID":"api-1","Address":%q,"Port":%d,"Weights":{"Passing":1,"Warning":1}}%s}`, address, port, more)
}

func list(all ...string) string { return "[" + strings.Join(all, ",") + "]" }

func serve(t *testing.T, a *agent, conf core.NodeSource, env map[string]string) (*Source, *httptest.Server) {
	t.Helper()
	a.changed = make(chan struct{})
	server := httptest.NewServer(a)
	t.Cleanup(func() { discovertest.StopServer(server) })
	s := New(conf, NewLimits())
	s.env = func(name string) string {
		if name == "CONSUL_HTTP_ADDR" {
			return server.Listener.Addr().String()
		}
		return env[name]
	}
	return s, server
}

func TestInstancesFollowConsul(t *testing.T) {
	t.Parallel()
	a := &agent{index: 7, instances: list(instanceAt("10.0.0.2", 80, ""), instanceAt("", 80, ""))}
	s, server := serve(t, a, core.NodeSource{Scheme: "consul", Name: "api", Query: "dc=eu&tag=v2"}, map[string]string{"CONSUL_HTTP_TOKEN": "secret", "CONSUL_NAMESPACE": "team"})
	f := discovertest.Follow(t, s)
	f.Await("initial query", "10.0.0.2:80 10.0.0.9:80")
	a.set(func() { a.index, a.instances = 8, list(instanceAt("10.0.0.3", 80, "")) })
	f.Await("after a change", "10.0.0.3:80")
	a.set(func() { a.index, a.instances = 2, list(instanceAt("10.0.0.4", 80, "")) })
	f.Await("after the index went backwards", "10.0.0.4:80")
	a.set(func() { a.index, a.instances = 3, list(instanceAt("10.0.0.5", 80, "")) })
	f.Await("after a change at the lower index", "10.0.0.5:80")
	a.set(func() { a.index, a.instances, a.cut = 4, list(instanceAt("10.0.0.6", 80, "")), true })
	f.Await("after a truncated response", "10.0.0.6:80")
	a.set(func() { a.status = 500 })
	f.AwaitError("without a cluster leader", "status 500: No cluster leader; set CONSUL_HTTP_ADDR to its address")
	a.set(func() { a.status = 403 })
	f.AwaitError("without permissions", "set CONSUL_HTTP_TOKEN to a token with service:read and node:read")
	a.set(func() { a.status = 0 })
	f.Await("after Consul recovered", "10.0.0.6:80")
	a.set(func() { a.index, a.instances = 5, list() })
	f.Await("without instances", "Consul has no service api, or CONSUL_HTTP_TOKEN may not read it or its nodes")
	discovertest.StopServer(server)
	f.AwaitError("after the agent stopped", "connection refused")
	a.mu.Lock()
	defer a.mu.Unlock()
	if q := a.requests[0]; q.URL.String() != "/v1/health/service/api?dc=eu&ns=team&tag=v2" || q.Header.Get("X-Consul-Token") != "secret" {
		t.Errorf("first request is %s with header %v, want /v1/health/service/api?dc=eu&ns=team&tag=v2 with X-Consul-Token secret", q.URL, q.Header)
	}
}

// When a token gains permissions, a blocking query returns different instances with the same index.
func TestChangedAnswerWithSameIndexIsApplied(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Consul-Index", "7")
		if r.FormValue("index") == "" {
			fmt.Fprint(w, list())
			return
		}
		fmt.Fprint(w, list(instanceAt("10.0.0.1", 80, "")))
	}))
	t.Cleanup(server.Close)
	s := New(core.NodeSource{Scheme: "consul", Name: "api"}, NewLimits())
	s.env = func(name string) string { return map[string]string{"CONSUL_HTTP_ADDR": server.URL}[name] }
	discovertest.Follow(t, s).Await("after the token gained permissions", "10.0.0.1:80")
}

func TestChecksAndWeightsAreApplied(t *testing.T) {
	t.Parallel()
	check := func(id, status string) string {
		return fmt.Sprintf(`,"Checks":[{"CheckID":%q,"Status":%q}]`, id, status)
	}
	heavy := strings.Replace(instanceAt("10.0.0.2", 80, check("http", "warning")), `"Passing":1,"Warning":1`, `"Passing":10,"Warning":2`, 1)
	for _, test := range []struct{ instances, want string }{
		{list(instanceAt("10.0.0.1", 80, ""), instanceAt("10.0.0.2", 80, check("serfHealth", "critical"))), "10.0.0.1:80"},
		{list(instanceAt("10.0.0.1", 80, check("http", "critical")), instanceAt("10.0.0.2", 80, check("http", "critical"))), ""},
		{list(instanceAt("10.0.0.1", 80, ""), instanceAt("10.0.0.2", 80, check("_service_maintenance:api", "critical"))), "10.0.0.1:80"},
		{list(instanceAt("10.0.0.1", 80, ""), heavy), "10.0.0.1:80*500 10.0.0.2:80"},
		{list(instanceAt("app.internal", 80, ""), instanceAt("10.0.0.1", 0, "")), "app.internal:80 instance api-1 on n is left out: it is registered without a port"},
	} {
		var all []instance
		if err := json.Unmarshal([]byte(test.instances), &all); err != nil {
			t.Fatal(err)
		}
		if got := discovertest.Text(New(core.NodeSource{Name: "api"}, NewLimits()).answer(all)); got != test.want {
			t.Errorf("nodes of the instances %s:\ngot  %s\nwant %s", test.instances, got, test.want)
		}
	}
}

// A node that is left out would lose its tenants at once.
func TestInstanceInMaintenanceIsListedAsNotReady(t *testing.T) {
	t.Parallel()
	for _, id := range []string{"_node_maintenance", "_service_maintenance:api"} {
		checks := fmt.Sprintf(`,"Checks":[{"CheckID":%q,"Status":"critical"}]`, id)
		var all []instance
		if err := json.Unmarshal([]byte(list(instanceAt("10.0.0.1", 80, checks))), &all); err != nil {
			t.Fatal(err)
		}
		if got := New(core.NodeSource{Name: "api"}, NewLimits()).answer(all).Entries; len(got) != 1 || !got[0].Unready {
			t.Errorf("entries with the check %s = %+v, want one that is not ready", id, got)
		}
	}
}

func TestConsulEnvironmentVariablesAreUsed(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte("\ufefffrom a file\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		env                map[string]string
		url, socket, token string
		fault              string
	}{
		{nil, "http://127.0.0.1:8500", "", "", ""},
		{map[string]string{"CONSUL_HTTP_ADDR": "https://consul.internal:8501/"}, "https://consul.internal:8501", "", "", ""},
		{map[string]string{"CONSUL_HTTP_ADDR": "consul.internal:8501", "CONSUL_HTTP_SSL": "true", "CONSUL_HTTP_TOKEN_FILE": file}, "https://consul.internal:8501", "", "from a file", ""},
		{map[string]string{"CONSUL_HTTP_ADDR": "unix:///run/consul.sock", "CONSUL_HTTP_TOKEN": "t"}, "http://consul", "/run/consul.sock", "t", ""},
		{map[string]string{"CONSUL_HTTP_ADDR": "ftp://a"}, "", "", "", "begins with ftp://"},
		{map[string]string{"CONSUL_CACERT": file}, "http://127.0.0.1:8500", "", "", "neither PEM"},
	} {
		s := New(core.NodeSource{}, NewLimits())
		s.env = func(name string) string { return test.env[name] }
		server, err := s.agent()
		if err != nil || test.fault != "" {
			if err == nil || test.fault == "" || !strings.Contains(err.Error(), test.fault) {
				t.Errorf("agent() with environment %v: error %v, want %q (empty for none)", test.env, err, test.fault)
			}
			continue
		}
		if server.URL != test.url || server.Socket != test.socket || server.Header.Get("X-Consul-Token") != test.token {
			t.Errorf("agent() with environment %v = %+v, want URL %q, socket %q, token %q", test.env, server, test.url, test.socket, test.token)
		}
	}
}

func TestManySourcesStayBelowTheConnectionLimitOfTheAgent(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	open := 0
	most := 0
	server := httptest.NewUnstartedServer(&agent{index: 7, instances: list(instanceAt("10.0.0.2", 80, "")), changed: make(chan struct{})})
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		mu.Lock()
		defer mu.Unlock()
		open += map[http.ConnState]int{http.StateNew: 1, http.StateClosed: -1}[state]
		most = max(most, open)
	}
	server.Start()
	t.Cleanup(server.Close)
	limits := NewLimits()
	var all []*discovertest.Followed
	for range 300 {
		s := New(core.NodeSource{Scheme: "consul", Name: "api"}, limits)
		s.env = func(name string) string { return map[string]string{"CONSUL_HTTP_ADDR": server.URL}[name] }
		all = append(all, discovertest.Follow(t, s))
	}
	for _, f := range all {
		f.Await("initial query", "10.0.0.2:80")
	}
	mu.Lock()
	defer mu.Unlock()
	if most >= 200 {
		t.Errorf("300 sources had %d connections open at once, want fewer than the agent's limit of 200", most)
	}
}

func TestListThatACLsHaveEmptiedIsAnError(t *testing.T) {
	t.Parallel()
	for instances, fails := range map[string]bool{list(): true, list(instanceAt("10.0.0.2", 80, "")): false} {
		filtering := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("X-Consul-Index", "1")
			w.Header().Set("X-Consul-Results-Filtered-By-ACLs", "true")
			fmt.Fprint(w, instances)
		}))
		server := rest.Server{URL: filtering.URL}
		_, _, err := New(core.NodeSource{Name: "api"}, NewLimits()).ask(t.Context(), server, rest.New(server), nil, answerTime)
		if (err != nil) != fails || (fails && !strings.Contains(err.Error(), "service:read")) {
			t.Errorf("ask with the visible instances %s = %v; want an error about the token: %v", instances, err, fails)
		}
		filtering.Close()
	}
}
