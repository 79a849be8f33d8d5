package e2e

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.yaml.in/yaml/v4"
)

// recipeUnder returns the first configuration after a heading of a page in docs/uses.
func recipeUnder(t *testing.T, page, heading string) string {
	t.Helper()
	_, section, _ := strings.Cut(readText(t, "../docs/uses", page), "## "+heading+"\n")
	_, recipe, ok := strings.Cut(section, "```yaml\n")
	if !ok {
		t.Fatalf("docs/uses/%s has no configuration under %q", page, heading)
	}
	recipe, _, _ = strings.Cut(recipe, "```")
	return recipe
}

// clusterFromRecipe runs a recipe with the given nodes on three balancers, and returns their addresses.
func clusterFromRecipe(t *testing.T, recipe string, nodes []string) (balancers []string) {
	t.Helper()
	ms := newMembers(t, "sqlite", nodeList(nodes...))
	for _, m := range ms {
		m.config = "listeners: { web: { address: %q, debug_header: true } }\n" +
			regexp.MustCompile(`nodes: \[.*?\]`).ReplaceAllString(recipe, "nodes: [ %s ]") + "gossip: %s\nstore: %q\nadmin: { listen: %q }\n%s"
		balancers = append(balancers, m.web)
	}
	boot(t, ms...)
	agree(t, ms)
	return balancers
}

// callJSON sends a request with a JSON body, unless that is nil, and decodes the 200 response into result.
func callJSON(t *testing.T, method, url string, body map[string]any, result any) {
	t.Helper()
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body)
	}
	req, err := http.NewRequestWithContext(t.Context(), method, url, bytes.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	client := http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}} // accepts gzip
	res, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	text, err = io.ReadAll(res.Body)
	if err != nil || res.StatusCode != 200 || json.Unmarshal(text, result) != nil {
		t.Fatalf("%s %s = %d %q, %v; want 200 with JSON", method, url, res.StatusCode, text, err)
	}
}

func TestIssuedIDsOfMCPAndTus(t *testing.T) {
	t.Parallel()
	node := program(t, "node", "nodejs")
	dir := npmInstall(t, "issued", t.TempDir())
	for kind, heading := range map[string]string{"mcp": "An ID in a header", "tus": "An ID in Location"} {
		t.Run(kind, func(t *testing.T) {
			const sessions = 30
			nodes := freePorts(t, 3)
			servers := exec.Command(node, append([]string{"servers.mjs", kind}, nodes...)...)
			servers.Dir = dir
			start(t, servers).listens(t, nodes[2])
			balancers := clusterFromRecipe(t, recipeUnder(t, "jobs.md", heading), nodes)
			used := strings.Fields(mustRun(t, dir, node, append([]string{"clients.mjs", kind, fmt.Sprint(sessions)}, balancers...)...))
			if len(used) != sessions || slices.Min(used) == slices.Max(used) {
				t.Errorf("nodes of the completed sessions: %v, want %d sessions on several nodes", used, sessions)
			}
		})
	}
}

func TestIssuedIDsOfChromedriver(t *testing.T) {
	t.Parallel()
	driver := program(t, "chromedriver")
	home := profile(t)
	nodes := freePorts(t, 3)
	for _, addr := range nodes {
		_, port, _ := net.SplitHostPort(addr)
		cmd := exec.Command(driver, "--port="+port)
		cmd.Env = append(os.Environ(), "HOME="+home)
		start(t, cmd).listens(t, addr)
	}
	balancers := clusterFromRecipe(t, recipeUnder(t, "jobs.md", "An ID in the body"), nodes)
	for _, first := range balancers {
		browser := browserCommand(t, "", "127.0.0.1")
		options := map[string]any{"binary": browser.Path, "args": browser.Args[1 : len(browser.Args)-1]}
		var created struct{ Value struct{ SessionID string } }
		callJSON(t, "POST", "http://"+first+"/session",
			map[string]any{"capabilities": map[string]any{"alwaysMatch": map[string]any{"goog:chromeOptions": options}}}, &created)
		session := "/session/" + created.Value.SessionID
		for _, via := range balancers {
			var windows struct{ Value []string }
			callJSON(t, "GET", "http://"+via+session+"/window/handles", nil, &windows)
			if len(windows.Value) == 0 {
				t.Errorf("%s through %s has no windows, want one", session, via)
			}
		}
		callJSON(t, "DELETE", "http://"+first+session, nil, new(any))
	}
}

