package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// modelReply is the text that a modelServer generates.
type modelReply struct {
	Node   int
	Cached bool // the prompt continues one that this server has seen
}

// modelServer stands in for an inference server with a prefix cache.
type modelServer struct {
	node    int
	mu      sync.Mutex
	prompts []string
}

// textOf concatenates the text of a prompt, of messages or of parts.
func textOf(v any) string {
	switch v := v.(type) {
	case string:
		return v
	case map[string]any:
		return textOf(v["content"]) + textOf(v["text"])
	case []any:
		var b strings.Builder
		for _, item := range v {
			b.WriteString(textOf(item))
		}
		return b.String()
	}
	return ""
}

// modelEvents has the format of a streamed piece of text in each API.
var modelEvents = map[string]string{
	"/v1/chat/completions": "data: {\"choices\":[{\"index\":0,\"delta\":{\"content\":%q}}]}\n\n",
	"/v1/completions":      "data: {\"choices\":[{\"index\":0,\"text\":%q}]}\n\n",
	"/v1/responses":        "event: response.output_text.delta\ndata: {\"type\":\"response.output_text.delta\",\"delta\":%q}\n\n",
	"/v1/messages":         "event: content_block_delta\ndata: {\"type\":\"content_block_delta\",\"index\":0,\"delta\":{\"type\":\"text_delta\",\"text\":%q}}\n\n",
}

func (s *modelServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/health" {
		return
	}
	var q struct {
		Messages, Input, Prompt any
		Stream                  bool
	}
	if body, err := io.ReadAll(r.Body); err != nil || json.Unmarshal(body, &q) != nil {
		http.Error(w, "invalid body", http.StatusBadRequest)
		return
	}
	prompt := textOf(q.Messages) + textOf(q.Input) + textOf(q.Prompt)
	s.mu.Lock()
	cached := slices.ContainsFunc(s.prompts, func(seen string) bool { return strings.HasPrefix(prompt, seen) })
	if q.Stream {
		s.prompts = append(s.prompts, prompt)
	}
	s.mu.Unlock()
	reply, _ := json.Marshal(modelReply{s.node, cached})
	if !q.Stream {
		w.Write(reply)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	for token := range slices.Chunk(reply, 8) {
		fmt.Fprintf(w, modelEvents[r.URL.Path], token)
		http.NewResponseController(w).Flush()
	}
}

const modelServers = 8

// serveModels runs examples/llm.yaml.
func serveModels(t *testing.T) *exampleSite {
	var nodes []string
	for i := range modelServers {
		nodes = append(nodes, fmt.Sprintf("{ name: gpu%d, address: %q }", i, newNode(t, &modelServer{node: i})))
	}
	return serveExample(t, "llm.yaml", `"dns:big.internal:8000"`, strings.Join(nodes, ", "),
		"dns:small.internal:8000", newNode(t, &modelServer{node: modelServers}))
}

// expectAffinity checks that each conversation stayed on one node, and that most nodes were used.
func expectAffinity(t *testing.T, name string, conversations [][]modelReply) {
	t.Helper()
	used := map[int]bool{}
	for c, turns := range conversations {
		used[turns[0].Node] = true
		if slices.ContainsFunc(turns, func(r modelReply) bool { return r.Node != turns[0].Node }) {
			t.Errorf("%s: the turns of conversation %d went to %v, want one node", name, c, turns)
		}
	}
	t.Logf("%s: %d conversations used %d of %d nodes", name, len(conversations), len(used), modelServers)
	if len(used) <= modelServers/2 {
		t.Errorf("%s: the conversations used %d of %d nodes, want more than half", name, len(used), modelServers)
	}
}

