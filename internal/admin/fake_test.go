package admin

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// secret is the token of the tests' Servers.
const secret = "a-token-that-must-not-be-seen-anywhere"

// fake is a balancer with canned responses. The zero value accepts every change.
type fake struct {
	mu      sync.Mutex
	changes []core.Change
	revs    []string // If-Match of each change, or "none"
	refuse  error    // returned by changes, queries and upgrades
	reload  api.Reload
	keys    []api.KeyChange
	asked   []string // actions on services
	log     strings.Builder
	events  *Events
}

func (f *fake) change(_ context.Context, c core.Change, rev *uint64) (api.Changed, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.changes = append(f.changes, c)
	text := "none"
	if rev != nil {
		text = fmt.Sprint(*rev)
	}
	f.revs = append(f.revs, text)
	return api.Changed{Revision: 43, Pool: "fn", Epoch: "1.4.28-0a0b0c0d"}, f.refuse
}

// parse is a simplified config.Node.
func parse(text string) (core.Node, error) {
	n := core.Node{Weight: core.WeightOne}
	if name, rest, ok := strings.Cut(text, "="); ok && !strings.ContainsAny(name, ":/[") {
		n.ID = core.NodeID(name)
		text = rest
	}
	if _, err := netip.ParseAddrPort(text); err != nil && !strings.HasPrefix(text, "unix:/") {
		return n, fmt.Errorf("read node %q: it has no port", text)
	}
	n.Addr = text
	if n.ID == "" {
		n.ID = core.NodeID(text)
	}
	return n, nil
}

func (f *fake) hold(_ context.Context, _ core.PoolID, tenant string) (api.TenantHold, error) {
	return api.TenantHold{Tenant: tenant, Balancers: 2, Obstacles: []string{"lb2 does not hold it"}}, f.refuse
}

func (f *fake) tenants(core.PoolID, core.NodeID) (func(io.Writer) error, error) {
	return func(w io.Writer) error {
		_, err := io.WriteString(w, "acme,n2\n")
		return err
	}, f.refuse
}

func (f *fake) firstHomes(_ core.PoolID, keys []string) (api.FirstHomes, error) {
	return api.FirstHomes{Nodes: slices.Repeat([]core.NodeID{"n2"}, len(keys))}, f.refuse
}

func (f *fake) key(pool core.PoolID, key string) (api.Key, error) {
	return api.Key{Pool: pool, Key: key, Hash: "00f1", Slot: 7, Exception: "pin", Homes: []core.NodeID{"n2"}, Epoch: "1.4.27-0a0b0c0d"}, f.refuse
}

func (f *fake) table(pool core.PoolID, rows bool) (api.Table, error) {
	t := api.Table{Pool: pool, Epoch: "1.4.27-0a0b0c0d", Digest: "feedface0000", Slots: 2, Homes: 1,
		Shares: []api.Share{{Node: "n2", Weight: 2, Slots: 2, Closed: true}}, Pins: []api.Pin{{Key: "k", Nodes: []core.NodeID{"n2"}, By: "api"}}}
	if rows {
		t.Rows = [][]core.NodeID{{"n2"}, {"10.0.0.1:80"}}
	}
	return t, f.refuse
}

func keyring() api.Keyring {
	return api.Keyring{Members: 2, Keys: []api.GossipKey{{Fingerprint: "0123456789ab", Members: 2, Using: 1}}, Missed: []core.MemberID{"lb2"}}
}

