package e2e

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestSocketIORecipeServesClientsWithAndWithoutCookies(t *testing.T) {
	t.Parallel()
	node := program(t, "node")
	dir := npmInstall(t, "socket.io", t.TempDir())
	nodes := freePorts(t, 3)
	for i, addr := range nodes {
		start(t, exec.Command(node, dir+"/server.mjs", fmt.Sprint("n", i+1), addr)).listens(t, addr)
	}

	const cookieFirst = `key: [ "cookie:lb", "query:sid" ]`
	if !strings.Contains(readText(t, "../docs/uses/sessions.md"), cookieFirst) {
		t.Errorf("docs/uses/sessions.md does not contain %s", cookieFirst)
	}
	recipe := recipeUnder(t, "sessions.md", "Socket.IO")
	withCookie := regexp.MustCompile(`key: ".*?"`).ReplaceAllString(recipe, cookieFirst+", on_missing_key: set_cookie")
	for name, front := range map[string]string{
		"one balancer":     serveRecipeOnNodes(t, recipe, nodes).addr,
		"the cookie first": serveRecipeOnNodes(t, withCookie, nodes).addr,
	} {
		var byKind map[string][]string
		out := mustRun(t, dir, node, "clients.mjs", "6", front)
		if err := json.Unmarshal([]byte(out), &byKind); err != nil || len(byKind) != 6 {
			t.Fatalf("%s: clients.mjs printed %s, error %v; want the nodes of 6 kinds of clients", name, out, err)
		}
		if used := slices.Concat(slices.Collect(maps.Values(byKind))...); slices.Min(used) == slices.Max(used) {
			t.Errorf("%s: the clients used the nodes %v, want several", name, byKind)
		}
	}
}

// negotiated is the response of ASP.NET Core 10 to /negotiate, with two transports left out.
const negotiated = `{"negotiateVersion":1,"connectionId":%q,"connectionToken":%q,` +
	`"availableTransports":[{"transport":"LongPolling","transferFormats":["Text","Binary"]}]}`

// The servers are stand-ins, because ASP.NET Core is too large to install for one test.
func TestSignalRRecipeFollowsTheConnectionToken(t *testing.T) {
	t.Parallel()
	var nodes []string
	for _, name := range []string{"n1", "n2", "n3"} {
		nodes = append(nodes, newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/hub/negotiate" {
				fmt.Fprintf(w, negotiated, rand.Text(), name+"-"+rand.Text())
				return
			}
			fmt.Fprintf(w, "%q", name)
		})))
	}
	recipe := strings.NewReplacer("&servers ", "", "{ nodes: *servers }", "{ nodes: "+nodes[0]+" }").Replace(recipeUnder(t, "sessions.md", "SignalR"))
	balancers := clusterFromRecipe(t, recipe, nodes)
	used := map[string]bool{}
	for client := range 30 {
		var connection struct{ ConnectionToken string }
		callJSON(t, "POST", "http://"+balancers[client%3]+"/hub/negotiate?negotiateVersion=1", nil, &connection)
		issuer, _, _ := strings.Cut(connection.ConnectionToken, "-")
		used[issuer] = true
		for i, method := range []string{"GET", "POST", "DELETE"} {
			var got string
			callJSON(t, method, "http://"+balancers[(client+i+1)%3]+"/hub?id="+connection.ConnectionToken, nil, &got)
			if got != issuer {
				t.Fatalf("%s with the token %s went to node %s, want %s", method, connection.ConnectionToken, got, issuer)
			}
		}
	}
	if len(used) < 2 {
		t.Errorf("the connections used the nodes %v, want several", used)
	}
}

// serveRecipeOnNodes runs a recipe with the given nodes on one balancer.
func serveRecipeOnNodes(t *testing.T, recipe string, nodes []string) *balancer {
	t.Helper()
	return serveConfig(t, 1, "listeners: { web: { address: '127.0.0.1:0' } }\nadmin: { listen: ADMIN }\n"+
		regexp.MustCompile(`nodes: \[.*?\]`).ReplaceAllString(recipe, fmt.Sprintf("nodes: %q", nodeList(nodes...))))
}