// conversationShapes returns the bodies of turn n of conversation c, in seven usual shapes.
func conversationShapes(c, n int) map[string]string {
	message := func(role, text string) string { return fmt.Sprintf(`{"role": %q, "content": %q}`, role, text) }
	turns := func(n, size int) (list []string) {
		for i := range n {
			text := fmt.Sprint(c, " ", i, " ", strings.Repeat("x", size))
			list = append(list, message("assistant", text), message("user", text))
		}
		return list
	}
	chat := func(first ...string) string {
		return `{"model": "big", "messages": [` + strings.Join(append(first, turns(n, 200)...), ", ") + `]}`
	}
	withKey := func(input []string) string {
		return fmt.Sprintf(`{"model": "big", "input": [%s], "prompt_cache_key": "k%d"}`, strings.Join(input, ", "), c)
	}
	system := message("system", strings.Repeat("Be kind. ", 600))
	question := fmt.Sprint("question ", c)
	return map[string]string{
		"system, then text":             chat(system, message("user", question)),
		"prompt_cache_key after 2 KB":   withKey(turns(n, 200)),
		"no system message":             chat(message("user", question)),
		"content as parts":              chat(system, fmt.Sprintf(`{"role": "user", "content": [{"type": "text", "text": "q%d"}]}`, c)),
		"first message of 100 KB":       chat(system, message("user", question+strings.Repeat(" y", 50_000))),
		"prompt_cache_key after 400 KB": withKey(turns(n+1, 200_000/(n+1))),
		"two system messages":           chat(system, system, message("user", question)),
	}
}

func TestConversationsOfEveryShapeStayOnOneNode(t *testing.T) {
	t.Parallel()
	s := serveModels(t)
	clients := []*http.Client{newClient(t, false), newClient(t, true)}
	url := s.url("/v1/chat/completions")
	ask := func(client *http.Client, body string) (reply modelReply) {
		resp, text, err := do(client, "POST", url, []byte(body))
		if err != nil || json.Unmarshal([]byte(text), &reply) != nil {
			t.Fatalf("POST /v1/chat/completions = %v, error %v, body %.200q; want a model's reply", resp, err, text)
		}
		return reply
	}
	replies := map[string][][]modelReply{}
	for c := range 16 {
		for n := range 4 {
			for shape, body := range conversationShapes(c, n) {
				if n == 0 {
					replies[shape] = append(replies[shape], nil)
				}
				replies[shape][c] = append(replies[shape][c], ask(clients[n%2], body))
			}
		}
	}
	for shape, conversations := range replies {
		expectAffinity(t, shape, conversations)
	}

	// explain agrees, although these bodies exceed the size limit of the API.
	for shape, body := range conversationShapes(0, 3) {
		var a struct{ Choice string }
		out := s.must(t, "explain", "-o", "json", "--body", files(t.TempDir()).write(t, "body.json", []byte(body)), url)
		if err := json.Unmarshal([]byte(out), &a); err != nil || a.Choice != fmt.Sprint("gpu", replies[shape][0][0].Node) {
			t.Errorf("%s: the request went to node %d, but explain prints %s", shape, replies[shape][0][0].Node, out)
		}
		if strings.Contains(out, "question") {
			t.Errorf("%s: explain prints the text of the prompt: %s", shape, out)
		}
	}
}

func TestOfficialModelClientsReachTheirCache(t *testing.T) {
	t.Parallel()
	node := program(t, "node", "nodejs")
	dir := npmInstall(t, "llm", t.TempDir())
	out, errs, code := command(t, 2*time.Minute, dir, node, "clients.mjs", serveModels(t).url(""))
	var replies map[string][][]modelReply
	if err := json.Unmarshal([]byte(out), &replies); code != 0 || err != nil || len(replies) != len(modelEvents) {
		t.Fatalf("clients.mjs: exit code %d, decoding error %v; want 0 and replies for %d APIs\n%s%s", code, err, len(modelEvents), out, errs)
	}
	for api, conversations := range replies {
		expectAffinity(t, api, conversations)
		for c, turns := range conversations {
			for n, reply := range turns {
				if reply.Cached != (n > 0) {
					t.Errorf("%s: turn %d of conversation %d: cached = %t, want %t", api, n, c, reply.Cached, n > 0)
				}
			}
		}
	}
}
