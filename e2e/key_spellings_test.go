package e2e

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
)

// checkOneNodeEach calls visit for 100 names of rooms. All nodes that it returns for one name must be the same, and the names must
// spread over the given number of nodes.
func checkOneNodeEach(t *testing.T, nodes int, visit func(name string) []string) {
	t.Helper()
	forms := []string{"Notes-%d", "Größe-%d", "会议%d", "g.Abc$team%d", "Team Meeting %d", "C++%d", "Q&A=%d", "100%%25-%d", "Совет_%d", "it's(%d)!"}
	used := map[string]bool{}
	split := few{t: t}
	defer split.close()
	for i := range 100 {
		name := fmt.Sprintf(forms[i%len(forms)], i)
		got := visit(name)
		used[got[0]] = true
		if len(slices.Compact(slices.Clone(got))) != 1 {
			split.Errorf("the spellings of %q went to %v, want one node", name, got)
		}
	}
	if len(used) != nodes {
		t.Errorf("100 names are on %d nodes, want %d: %v", len(used), nodes, used)
	}
}

// pathSpellings returns three encodings of each name as a path segment: with few escapes, as encodeURIComponent and its relatives write
// it, and with every byte escaped in lower case.
func pathSpellings(names ...string) (all []string) {
	for _, name := range names {
		var escaped []byte
		for _, c := range []byte(name) {
			escaped = fmt.Appendf(escaped, "%%%02x", c)
		}
		all = append(all, url.PathEscape(name), strings.ReplaceAll(url.QueryEscape(name), "+", "%20"), string(escaped))
	}
	return all
}

// querySpellings returns three encodings of a name as the value of a query parameter.
func querySpellings(name string) []string {
	return append(pathSpellings(name)[1:], url.QueryEscape(name))
}
