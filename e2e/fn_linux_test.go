package e2e

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

var (
	fnServer = flag.String("fnserver", "", "the absolute `path` of Fn's server, for the Fn benchmarks")
	fnSeed   = flag.Uint64("fn.seed", 1, "the `seed` of the paths and calls of BenchmarkFnContainerStarts")
)

// fnFront is the URL of the balancer on the host of an fnSite.
const fnFront = "http://127.0.0.1:8080"

// fnSite is several real Fn servers that share a database and a Docker engine. Each server uses only
// the containers that it has started.
type fnSite struct {
	*dockerEngine
	client *http.Client
	nodes  []string // addresses
	app    string   // the ID of the application "shop"
	events *child   // prints a line for each container start, with the address of its server
}

// newFnSite starts the given number of servers, with extra environment variables.
func newFnSite(b *testing.B, servers int, env ...string) *fnSite {
	if *fnServer == "" {
		b.Skip("SKIP: -fnserver is not set")
	}
	b.Setenv("CGO_ENABLED", "0") // the image has no C library
	function := readText(b, built(b, "fn-function", "..", "./e2e/testdata/fn-function"))
	s := &fnSite{dockerEngine: newDockerEngine(b)}
	s.client = &http.Client{Transport: &http.Transport{DialContext: s.dial}, Timeout: 2 * time.Minute}
	b.Cleanup(s.client.CloseIdleConnections)
	s.importImage(b, "function:1", map[string]string{"function": function}, `ENTRYPOINT ["/function"]`)
	s.events = start(b, s.command("docker", "events", "--since=1", "--filter=event=start", `--format={{index .Actor.Attributes "fn-agent-classifier"}}`))
	for port := 9001; port < 9001+servers; port++ {
		address := fmt.Sprint("127.0.0.1:", port)
		cmd := s.command(*fnServer)
		cmd.Env = slices.Concat(cmd.Env, env, []string{fmt.Sprint("FN_PORT=", port), "FN_DB_URL=sqlite3://" + s.dir + "/data/fn.db",
			"FN_IOFS_PATH=/run", "FN_IOFS_DOCKER_PATH=/run", "FN_DOCKER_NETWORKS=none", "FN_LOG_LEVEL=warn", "FN_CONTAINER_LABEL_TAG=" + address})
		start(b, cmd)
		s.nodes = append(s.nodes, address)
		s.awaitServer(b, "http://"+address)
	}
	s.app = s.create(b, "apps", `{"name":"shop"}`)
	return s
}

func (s *fnSite) awaitServer(b *testing.B, url string) {
	waittest.Until(b, func() string {
		if resp, body, err := do(s.client, http.MethodGet, url+"/version", nil); err != nil || resp.StatusCode != http.StatusOK {
			return fmt.Sprintf("GET %s/version = %q, %v; want 200", url, body, err)
		}
		return ""
	})
}

// post sends a request whose response must have the given status.
func (s *fnSite) post(b *testing.B, url, body string, want int) (node, response string) {
	b.Helper()
	resp, response, err := do(s.client, http.MethodPost, url, []byte(body))
	if err != nil {
		b.Errorf("POST %s: %v", url, err)
		return "", ""
	}
	if resp.StatusCode != want {
		b.Errorf("POST %s = %d %s, want %d", url, resp.StatusCode, response, want)
	}
	return resp.Header.Get("Roost-Node"), response
}

// create adds an object through Fn's API, and returns its ID.
func (s *fnSite) create(b *testing.B, kind, object string) string {
	_, response := s.post(b, "http://"+s.nodes[0]+"/v2/"+kind, object, http.StatusOK)
	var created struct{ ID string }
	if err := json.Unmarshal([]byte(response), &created); err != nil || created.ID == "" {
		b.Fatalf("create %s: response %q, want an ID", object, response)
	}
	return created.ID
}

// addFunction creates a function with a trigger at source, and returns the function's ID.
func (s *fnSite) addFunction(b *testing.B, name, source string) string {
	id := s.create(b, "fns", fmt.Sprintf(`{"name":%q,"app_id":%q,"image":"function:1","timeout":300}`, name, s.app))
	s.create(b, "triggers", fmt.Sprintf(`{"name":%q,"app_id":%q,"fn_id":%q,"type":"http","source":%q}`, name, s.app, id, source))
	return id
}

func (s *fnSite) starts() int {
	lines, _, _ := s.events.stdout.from(0)
	return len(lines)
}

// startRoost serves the manual's recipe, with its nodes replaced and without the omitted settings.
func (s *fnSite) startRoost(b *testing.B, omitted ...string) {
	s.startRecipe(b, "# Functions and caches", omitted...)
}

