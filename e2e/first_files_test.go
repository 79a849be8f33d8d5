package e2e

import (
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
)

// A browser loads a page with six requests at once.
func TestFirstFilesOfTheManualKeepParallelRequestsTogether(t *testing.T) {
	t.Parallel()
	firstFile := regexp.MustCompile("(?ms)^(listeners:.*?)^(```|EOF)$")
	for _, page := range []string{"README.md", "docs/tutorial.md", "docs/guide/keys.md"} {
		file := firstFile.FindStringSubmatch(readText(t, "..", page))[1]
		nodes := echoes(t, 3)
		file = strings.NewReplacer(":8080", ":0", "127.0.0.1:9001", nodes[0], "127.0.0.1:9002", nodes[1], "127.0.0.1:9003", nodes[2]).Replace(file)
		b := serveConfig(t, 1, file+"admin: { listen: ADMIN }\n")
		client := newClient(t, false)
		var mu sync.Mutex
		reached := map[string]int{}
		var browser sync.WaitGroup
		for range 6 {
			browser.Go(func() {
				for range 20 {
					req, _ := http.NewRequest(http.MethodGet, b.url("/?user=ann&ms=50"), nil)
					req.Header = http.Header{"X-User": {"ann"}, "X-Org": {"acme"}}
					resp, err := client.Do(req)
					if err != nil {
						t.Error(err)
						return
					}
					resp.Body.Close()
					mu.Lock()
					reached[resp.Header.Get("Node")]++
					mu.Unlock()
				}
			})
		}
		browser.Wait()
		if len(reached) != 1 || reached[""] > 0 {
			t.Errorf("%s: the requests of one key reached the nodes %v, want one node", page, reached)
		}
	}
}
