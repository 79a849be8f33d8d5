package serve

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"roost/internal/admin/api"
	apiclient "roost/internal/admin/client"
	"roost/internal/core"
	"roost/internal/machine/upgrade"
	"roost/internal/testkit/porttest"
)

// secretPrefix begins each secret that a failing program prints. The program's name follows it.
const secretPrefix = "hunter2-"

// startWithFailingPrograms starts a balancer that has run one failing program of each kind, and returns their names.
// Add any new kind of program whose output Roost reports. Only a cluster has seeds, and only a single balancer has pools of services.
func startWithFailingPrograms(t *testing.T, inCluster bool) (lb *testBalancer, operator *apiclient.Client, programs []string) {
	socket := shortSocketPath(t)
	dir := filepath.Dir(socket)
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	failing := func(name string) string {
		programs = append(programs, name)
		return write(name, fmt.Sprintf("echo 'using %[1]s%[2]s'\necho 'Error: \"%[1]s%[2]s\" is the wrong \\ password' >&2\nexit 1\n", secretPrefix, name))
	}
	text := fmt.Sprintf(`
listeners: { web: { address: "127.0.0.1:0" }, direct: { address: "127.0.0.1:0", service: shop } }
render: { hosts: { file: %q, listeners: [], template: %q, reload: [ sh, %q ] } }
admin: { listen: "127.0.0.1:0", socket: %q, open_metrics: true }
state: %q
services:
  shop: { command: [ sh, %q ], port: 3000 }
`, dir+"/hosts", write("template", "text\n"), failing("render"), socket, dir, failing("shop"))
	if inCluster {
		backend, _ := echo(t, "n")
		text += fmt.Sprintf("pools: { fn: { nodes: [ %s ] } }\ngossip: { listen: %q, key: %q, join: 'exec:sh %s' }\n",
			backend, porttest.Free(t), write("key", strings.Repeat("A", 42)+"E=\n"), failing("seeds"))
	} else {
		text += fmt.Sprintf("  worker: { command: [ sh, %q ], port: 3001 }\npools: { fn: { service: worker } }\n", failing("worker"))
	}
	lb = start(t, text, testOptions{Options: Options{Program: &upgrade.Options{Path: "/bin/sh", Args: []string{failing("upgrade")}}}})
	for _, listener := range []string{"web", "direct"} {
		resp, err := http.Get("http://" + lb.addr(listener) + "/x")
		if err != nil {
			t.Fatal(err)
		}
		if body := readResponse(resp); strings.Contains(body, secretPrefix) {
			t.Errorf("a client of listener %s gets %s, want no secret", listener, body)
		}
	}
	lb.await("all programs have failed", func(s core.Status) bool {
		text, _ := json.Marshal(s.Problems)
		return !slices.ContainsFunc(programs, func(name string) bool { return name != "upgrade" && !strings.Contains(string(text), secretPrefix+name) })
	})
	if _, err := lb.Upgrade(t.Context()); err == nil {
		t.Fatal("Upgrade to a failing program succeeded")
	}
	operator, err := apiclient.New(apiclient.Options{Sockets: []string{socket}})
	if err != nil {
		t.Fatal(err)
	}
	return lb, operator, programs
}

// readResponse returns the header and the body. Of a stream it reads two events, so that a change follows the first view.
func readResponse(resp *http.Response) string {
	defer resp.Body.Close()
	var text strings.Builder
	resp.Header.Write(&text)
	if resp.Header.Get("Content-Type") != "text/event-stream" {
		io.Copy(&text, resp.Body)
		return text.String()
	}
	body := bufio.NewReader(resp.Body)
	for events := 0; events < 2; {
		line, err := body.ReadString('\n')
		text.WriteString(line)
		if err != nil {
			break
		}
		if line == "\n" {
			events++
		}
	}
	return text.String()
}

// adminRequest is a request for one operation of the OpenAPI document.
type adminRequest struct{ method, target, body string }

// adminRequests returns requests for all operations of an OpenAPI document: with each value of each parameter, and with dry_run.
func adminRequests(t *testing.T, document []byte, values map[string][]string) (all []adminRequest) {
	var doc struct {
		Paths map[string]map[string]struct {
			RequestBody any
			Parameters  []struct {
				Name, In string
				Required bool
				Example  any
				Schema   struct{ Type any }
			}
		}
	}
	if err := json.Unmarshal(document, &doc); err != nil {
		t.Fatal(err)
	}
	for path, operations := range doc.Paths {
		for method, op := range operations {
			targets := []string{path + "?"}
			options := []string{""}
			for _, p := range op.Parameters {
				choices := values[p.Name]
				if p.Schema.Type == "boolean" {
					choices = []string{"true"}
				} else if choices == nil {
					choices = []string{fmt.Sprint(cmp.Or[any](p.Example, 1))}
				}
				var filled []string
				for _, choice := range choices {
					param := p.Name + "=" + url.QueryEscape(choice) + "&"
					if p.In == "query" && !p.Required {
						options = append(options, param)
					}
					for _, target := range targets {
						if p.In == "path" {
							filled = append(filled, strings.Replace(target, "{"+p.Name+"}", choice, 1))
						} else if p.In == "query" && p.Required {
							filled = append(filled, target+param)
						}
					}
				}
				if filled != nil {
					targets = filled
				}
			}
			body := ""
			if op.RequestBody != nil {
				body = "{}"
			}
			for _, target := range targets {
				for _, option := range options {
					all = append(all, adminRequest{strings.ToUpper(method), strings.TrimRight(target+option, "?&"), body})
				}
			}
		}
	}
	return all
}