// storeResponses returns a node that knows only its own responses, and compresses them if it may.
func storeResponses() http.HandlerFunc {
	var stored sync.Map
	return func(w http.ResponseWriter, r *http.Request) {
		var request map[string]string
		json.NewDecoder(r.Body).Decode(&request)
		wanted, inPath := strings.CutPrefix(r.URL.Path, "/v1/responses/")
		if !inPath || wanted == "compact" || wanted == "input_tokens" {
			wanted = request["previous_response_id"]
		}
		if _, ok := stored.Load(wanted); !ok && wanted != "" {
			http.NotFound(w, r)
			return
		}
		id := "resp_" + rand.Text()
		stored.Store(id, true)
		w.Header().Set("Content-Type", "application/json")
		var out io.Writer = w
		if r.Header.Get("Accept-Encoding") == "gzip" {
			w.Header().Set("Content-Encoding", "gzip")
			compressed := gzip.NewWriter(w)
			defer compressed.Close()
			out = compressed
		}
		json.NewEncoder(out).Encode(map[string]string{"id": id, "output": strings.Repeat("word ", 2000)})
	}
}

// The recipe gets the settings that docs/uses/jobs.md advises for nodes that compress.
func TestIssuedIDsOfStoredResponses(t *testing.T) {
	t.Parallel()
	recipe := strings.ReplaceAll(recipeUnder(t, "language-models.md", "Stored responses"),
		"pool: responses\n", "pool: responses\n    request_headers: { Accept-Encoding: identity }\n    compress: true\n")
	balancers := clusterFromRecipe(t, recipe, []string{newNode(t, storeResponses()), newNode(t, storeResponses()), newNode(t, storeResponses())})
	for range 10 {
		request := map[string]any{"input": rand.Text()}
		var response struct{ ID string }
		for _, via := range balancers {
			callJSON(t, "POST", "http://"+via+"/v1/responses", request, &response)
			request["previous_response_id"] = response.ID
		}
		for _, action := range []string{"compact", "input_tokens"} {
			callJSON(t, "POST", "http://"+balancers[1]+"/v1/responses/"+action, request, new(any))
		}
		callJSON(t, "GET", "http://"+balancers[0]+"/v1/responses/"+response.ID, nil, &response)
	}
}

// balancerFromRecipe runs a recipe on one balancer, with three nodes that handler creates.
func balancerFromRecipe(t *testing.T, recipe string, handler func(name string) http.HandlerFunc) *balancer {
	t.Helper()
	nodes := nodeList(newNode(t, handler("n1")), newNode(t, handler("n2")), newNode(t, handler("n3")))
	return serveConfig(t, 1, "listeners: { web: { address: '127.0.0.1:0' } }\nadmin: { listen: ADMIN }\n"+
		regexp.MustCompile(`nodes: \[.*?\]`).ReplaceAllString(recipe, fmt.Sprintf("nodes: %q", nodes)))
}

func TestStoredResponsesRecipeKeepsClientsThatResendTheirHistory(t *testing.T) {
	t.Parallel()
	b := balancerFromRecipe(t, recipeUnder(t, "language-models.md", "Stored responses"), func(name string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintf(w, `{"id": "resp_%s", "node": %q}`, rand.Text(), name)
		}
	})
	for _, withCacheKey := range []bool{false, true} {
		used := map[string]bool{}
		for user := range 20 {
			request := map[string]any{"store": false, "previous_response_id": nil}
			message := map[string]string{"role": "user", "content": fmt.Sprint("question ", user)}
			if withCacheKey {
				request["prompt_cache_key"] = fmt.Sprint("thread-", user)
				message["content"] = "hi"
			}
			var nodes []string
			for turn, path := range []string{"", "", "/input_tokens", "/compact"} {
				request["input"] = slices.Repeat([]any{message}, turn+1)
				var response struct{ Node string }
				callJSON(t, "POST", b.url("/v1/responses"+path), request, &response)
				nodes = append(nodes, response.Node)
			}
			if slices.Min(nodes) != slices.Max(nodes) {
				t.Fatalf("the turns of %v reached %v, want one node", request, nodes)
			}
			used[nodes[0]] = true
		}
		if len(used) < 2 {
			t.Errorf("prompt_cache_key %t: 20 conversations used %v, want several nodes", withCacheKey, used)
		}
	}
}

