package e2e

import (
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"testing"
)

func TestEtherpadExampleSendsNoChangeToAnotherServer(t *testing.T) {
	t.Parallel()
	c := serveExample(t, "apps/etherpad.yaml").client(t, "web", 1)
	const form = "application/x-www-form-urlencoded"
	// send returns the node that received a call such as "POST /path", and the status.
	send := func(call, contentType, body string) (node string, status int) {
		t.Helper()
		method, target, _ := strings.Cut(call, " ")
		req, err := http.NewRequest(method, "https://example.com"+target, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", contentType)
		resp, err := c.client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		var got seen
		json.NewDecoder(resp.Body).Decode(&got) // after an error, there is no node
		return got.Node, resp.StatusCode
	}

	for _, call := range []string{"POST /api/1/setText", "POST /api/1.2.9/movePad", "POST /rest/1/pad/setText", "DELETE /api/2/pads", "PATCH /api/2/savedRevisions"} {
		if node, status := send(call, form, "padID=notes&sourceID=notes"); status != http.StatusBadRequest || node != "" {
			t.Errorf("%s with the pad in a form: status %d from node %q, want 400 from no node", call, status, node)
		}
	}
	for _, call := range []string{"POST /api/1/createAuthor", "POST /api/1/createSession", "POST /api/2/groups", "POST /rest/1/group/create", "GET /api"} {
		if node, status := send(call, form, ""); node == "" {
			t.Errorf("%s, which has no pad: status %d, want a node's response", call, status)
		}
	}
	checkOneNodeEach(t, 4, func(name string) []string {
		pad := url.QueryEscape(name)
		source, _ := json.Marshal(map[string]string{"sourceID": name})
		set, _ := send("POST /api/1/setText?padID="+pad, form, "text=new")
		rest, _ := send("POST /rest/1/pad/setText?padID="+pad, form, "text=new")
		move, _ := send("POST /api/1.2.9/movePad", "application/json", string(source))
		return []string{c.get("/p/" + url.PathEscape(name)).seen().Node, set, rest, move, c.get("/api/1.2.9/copyPad?sourceID=" + pad).seen().Node}
	})
}
