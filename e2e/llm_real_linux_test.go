package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// inferenceSite is examples/llm.yaml with two servers for the model big, and one for small.
type inferenceSite struct {
	*exampleSite
	client      *http.Client
	big1, big2  inferenceServer
	smallServer inferenceServer
}

func serveInference(t *testing.T, startServer func(t testing.TB, model string) inferenceServer) *inferenceSite {
	s := &inferenceSite{client: newClient(t, false), big1: startServer(t, "big"), big2: startServer(t, "big"), smallServer: startServer(t, "small")}
	s.exampleSite = serveExample(t, "llm.yaml", `"dns:big.internal:8000"`, fmt.Sprintf(`"big1=%s", "big2=%s"`, s.big1.addr, s.big2.addr),
		"dns:small.internal:8000", s.smallServer.addr)
	waittest.Until(t, func() string {
		for _, p := range s.status(t).Pools {
			for _, n := range p.Nodes {
				if n.Health != core.Healthy.String() {
					return fmt.Sprintf("node %s is %s (%s), want healthy", n.ID, n.Health, n.Reason)
				}
			}
		}
		return ""
	})
	return s
}

func (s *inferenceSite) chat(path, model string, messages []chatMessage) (chatReply, error) {
	return streamChat(s.client, s.url(path), "", model, messages)
}

// converse holds conversations with both models, alternating between paths. It returns the number of
// responses that report the first message as cached.
func (s *inferenceSite) converse(t *testing.T, paths ...string) (reused int) {
	for _, model := range []string{"big", "small"} {
		for c := range chatsPerModel {
			messages := []chatMessage{{"user", strings.Repeat(strconv.Itoa(c), firstMessageTokens)}}
			for turn := range turnsPerChat {
				reply, err := s.chat(paths[c%len(paths)], model, messages)
				if err != nil {
					t.Fatalf("turn %d of conversation %d: %v", turn, c, err)
				}
				if reply.cachedTokens >= firstMessageTokens {
					reused++
				}
				messages = append(messages, chatMessage{"assistant", reply.text}, chatMessage{"user", "more"})
			}
		}
	}
	// A turn is counted after its response has been sent.
	waittest.Until(t, func() string {
		for _, p := range s.status(t).Pools {
			for _, n := range p.Nodes {
				if n.Requests == 0 || n.Requests%turnsPerChat != 0 {
					return fmt.Sprintf("node %s got %d turns, want whole conversations of %d", n.ID, n.Requests, turnsPerChat)
				}
			}
		}
		return ""
	})
	return reused
}

// expectJSON checks the status of a response, and that its body is JSON and contains text.
func (s *inferenceSite) expectJSON(t *testing.T, method, path, body string, status int, text string) {
	t.Helper()
	resp, got, err := do(s.client, method, s.url(path), []byte(body))
	if err != nil {
		t.Fatal(err)
	}
	contentType := resp.Header.Get("Content-Type")
	if resp.StatusCode != status || !strings.HasPrefix(contentType, "application/json") || !json.Valid([]byte(got)) || !strings.Contains(got, text) {
		t.Errorf("%s %s: got %d, %s, %s; want %d and JSON with %s", method, path, resp.StatusCode, contentType, got, status, text)
	}
}

func (s *inferenceSite) expectModelList(t *testing.T) {
	s.expectJSON(t, "GET", "/v1/models", "", http.StatusOK, `"id": "small"`)
	s.expectJSON(t, "POST", "/v1/chat/completions", `{"model": "other"}`, http.StatusNotFound, `"code": "model_not_found"`)
}

// expectCrossOriginCalls calls the API from a page of another origin. Each call needs a preflight.
func (s *inferenceSite) expectCrossOriginCalls(t *testing.T) {
	origin := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "chat") }))
	page := startChromium(t).newTab(t).open("http://" + origin)
	page.await(`document.body?.innerText === "chat"`)
	var got string
	page.eval(fmt.Sprintf(`Promise.all([["models"], ["chat/completions", "big"], ["chat/completions", "other"]].map(([path, model]) =>
		fetch(%q + path, {method: model ? "POST" : "GET", headers: {Authorization: "Bearer %s", "Content-Type": "application/json"},
			body: model && JSON.stringify({model, max_tokens: 1, messages: [{role: "user", content: "hi"}]})})
		.then(r => r.json()).then(r => r.object ?? r.error.code, String))).then(String)`, s.url("/v1/"), inferenceKey), &got)
	if want := "list,chat.completion,model_not_found"; got != want {
		t.Errorf("the page read %q, want %q", got, want)
	}
}

// expectStreamToOutlast shuts the balancer down during a request, and suspends the server until the
// balancer has logged message.
func (s *inferenceSite) expectStreamToOutlast(t *testing.T, message string) {
	s.smallServer.signal(t, syscall.SIGSTOP)
	result := make(chan error, 1)
	go func() {
		_, err := s.chat("/v1/chat/completions", "small", []chatMessage{{"user", "the last question"}})
		result <- err
	}()
	waittest.For(t, "the request is in flight", func() bool { return s.nodeStatus(t, s.smallServer.addr).InFlight == 1 })
	s.signal(t, syscall.SIGTERM)
	s.stderr.await(t, 1, message, func(line string) bool { return strings.Contains(line, message) })
	s.smallServer.signal(t, syscall.SIGCONT)
	if err := <-result; err != nil {
		t.Errorf("the stream failed during the shutdown: %v", err)
	}
	if code := s.wait(t, patience); code != 0 {
		t.Errorf("exit code after SIGTERM = %d, want 0", code)
	}
}