// startRecipe is like startRoost, for the first file below a heading.
func (s *fnSite) startRecipe(b *testing.B, heading string, omitted ...string) {
	_, section, _ := strings.Cut(readText(b, "../docs/uses/functions-and-caches.md"), heading+"\n")
	_, recipe, _ := strings.Cut(section, "```yaml\n")
	recipe, _, _ = strings.Cut(recipe, "```")
	recipe = regexp.MustCompile(`nodes: \[.*\]`).ReplaceAllString(recipe, "nodes: [ "+strings.Join(s.nodes, ", ")+" ]")
	for _, setting := range omitted {
		recipe = strings.Replace(recipe, " "+setting+":", " #", 1)
	}
	cmd := s.command(roostBinary(b), "serve", "-c", files(s.dir).write(b, "roost.yaml", []byte(recipe)))
	launchCommand(b, cmd, shortDir(b), "")
	s.awaitServer(b, fnFront)
}

func (s *fnSite) startHAProxy(b *testing.B, factor int) {
	config := haproxyConfig("127.0.0.1:8080", consistentHash("uri", factor)+"option httpchk GET /version", s.nodes)
	start(b, s.command(program(b, "haproxy"), "-db", "-f", files(s.dir).write(b, "haproxy.cfg", config)))
	s.awaitServer(b, fnFront)
}

// BenchmarkFnContainerStarts sends the same calls through Roost and through HAProxy's consistent hash,
// each time to new servers with Fn's default idle timeout of 30 s. Each sub-benchmark takes over two minutes.
func BenchmarkFnContainerStarts(b *testing.B) {
	withFactor := func(b *testing.B, factor int) int {
		return countFnStarts(b, func(s *fnSite, b *testing.B) { s.startHAProxy(b, factor) })
	}
	withRecipe := func(b *testing.B, omitted ...string) int {
		return countFnStarts(b, func(s *fnSite, b *testing.B) { s.startRoost(b, omitted...) })
	}
	var roost, haproxy, unbounded int
	b.Run("roost", func(b *testing.B) { roost = withRecipe(b) })
	b.Run("roost-no-concurrency", func(b *testing.B) { withRecipe(b, "concurrency") })
	b.Run("haproxy-125", func(b *testing.B) { haproxy = withFactor(b, 125) })
	b.Run("haproxy-200", func(b *testing.B) { withFactor(b, 200) })
	b.Run("haproxy-unbounded", func(b *testing.B) { unbounded = withFactor(b, 0) })
	if unbounded > 0 && float64(roost) > 1.05*float64(unbounded) {
		b.Errorf("Roost caused %d container starts, want at most 1.05 of the unbounded hash's %d", roost, unbounded)
	}
	if haproxy > 0 && float64(roost) > 0.7*float64(haproxy) {
		b.Errorf("Roost caused %d container starts, want at most 0.7 of HAProxy's %d at factor 125", roost, haproxy)
	}
}

// countFnStarts calls functions through nested triggers, and returns the number of container starts.
// Calls arrive at random times, and function k gets 1/k as many as the first.
func countFnStarts(b *testing.B, startBalancer func(*fnSite, *testing.B)) int {
	const (
		functions = 30
		calls     = 480
		meanGap   = 250 * time.Millisecond
		work      = "500ms"
		inFlight  = 8 // Fn starts a container for each waiting call, so without a limit a slow machine never catches up
	)
	s := newFnSite(b, 4, "FN_FREEZE_IDLE_MSECS=-1") // pausing idle containers only costs CPU here
	startBalancer(s, b)
	var urls []string
	for k := 1; k <= functions; k++ {
		source := fmt.Sprintf("/v%d/f%d", *fnSeed, k)
		s.addFunction(b, fmt.Sprint("f", k), source)
		urls = append(urls, slices.Repeat([]string{fnFront + "/t/shop" + source}, 1000/k)...)
	}
	random := rand.New(rand.NewPCG(*fnSeed, 0))
	var running sync.WaitGroup
	var millis atomic.Int64
	slots := make(chan struct{}, inFlight)
	for i := 0; i < calls && !b.Failed(); i++ {
		time.Sleep(time.Duration(random.ExpFloat64() * float64(meanGap)))
		url := urls[random.IntN(len(urls))]
		slots <- struct{}{}
		running.Go(func() {
			began := time.Now()
			s.post(b, url, work, http.StatusOK)
			millis.Add(time.Since(began).Milliseconds())
			<-slots
		})
	}
	running.Wait()
	starts := s.starts()
	if starts < functions {
		b.Errorf("Docker reported %d container starts, want at least one for each of %d functions", starts, functions)
	}
	b.ReportMetric(float64(starts), "starts")
	b.ReportMetric(float64(millis.Load())/calls, "ms/call")
	return starts
}