// issueID returns nodes that respond with their name and a new ID, and with a URL that has the ID in the parameter param.
func issueID(param string) func(name string) http.HandlerFunc {
	return func(name string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			id := rand.Text() + "=="
			if param == "" {
				fmt.Fprintf(w, `{"jsonrpc": "2.0", "id": 1, "result": {"taskId": %q, "node": %q}}`, id, name)
			} else {
				fmt.Fprintf(w, `{"result": {"url": "/messages?%s=%s", "node": %q}}`, param, url.QueryEscape(id), name)
			}
		}
	}
}

type issuedID struct {
	Result struct{ TaskID, URL, Node string }
}

func TestMCPRecipeFollowsTasksAndEverySpellingOfTheSession(t *testing.T) {
	t.Parallel()
	for _, param := range []string{"", "sessionId", "session_id", "sessionid"} {
		b := balancerFromRecipe(t, recipeUnder(t, "jobs.md", "An ID in a header"), issueID(param))
		for range 20 {
			var created, polled issuedID
			callJSON(t, "POST", b.url("/mcp"), map[string]any{"method": "tools/call", "params": map[string]any{"name": "report"}}, &created)
			poll := map[string]any{"method": "tasks/get", "params": map[string]any{"taskId": created.Result.TaskID}}
			callJSON(t, "POST", b.url(cmp.Or(created.Result.URL, "/mcp")), poll, &polled)
			if polled.Result.Node != created.Result.Node {
				t.Errorf("the request for %+v reached %s", created.Result, polled.Result.Node)
				break
			}
		}
	}
}

// The TypeScript server sends no heartbeat on the stream of a tool call.
func TestMCPRecipeLetsAStreamBeQuietForHours(t *testing.T) {
	t.Parallel()
	file := files(t.TempDir()).write(t, "roost.yaml", []byte(recipeUnder(t, "jobs.md", "An ID in a header")))
	var effective struct {
		Pools map[string]struct {
			Limits struct {
				BodyTimeout time.Duration `yaml:"body_timeout"`
			}
		}
	}
	if err := yaml.Unmarshal([]byte(mustRun(t, "", roostBinary(t), "check", "--effective", file)), &effective); err != nil {
		t.Fatal(err)
	}
	if got := effective.Pools["mcp"].Limits.BodyTimeout; got < 12*time.Hour {
		t.Errorf("the recipe's body_timeout = %v, want at least 12h", got)
	}
}

func TestIssuedIDsThatClientsEscapeReachTheirNode(t *testing.T) {
	t.Parallel()
	recipe := recipeUnder(t, "jobs.md", "An ID in the body")
	b := balancerFromRecipe(t, strings.ReplaceAll(recipe, "sessionId", "taskId"), issueID(""))
	for range 20 {
		var created, polled issuedID
		callJSON(t, "POST", b.url("/session"), map[string]any{}, &created)
		callJSON(t, "GET", b.url("/session/"+url.QueryEscape(created.Result.TaskID)), nil, &polled)
		if polled.Result.Node != created.Result.Node {
			t.Fatalf("the request for %+v reached %s", created.Result, polled.Result.Node)
		}
	}
}

func TestStoredResponsesRecipeKeepsConversations(t *testing.T) {
	t.Parallel()
	b := balancerFromRecipe(t, recipeUnder(t, "language-models.md", "Stored responses"), func(name string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"id": %q, "node": %q}`, rand.Text(), name)
		}
	})
	for range 20 {
		var created struct{ ID, Node string }
		callJSON(t, "POST", "http://"+b.addr+"/v1/conversations", map[string]any{}, &created)
		expect := func(method, path string, request map[string]any) {
			var got struct{ Node string }
			callJSON(t, method, "http://"+b.addr+path, request, &got)
			if got.Node != created.Node {
				t.Errorf("%s %s with %v reached %s, want %s", method, path, request, got.Node, created.Node)
			}
		}
		expect("POST", "/v1/responses", map[string]any{"conversation": created.ID, "input": rand.Text()})
		expect("POST", "/v1/responses", map[string]any{"conversation": map[string]string{"id": created.ID}, "input": rand.Text()})
		expect("GET", "/v1/conversations/"+created.ID+"/items", nil)
	}
}