// options returns Options that are backed by f.
func (f *fake) options() Options {
	f.events = NewEvents(slog.NewTextHandler(&f.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	s := sources()
	s.Events = f.events
	return Options{
		Settings: func() core.Admin {
			return core.Admin{Address: "admin.example:7070", Names: []string{"Balancer.example"}}
		},
		Token: func() Token { return Token{sha256.Sum256([]byte(secret)), true} },
		Log:   slog.New(f.events), Metrics: NewMetrics(s), Events: f.events,
		Status: state, Node: parse, Change: f.change, Key: f.key, FirstHomes: f.firstHomes, Hold: f.hold, Tenants: f.tenants, Table: f.table,
		Config: func() api.Config {
			return api.Config{Digest: "0123456789ab", Files: []string{"/etc/roost.yaml"}, YAML: "cluster: demo\n", Reload: state().Reload}
		},
		Variables: func() api.Variables { return api.Variables{Values: map[string]string{"PORT": "80"}} },
		Explain: func(q api.Request) (api.Explanation, error) {
			return api.Explanation{Listener: "public", Route: "functions", Pool: "fn", Key: q.URL, HasKey: true, Slots: 2, Live: true, Homes: 1,
				Candidates: []api.Candidate{{Node: "n2", Address: "10.0.0.2:80", Home: true, Health: "healthy", AdminState: "up", Limit: 4, Chosen: true}},
				Choice:     "n2", Why: "home"}, f.refuse
		},
		View: func(screen api.Screen) (*api.View, error) {
			return &api.View{Screen: api.ScreenPool, Start: api.ScreenPool, Pool: screen.Pool, Headline: api.Headline{Level: api.LevelInfo}, Nodes: []api.ViewNode{{ID: "n2", State: api.StateHealthy}}}, f.refuse
		},
		FollowView: func(_ context.Context, screen api.Screen) (iter.Seq2[string, []byte], error) {
			return func(yield func(string, []byte) bool) {
				_ = yield(api.EventView, fmt.Appendf(nil, `{"pool":%q}`, screen.Pool)) && yield(api.EventChange, []byte(`{"set":{}}`))
			}, f.refuse
		},
		Reload: func(_ context.Context, by string, dry bool) api.Reload { return f.reload },
		Join: func(_ context.Context, addresses []string) (int, error) {
			if f.refuse != nil {
				return 0, f.refuse
			}
			return len(addresses) - 1, errors.New("join lb9:7946: no such host")
		},
		Groups: func(context.Context, core.PoolID) (iter.Seq[core.Group], error) {
			return slices.Values([]core.Group{{GroupName: core.GroupName{Key: "acme"}, Node: "n2", Connections: 3}}), f.refuse
		},
		Rebalance:        func(context.Context, core.PoolID, bool) error { return f.refuse },
		RenewCertificate: func(context.Context, string) error { return f.refuse },
		Forget:           func(context.Context, core.MemberID) error { return f.refuse },
		Leave:            func(context.Context) error { return f.refuse },
		Mend: func(context.Context) (api.Mended, error) {
			return api.Mended{Merges: true, Changes: []string{"pool fn: weight of node n2"}, Revision: 43}, f.refuse
		},
		Services: func(context.Context) ([]core.ServiceStatus, error) { return state().Services, f.refuse },
		ControlService: func(_ context.Context, id core.ServiceID, what string) error {
			f.asked = append(f.asked, what+" "+string(id))
			return f.refuse
		},
		ServiceLogs: func(_ context.Context, id core.ServiceID, lines int, follow bool, to io.Writer) error {
			_, err := fmt.Fprintln(to, id, lines, follow)
			return err
		},
		Keyring: func(context.Context) (api.Keyring, error) { return keyring(), f.refuse },
		ChangeKeyring: func(_ context.Context, c api.KeyChange) (api.Keyring, error) {
			f.keys = append(f.keys, c)
			return keyring(), f.refuse
		},
		Stop: func(context.Context) (api.Stop, error) { return api.Stop{PID: 7}, f.refuse },
		Upgrade: func(context.Context) (api.Upgrade, error) {
			return api.Upgrade{Version: "1.2.4", PID: 7, Left: 3}, f.refuse
		},
	}
}

func options() Options { return new(fake).options() }

// start serves s on loopback, without a token, until the test ends.
func start(t *testing.T, s *Server) (address string) {
	t.Helper()
	return startBy(t, s, Access{})
}

func startBy(t *testing.T, s *Server, d Access) (address string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return startOn(t, s, ln, d)
}

func startOn(t *testing.T, s *Server, ln net.Listener, d Access) (address string) {
	t.Helper()
	stop := serve(t, s, ln, d)
	t.Cleanup(func() {
		if err := stop(); err != nil {
			t.Errorf("Serve: %v", err)
		}
	})
	return ln.Addr().String()
}

// serve serves s on ln. stop ends it and returns the result of Serve.
func serve(t *testing.T, s *Server, ln net.Listener, d Access) (stop func() error) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Serve(ctx, ln, d) }()
	return sync.OnceValue(func() error {
		cancel()
		return <-done
	})
}

// socket listens on a unix socket.
func socket(t *testing.T) net.Listener {
	t.Helper()
	ln, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	if err != nil {
		t.Skip(err) // the path is too long for this system
	}
	return ln
}

// roundTrip sends r to a TCP address or a unix socket path, and returns the response.
func roundTrip(t *testing.T, address string, r *http.Request) (status int, header http.Header, body string) {
	t.Helper()
	r.URL.Scheme = "http"
	r.URL.Host = address
	transport := &http.Transport{DisableKeepAlives: true, ExpectContinueTimeout: 20 * time.Second}
	if strings.HasPrefix(address, "/") {
		r.URL.Host = "localhost"
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", address)
		}
	}
	client := http.Client{Transport: transport, Timeout: 20 * time.Second}
	answer, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	raw, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Fatal(err)
	}
	return answer.StatusCode, answer.Header, string(raw)
}

// call passes a request directly to s, as if it came over the unix socket. A body is sent as JSON.
// fields alternates header names and values.
func call(s *Server, method, target, body string, fields ...string) *httptest.ResponseRecorder {
	return callBy(s, connInfo{socket: true}, method, target, body, fields...)
}

func callBy(s *Server, in connInfo, method, target, body string, fields ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, target, strings.NewReader(body))
	r.Host = "localhost"
	if body != "" {
		r.Header.Set("Content-Type", "application/json")
	}
	for i := 0; i < len(fields); i += 2 {
		r.Header.Set(fields[i], fields[i+1])
	}
	w := httptest.NewRecorder()
	s.handle(w, r, in)
	return w
}

// problem decodes the problem details of a response, and checks the fields that all of them must have.
func problem(t *testing.T, status int, header http.Header, body string) (p api.Problem) {
	t.Helper()
	d := json.NewDecoder(strings.NewReader(body))
	d.DisallowUnknownFields()
	if err := d.Decode(&p); err != nil || d.More() {
		t.Errorf("the response is not one problem details object: %v: %s", err, body)
	}
	if header.Get("Content-Type") != problemType || p.Status != status || p.Title != http.StatusText(status) || p.Code == "" || p.Detail == "" {
		t.Errorf("response %d with Content-Type %s: %s; want %s with a matching status and title, a code and a detail", status, header.Get("Content-Type"), body, problemType)
	}
	return p
}

func request(t *testing.T, method, path string, body io.Reader) *http.Request {
	t.Helper()
	r, err := http.NewRequest(method, path, body)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func get(t *testing.T, address, path string) (status int, header http.Header, body string) {
	t.Helper()
	return roundTrip(t, address, request(t, "GET", path, nil))
}