// expectEveryPostToSucceed mixes whole responses, streams and errors, from more clients than llama.cpp has threads.
// After some of them, llama.cpp closes the connection without saying so.
func (s *inferenceSite) expectEveryPostToSucceed(t testing.TB, rounds int) {
	const chat = `{"model": "small", "max_tokens": 1, "stream": %t, "messages": [{"role": "user", "content": "%d"}]}`
	var clients sync.WaitGroup
	for c := range 12 {
		clients.Go(func() {
			for i := range rounds {
				body := fmt.Sprintf(chat, (c+i)%3 == 0, c)
				want := http.StatusOK
				if (c+i)%7 == 0 {
					body = `{"model": "small", "messages": "none"}`
					want = http.StatusBadRequest
				}
				req, _ := http.NewRequest("POST", s.url("/v1/chat/completions"), strings.NewReader(body))
				req.Header.Set("Authorization", "Bearer "+inferenceKey)
				resp, err := s.client.Do(req)
				if err != nil {
					t.Errorf("POST %s: %v", body, err)
					return
				}
				text, err := io.ReadAll(resp.Body)
				resp.Body.Close()
				if err != nil || resp.StatusCode != want {
					t.Errorf("POST %s: status %d, error %v and body %q; want the status %d", body, resp.StatusCode, err, text, want)
					return
				}
			}
		})
	}
	clients.Wait()
}

func TestLLMExampleWithLlamaCpp(t *testing.T) {
	t.Parallel()
	s := serveInference(t, startLlamaServer)
	if reused := s.converse(t, "/v1/chat/completions"); reused != laterTurns {
		t.Errorf("%d turns reused the cache, want %d", reused, laterTurns)
	}
	s.expectModelList(t)
	t.Run("from a browser", s.expectCrossOriginCalls)
	s.expectEveryPostToSucceed(t, 15)
	s.expectStreamToOutlast(t, "extending the drain") // after the general deadline
}

func TestLLMExampleWithOllama(t *testing.T) {
	t.Parallel()
	s := serveInference(t, startOllama)
	s.converse(t, "/v1/chat/completions", "/api/chat")
	waittest.Until(t, func() string {
		if reused := reusedByOllama(s.big1) + reusedByOllama(s.big2) + reusedByOllama(s.smallServer); reused != laterTurns {
			return fmt.Sprintf("%d turns reused the cache, want %d", reused, laterTurns)
		}
		return ""
	})
	s.expectModelList(t)
	t.Run("from a browser", s.expectCrossOriginCalls)
	s.expectJSON(t, "GET", "/api/tags", "", http.StatusOK, `"name": "small"`)
	s.expectJSON(t, "GET", "/api/version", "", http.StatusOK, `"version"`)
	s.expectJSON(t, "POST", "/api/chat", `{"model": "other"}`, http.StatusNotFound, `"error": "Unknown model`)
	s.expectOllamaCommands(t)
	s.expectOllamaManagementClosed(t)
	s.expectStreamToOutlast(t, "new connections are refused")
}

// expectOllamaCommands runs Ollama's command line against the balancer. The model small must be loaded.
func (s *inferenceSite) expectOllamaCommands(t *testing.T) {
	expect := func(want string, args ...string) {
		t.Helper()
		cmd := inferenceCommand(t, "ollama")
		line := slices.Concat([]string{"-i"}, cmd.Env, []string{"OLLAMA_HOST=" + s.addr, cmd.Path}, args)
		if out, errs, code := command(t, patience, "", "env", line...); code != 0 || !strings.Contains(out+errs, want) {
			t.Errorf("ollama %s: exit code %d, want 0 and the text %q\n%s%s", strings.Join(args, " "), code, want, out, errs)
		}
	}
	expect("small:latest", "ps")
	for _, model := range []string{"big", "small"} {
		expect(model, "list")
		for _, name := range []string{model, model + ":latest"} {
			expect("architecture", "show", name)
			expect("eval count", "run", "--verbose", name, "hi")
		}
	}
}

// expectOllamaManagementClosed checks that no route leads to the calls that change a server's models.
func (s *inferenceSite) expectOllamaManagementClosed(t *testing.T) {
	const body = `{"model": "big", "name": "big", "from": "big", "source": "big", "destination": "copy"}`
	for _, call := range []string{"POST /api/pull", "POST /api/push", "POST /api/create", "POST /api/copy", "DELETE /api/delete", "POST /api/blobs/sha256:00"} {
		method, path, _ := strings.Cut(call, " ")
		s.expectJSON(t, method, path, body, http.StatusNotFound, "no_route")
	}
}

// reusedByOllama counts the requests whose first message was cached. Ollama reports that only in
// its debug log.
func reusedByOllama(server inferenceServer) (requests int) {
	slot := regexp.MustCompile(`msg="loading cache slot".* used=(\d+)`)
	lines, _, _ := server.stderr.from(0)
	for _, match := range slot.FindAllStringSubmatch(strings.Join(lines, "\n"), -1) {
		if tokens, _ := strconv.Atoi(match[1]); tokens >= firstMessageTokens {
			requests++
		}
	}
	return requests
}