// BenchmarkFnRecipe checks the behaviour of the manual's recipe, and of "roost fnlb". It is a benchmark
// because it needs -fnserver and over a minute.
func BenchmarkFnRecipe(b *testing.B) {
	b.Run("calls", checkFnCalls)
	b.Run("refusal", checkFnRefusal)
	b.Run("fixed-set", checkFnFixedSet)
	b.Run("fnlb", checkFnBehindFnlb)
}

// checkFnBehindFnlb replaces the only server through fnlb's API, and calls a function before and after.
func checkFnBehindFnlb(b *testing.B) {
	s := newFnSite(b, 2)
	invoke := fnFront + "/invoke/" + s.addFunction(b, "orders", "/orders")
	start(b, s.command(roostBinary(b), "fnlb", "--listen", "127.0.0.1:8080", "--nodes", s.nodes[0]))
	s.awaitServer(b, fnFront)
	s.post(b, invoke, "", http.StatusOK)

	change := func(method, node string) {
		resp, body, err := do(s.client, method, fnFront+"/1/lb/nodes", fmt.Appendf(nil, `{"node":%q}`, node))
		if err != nil || resp.StatusCode != http.StatusOK {
			b.Fatalf("%s of the node %s = %q, %v; want 200", method, node, body, err)
		}
	}
	change(http.MethodPut, s.nodes[1])
	change(http.MethodDelete, s.nodes[0])
	waittest.Until(b, func() string {
		s.post(b, invoke, "", http.StatusOK)
		if servers, _, _ := s.events.stdout.from(0); !slices.Equal(servers, s.nodes) {
			return fmt.Sprintf("the servers %v started containers, want %v", servers, s.nodes)
		}
		return ""
	})
}

func checkFnCalls(b *testing.B) {
	s := newFnSite(b, 4)
	s.startRoost(b)
	invoke := "/invoke/" + s.addFunction(b, "orders", "/v1/orders")
	s.addFunction(b, "root", "/")

	s.post(b, fnFront+"/t/shop/v1/orders", "fail", http.StatusServiceUnavailable)
	if n := s.starts(); n > 1 {
		b.Errorf("a POST to a function that responds with 503 started %d containers, want 1", n)
	}
	for _, path := range []string{"/t/shop", "/t/shop/v1/orders", invoke} {
		home, _ := s.post(b, fnFront+path, "", http.StatusOK)
		for range 5 {
			if node, _ := s.post(b, fnFront+path, "", http.StatusOK); node != home || node == "" {
				b.Errorf("POST %s went to %q, want %q as before", path, node, home)
			}
		}
	}
	s.post(b, fnFront+invoke, "65s", http.StatusOK) // outlasts the default head_timeout
}

// checkFnRefusal uses servers that have memory for one container, and refuse calls while it is busy.
func checkFnRefusal(b *testing.B) {
	s := newFnSite(b, 4, "FN_ENABLE_NB_RESOURCE_TRACKER=true", "FN_MAX_TOTAL_MEMORY_BYTES=200000000")
	s.startRoost(b)
	invoke := "/invoke/" + s.addFunction(b, "orders", "/orders")
	resp, _, err := do(s.client, http.MethodGet, fnFront+invoke, nil) // Fn rejects a GET, and starts no container
	if err != nil {
		b.Fatal(err)
	}
	home := resp.Header.Get("Roost-Node")

	filler := "/invoke/" + s.addFunction(b, "filler", "/filler")
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { s.post(b, "http://"+home+filler, "10s", http.StatusOK) })
	s.events.stdout.await(b, 1, "a container start", func(string) bool { return true })
	if node, _ := s.post(b, fnFront+invoke, "", http.StatusOK); node == home {
		b.Errorf("POST %s ended at the full node %s, want another", invoke, node)
	}
}

// checkFnFixedSet calls one function 64 times at once, and counts the servers that start a container for it.
func checkFnFixedSet(b *testing.B) {
	s := newFnSite(b, 8, "FN_FREEZE_IDLE_MSECS=-1")
	s.startRecipe(b, "## A fixed set of servers")
	invoke := "/invoke/" + s.addFunction(b, "orders", "/orders")
	var clients sync.WaitGroup
	for range 64 {
		clients.Go(func() {
			for range 5 {
				s.post(b, fnFront+invoke, "1s", http.StatusOK)
			}
		})
	}
	clients.Wait()
	starts, _, _ := s.events.stdout.from(0)
	servers := slices.Compact(slices.Sorted(slices.Values(starts)))
	if len(servers) != 3 {
		b.Errorf("the servers %v started containers, want three", servers)
	}
	b.ReportMetric(float64(len(starts)), "starts")
	b.ReportMetric(float64(len(servers)), "servers")
}
