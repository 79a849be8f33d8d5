package e2e

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
)

// sharedState starts balancers in turn with different files, all with the default state directory.
type sharedState struct {
	*balancer
	dir   files
	state string
}

func (s *sharedState) restartWith(t *testing.T, name string) {
	if s.balancer != nil {
		s.must(t, "stop")
	}
	admin := porttest.Free(t)
	file := s.dir.write(t, name, []byte(`listeners: { web: { address: "127.0.0.1:0" } }
admin: { listen: "`+admin+`" }
pools: { app: { nodes: [ "listed=127.0.0.1:1" ], health: { probe: none } } }
`))
	s.balancer = launchIn(t, 1, s.state, admin, "-c", file, "--drain-delay", "0s")
}

func (s *sharedState) wantNodes(t *testing.T, want ...string) {
	t.Helper()
	out := s.must(t, "nodes")
	for _, name := range []string{"listed", "of-first", "of-second"} {
		if strings.Contains(out, name) != slices.Contains(want, name) {
			t.Fatalf("roost nodes prints:\n%s\nwant exactly %v", out, want)
		}
	}
}

// moveFile returns a balancer whose file has got another name since a node was added by command.
func moveFile(t *testing.T) *sharedState {
	s := &sharedState{dir: files(t.TempDir()), state: shortDir(t)}
	s.restartWith(t, "first.yaml")
	s.must(t, "nodes", "add", "of-first=127.0.0.1:2")
	s.restartWith(t, "moved.yaml")
	if err := os.Remove(filepath.Join(string(s.dir), "first.yaml")); err != nil {
		t.Fatal(err)
	}
	return s
}

func TestChangesByCommandApplyOnlyToTheirOwnFile(t *testing.T) {
	t.Parallel()
	s := &sharedState{dir: files(t.TempDir()), state: shortDir(t)}
	s.restartWith(t, "first.yaml")
	s.must(t, "nodes", "add", "of-first=127.0.0.1:2")
	s.restartWith(t, "second.yaml")
	s.must(t, "reload", "--remap") // the first file still exists, so it has not moved
	s.must(t, "nodes", "add", "of-second=127.0.0.1:3")
	s.wantNodes(t, "listed", "of-second")
	s.restartWith(t, "first.yaml")
	s.wantNodes(t, "listed", "of-first")
	s.restartWith(t, "second.yaml")
	s.wantNodes(t, "listed", "of-second")
}

func TestChangesByCommandFollowAMovedFileOnceConfirmed(t *testing.T) {
	t.Parallel()
	s := moveFile(t)
	s.must(t, "nodes", "add", "of-second=127.0.0.1:3")
	s.must(t, "reload")
	s.wantNodes(t, "listed", "of-second")
	s.must(t, "reload", "--remap")
	s.wantNodes(t, "listed", "of-first", "of-second")
	s.restartWith(t, "moved.yaml")
	s.wantNodes(t, "listed", "of-first", "of-second")
	if out := s.must(t, "status"); strings.Contains(out, "file_moved") {
		t.Errorf("after the confirmation, status prints:\n%s", out)
	}
}

func TestChangesByCommandApplyUnderEveryPathOfTheirFile(t *testing.T) {
	t.Parallel()
	s := &sharedState{dir: files(t.TempDir()), state: shortDir(t)}
	link := func(target string) {
		name := filepath.Join(string(s.dir), "current")
		os.Remove(name)
		if err := errors.Join(os.Mkdir(filepath.Join(string(s.dir), target), 0o700), os.Symlink(target, name)); err != nil {
			t.Fatal(err)
		}
	}
	link("v1")
	s.restartWith(t, "v1/roost.yaml")
	s.must(t, "nodes", "add", "of-first=127.0.0.1:2")
	for _, name := range []string{"current/roost.yaml", "v1/roost.yaml"} {
		s.restartWith(t, name)
		s.wantNodes(t, "listed", "of-first")
	}
	link("v2")
	s.restartWith(t, "current/roost.yaml")
	s.wantNodes(t, "listed", "of-first")
	s.restartWith(t, "other.yaml")
	s.wantNodes(t, "listed")
	s.restartWith(t, "v2/roost.yaml")
	s.wantNodes(t, "listed", "of-first")
}

func TestServeTakesItsSocketFromTheVariable(t *testing.T) {
	t.Parallel()
	first := serve(t, "--nodes", "127.0.0.1:1")
	own := filepath.Join(shortDir(t), "own.sock")
	for variable, takesIt := range map[string]bool{own: true, filepath.Join(first.state, "roost.sock"): false, own + ".d/roost.sock": false} {
		state := shortDir(t)
		cmd := exec.Command("env", "ROOST_SOCKET="+variable, roostBinary(t), "serve", "--listen", "127.0.0.1:0", "--admin", "off", "--nodes", "second=127.0.0.1:1")
		launchCommand(t, cmd, state, "").serving(t, 1)
		want := filepath.Join(state, "roost.sock")
		if takesIt {
			want = variable
		}
		if out, errs, _ := command(t, patience, "", roostBinary(t), "nodes", "--socket", want); !strings.Contains(out, "second") {
			t.Errorf("with ROOST_SOCKET=%s, the socket %s gives:\n%s%s", variable, want, out, errs)
		}
	}
}
