package serve

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
)

func rewriteInPlace(t *testing.T, file, text string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func (lb *testBalancer) awaitCutOff(file string) {
	lb.t.Helper()
	lb.await("a file is cut off", func(s core.Status) bool {
		return len(s.WaitingFiles) == 1 && s.WaitingFiles[0].CutOff && s.WaitingFiles[0].File == file
	})
}

func (lb *testBalancer) awaitNodeCount(want int) {
	lb.t.Helper()
	lb.await(fmt.Sprint(want, " nodes"), func(s core.Status) bool { return len(s.Pools[0].Nodes) == want && len(s.WaitingFiles) == 0 })
}

func TestWatcherLeavesAFileThatHasLostItsEnd(t *testing.T) {
	t.Parallel()
	head := fmt.Sprintf("listeners: { web: { address: %q } }\nstate: off\nadmin: off\npools:\n  app:\n    health: { probe: none }\n    nodes:\n", porttest.Free(t))
	file := func(names string) string {
		text := head
		for _, name := range names {
			text += fmt.Sprintf("      - %c=127.0.0.1:%d\n", name, name)
		}
		return text
	}
	lb := start(t, file("a"), testOptions{watches: true})
	lb.write(file("abcde"))
	lb.awaitNodeCount(5)
	rewriteInPlace(t, lb.file, file("abce")) // it keeps its last line
	lb.awaitNodeCount(4)

	rewriteInPlace(t, lb.file, file("a"))
	lb.awaitCutOff(lb.file)
	if err := lb.checkCutFilesAtUpgrade(); err == nil || len(lb.Status().Pools[0].Nodes) != 4 {
		t.Errorf("with half a file, an upgrade has the error %v, and the pool has %d nodes; want an error and 4", err, len(lb.Status().Pools[0].Nodes))
	}
	rewriteInPlace(t, lb.file, file("abce"))
	lb.awaitNodeCount(4)

	rewriteInPlace(t, lb.file, file("abc"))
	lb.awaitCutOff(lb.file)
	lb.mustReload()
	lb.awaitNodeCount(3)

	lb.write(file("a")) // by a rename
	lb.awaitNodeCount(1)
}

func TestOtherChangesApplyWhileAFileOfGroupsIsCutOff(t *testing.T) {
	t.Parallel()
	groups := filepath.Join(t.TempDir(), "groups.csv")
	rewriteInPlace(t, groups, "one,acme\ntwo,acme\nthree,globex\n")
	text := fmt.Sprintf(`listeners: { web: { address: %q } }
routes: [ { key: { from: "header:X-Device", look_up: %q }, pool: app } ]
pools: { app: { keeps: rooms, health: { probe: none }, nodes: [ "127.0.0.1:1" ] } }
`, porttest.Free(t), groups)
	lb := start(t, text, testOptions{watches: true})
	lb.write(strings.Replace(text, `:1" ]`, `:1", "127.0.0.1:2" ]`, 1))
	lb.awaitNodeCount(2)
	rewriteInPlace(t, groups, "one,acme\n")
	lb.awaitCutOff(groups)
	lb.write(text)
	lb.await("the other change", func(s core.Status) bool { return len(s.Pools[0].Nodes) == 1 && len(s.WaitingFiles) == 1 })
	if got := string(lb.config().Texts[groups]); !strings.Contains(got, "three") {
		t.Errorf("the groups in use are %q, want the whole file", got)
	}
}
