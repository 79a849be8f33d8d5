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

func (lb *testBalancer) awaitLift(want string) {
	lb.t.Helper()
	lb.await("the file waits for "+want, func(s core.Status) bool {
		return len(s.WaitingFiles) == 1 && s.WaitingFiles[0].Lifts == want && s.WaitingFiles[0].File == lb.file
	})
}

func restrictedFile(allow string) string {
	return "state: off\nadmin: off\nlisteners: { web: { address: '127.0.0.1:0' } }\nroutes: [ { pool: app" + allow + " } ]\npools: { app: { nodes: [] } }\n"
}

func TestRewrittenFileLiftsARestrictionOnlyInAReload(t *testing.T) {
	t.Parallel()
	lb := start(t, restrictedFile(", allow: 10.0.0.0/8"), testOptions{watches: true})
	allowed := func() string { return fmt.Sprint(lb.config().Routes[0].Allow) }
	rewriteInPlace(t, lb.file, restrictedFile(", allow: 10.1.0.0/16"))
	lb.await("the narrower list applies", func(core.Status) bool { return allowed() == "[10.1.0.0/16]" })

	os.Remove(lb.file)
	rewriteInPlace(t, lb.file, restrictedFile(""))
	lb.awaitLift("the allow list of route app")
	lb.log.await(0, "might lift the allow list of route app")
	lb.Reload(t.Context(), byAPI, true)
	lb.Reload(t.Context(), ByFile, false)
	if got := allowed(); got != "[10.1.0.0/16]" {
		t.Errorf("after a dry run and another trigger, allow = %s, want [10.1.0.0/16]", got)
	}
	lb.mustReload()
	if got, waiting := allowed(), lb.Status().WaitingFiles; got != "[]" || len(waiting) != 0 {
		t.Errorf("after a reload, allow = %s, and %v wait; want neither", got, waiting)
	}

	lb.write(restrictedFile(", allow: 10.0.0.0/8"))
	lb.await("the list applies", func(core.Status) bool { return allowed() == "[10.0.0.0/8]" })
	lb.write(restrictedFile(""))
	lb.await("a renamed file lifts it", func(core.Status) bool { return allowed() == "[]" })
}

func TestUpgradeIsRefusedForARewriteThatNoReloadHasSeen(t *testing.T) {
	t.Parallel()
	lb := start(t, "watch: false\n"+restrictedFile(", allow: 10.0.0.0/8"), testOptions{watches: true})
	if err := lb.checkCutFilesAtUpgrade(); err != nil {
		t.Errorf("with the file in use, an upgrade has the error %v, want none", err)
	}
	keepOpen(t, lb.file, os.O_TRUNC, "watch: false\n"+restrictedFile(""))
	if err := lb.checkCutFilesAtUpgrade(); err == nil || !strings.Contains(err.Error(), "the allow list of route app") {
		t.Errorf("without the allow list, an upgrade has the error %v, want one that names the list", err)
	}
}

func TestOtherFilesApplyWhileTheConfigurationWaits(t *testing.T) {
	t.Parallel()
	lb := startWithFiles(t)
	rewriteInPlace(t, lb.file, strings.Replace(lb.text, ", auth: { users: "+lb.users+" }", "", 1)+"state: off\nadmin: off\n")
	lb.awaitLift("the auth of route fn")
	rewriteInPlace(t, lb.devices, "d1,g\nd2,g\n")
	rewriteInPlace(t, lb.users, "")
	rewriteInPlace(t, lb.cert, string(lb.issue(t, "new.test")))
	lb.await("groups, users and the certificate change", func(s core.Status) bool {
		return lb.groups()["d2"] == "g" && len(s.UsersProblems) == 0 && certName(s) == "new.test"
	})
	lb.awaitLift("the auth of route fn")
	if lb.config().Routes[0].Auth == nil {
		t.Error("the route has lost its auth, want it kept")
	}
}
