package cli

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/store/stores"
)

// One of two balancers has a node that was added while its clock was an hour ahead.
func TestMendPropagatesChangesRejectedForClockSkew(t *testing.T) {
	t.Parallel()
	dir, err := os.MkdirTemp("", "r") // t.TempDir is too long for a socket's path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	key := filepath.Join(dir, "key")
	one := filepath.Join(dir, "1")
	two := filepath.Join(dir, "2")
	if err := os.WriteFile(key, []byte(call(t.Context(), "keygen").out), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(one, 0o700); err != nil {
		t.Fatal(err)
	}
	s, err := stores.Open(t.Context(), filepath.Join(one, "roost.db"))
	if err != nil {
		t.Fatal(err)
	}
	ahead := core.Stamp{Wall: uint64(time.Now().Add(time.Hour).UnixNano()), By: "lb1"}
	err = s.Save(t.Context(), nil, &core.Edits{Rev: 1, Stamps: map[core.EditKey]core.Stamp{{Kind: "node", Pool: "default", Name: "late"}: ahead},
		Pools: map[core.PoolID]core.PoolEdits{"default": {Nodes: []core.Node{{ID: "late", Addr: "127.0.0.1:2", Weight: core.WeightOne}}}}})
	if err != nil {
		t.Fatal(err)
	}
	s.Close()

	serve := func(name, state string, more ...string) *lines {
		log := &lines{t: t, fresh: make(chan struct{})}
		ended := make(chan int, 1)
		args := append([]string{"serve", "--listen", "127.0.0.1:0", "--nodes", "127.0.0.1:1", "--health", "none", "--admin", "off", "--state", state, "--member", name,
			"--gossip", "127.0.0.1:0", "--gossip-key", key}, more...)
		go func() { ended <- run(t.Context(), args, io.Discard, log) }()
		t.Cleanup(func() { <-ended })
		log.await("msg=listening")
		return log
	}
	mend := func(want string) {
		t.Helper()
		if got := call(t.Context(), "store", "mend", "--socket", filepath.Join(one, "roost.sock")); got.code != exitOK || !strings.Contains(got.out, want) {
			t.Errorf("roost store mend: want exit 0 and %q, got %s", want, got)
		}
	}
	serve("lb1", one)
	members := call(t.Context(), "members", "--socket", filepath.Join(one, "roost.sock")).out
	at := strings.Fields(members[strings.Index(members, "\nlb1 "):])[1]
	other := serve("lb2", two, "--join", at)
	other.await("member=lb1 error=.*run 'roost store mend' there")
	mend("\n  pool default: node late\n")
	other.await("merged edits from other balancers")
	if got := call(t.Context(), "nodes", "--socket", filepath.Join(two, "roost.sock")); !strings.Contains(got.out, "\nlate ") {
		t.Errorf("roost nodes on lb2 after the mend: want the node late, got %s", got)
	}
	mend("nothing to mend: no change is far ahead")
}