func TestReadOnlyLoginGetsNoOutputOfAnyProgram(t *testing.T) {
	t.Parallel()
	t.Run("alone", func(t *testing.T) { testReadOnlyLogin(t, false) })
	t.Run("in a cluster", func(t *testing.T) { testReadOnlyLogin(t, true) })
}

func testReadOnlyLogin(t *testing.T, inCluster bool) {
	t.Parallel()
	lb, operator, programs := startWithFailingPrograms(t, inCluster)
	var address string
	send := func(token string, r adminRequest) *http.Response {
		q, _ := http.NewRequestWithContext(t.Context(), r.method, "http://"+address+r.target, strings.NewReader(r.body))
		q.Close = true
		q.Header.Set("Content-Type", "application/json")
		if token != "" {
			q.Header.Set("Authorization", "Bearer "+token)
		}
		resp, err := (&http.Client{Timeout: patience}).Do(q)
		if err != nil {
			t.Fatalf("%s %s: %v", r.method, r.target, err)
		}
		return resp
	}
	logIn := func(readOnly bool) string {
		link, err := operator.Link(t.Context(), api.LinkRequest{ReadOnly: readOnly})
		if err != nil {
			t.Fatal(err)
		}
		address = link.Address
		_, secret, _ := strings.Cut(link.URL, "#")
		resp := send("", adminRequest{"POST", "/api/v1/session", fmt.Sprintf(`{"secret":%q}`, secret)})
		defer resp.Body.Close()
		var login api.Login
		if err := json.NewDecoder(resp.Body).Decode(&login); err != nil || login.Token == "" {
			t.Fatalf("login: status %s, error %v", resp.Status, err)
		}
		return login.Token
	}
	tokens := map[string]string{"full": logIn(false), "read-only": logIn(true), "anonymous": ""}
	adminToken, err := os.ReadFile(filepath.Join(lb.startConfig.State, "admin.token"))
	if err != nil {
		t.Fatal(err)
	}
	resp := send(strings.TrimSpace(string(adminToken)), adminRequest{method: "GET", target: "/api/v1/openapi.json"})
	document, _ := io.ReadAll(resp.Body)
	resp.Body.Close()
	requests := adminRequests(t, document, map[string][]string{"pool": {"fn"}, "service": {"shop", "worker"}, "node": {string(lb.Status().Pools[0].Nodes[0].ID)}})
	// A logout would end the streams, so it comes last.
	logout := adminRequest{method: "DELETE", target: "/api/v1/session"}
	requests = slices.DeleteFunc(requests, func(r adminRequest) bool { return r == logout })

	// Streams stay open side by side, and the full login opens each first, so that the read-only login joins its feed.
	var mu sync.Mutex // guards seenByFull
	seenByFull := map[string]string{}
	var readers sync.WaitGroup
	check := func(caller string, r adminRequest) {
		resp := send(tokens[caller], r)
		readers.Go(func() {
			text := readResponse(resp)
			if caller == "full" {
				mu.Lock()
				defer mu.Unlock()
				seenByFull[r.target] = text
			} else if i := strings.Index(text, secretPrefix); i >= 0 {
				t.Errorf("%s %s gives a %s caller a secret: %s", r.method, r.target, caller, text[max(0, i-100):min(len(text), i+40)])
			} else if resp.StatusCode == http.StatusOK && strings.Contains(r.target, "/view") && !strings.Contains(text, "exited with status 1") {
				t.Errorf("%s %s gives a %s caller %s, want the failure without the output", r.method, r.target, caller, text)
			}
		})
	}
	for _, r := range requests {
		if r.method == http.MethodGet { // the full login must change nothing
			check("full", r)
		}
		check("read-only", r)
		check("anonymous", r)
	}
	readers.Wait()
	check("read-only", logout)
	readers.Wait()
	for _, target := range []string{"/api/v1/view", "/api/v1/view/stream"} {
		for _, name := range programs {
			if !strings.Contains(seenByFull[target], secretPrefix+name) {
				t.Errorf("GET %s gives a full login no secret of %s: %s", target, name, seenByFull[target])
			}
		}
	}
	t.Logf("sent %d requests as each caller", len(requests)+1)
}
