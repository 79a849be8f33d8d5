package e2e

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"roost/internal/admin/api"
)

// libraryUser builds testdata/library in a module of its own, which may not download anything.
func libraryUser(t *testing.T) string {
	t.Helper()
	checkout, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	dir := files(t.TempDir())
	dir.write(t, "go.mod", userModule(t, checkout))
	dir.write(t, "main.go", []byte(readText(t, "testdata/library/main.go")))
	mustRun(t, string(dir), "env", "GOPROXY=off", "go", "build", "-buildvcs=false", "-ldflags=-w", "-o", "user", ".")
	return filepath.Join(string(dir), "user")
}

func TestLibraryAgreesWithABalancerAndSurvivesADeadNode(t *testing.T) {
	t.Parallel()
	var addrs []string
	var servers []*httptest.Server
	for range 3 {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Node", fmt.Sprint(r.Context().Value(http.LocalAddrContextKey)))
		}))
		t.Cleanup(server.Close)
		servers = append(servers, server)
		addrs = append(addrs, server.Listener.Addr().String())
	}
	b := serve(t, "--nodes", strings.Join(addrs, ","))
	places := make([]api.Key, 1000)
	for i := range places {
		if err := json.Unmarshal([]byte(b.keyAt(t, fmt.Sprint("/k", i))), &places[i]); err != nil {
			t.Fatal(err)
		}
	}

	user := exec.CommandContext(t.Context(), libraryUser(t), addrs...)
	user.Stderr = os.Stderr
	keys, err := user.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := user.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := user.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { user.Wait() })
	lines := bufio.NewScanner(out)
	check := func(dead string) {
		for _, p := range places {
			node := p.Homes[0]
			if string(node) == dead {
				node = p.Homes[1]
			}
			fmt.Fprintln(keys, p.Key)
			if want := fmt.Sprint(node, " ", p.Homes); !lines.Scan() || lines.Text() != want {
				t.Fatalf("key %s: the program printed %q, want %q", p.Key, lines.Text(), want)
			}
		}
	}
	check("")
	servers[0].Close()
	check(addrs[0])
}
