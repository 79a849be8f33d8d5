package keysync

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/cluster/peers"
	"roost/internal/cluster/peers/peerstest"
	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/machine/upgrade"
	"roost/internal/testkit/waittest"
)

const (
	firstKey  core.KeyHash = 0x1111_1111_1111_1111
	secondKey core.KeyHash = 0x2222_2222_2222_2222
)

// newOptions returns the options of a balancer without gossip, and the memory of its only pool.
func newOptions(t *testing.T, state string) (Options, keymemory.Memory) {
	s := &core.Snapshot{Pools: []core.PoolView{{ID: "chat", Settings: core.PoolSettings{Remember: time.Hour}, Live: new(core.PoolLive),
		Table: &core.Table{Roster: []core.RosterNode{{ID: "a"}, {ID: "b"}}}}}}
	s.Pools[0].Seal()
	keymemory.Configure(s.Pools[0].Live, time.Hour, true, 0)
	o := Options{Snapshot: new(atomic.Pointer[core.Snapshot]), Peers: peers.New(peers.Options{Config: &core.Config{}}),
		Older: new(upgrade.OlderProcesses), ReachesAll: func() bool { return true }, State: state, Log: slog.New(slog.NewTextHandler(t.Output(), nil))}
	o.Snapshot.Store(s)
	m, _ := keymemory.Of(&s.Pools[0])
	return o, m
}

func nodeOf(m keymemory.Memory, k core.KeyHash) core.NodeRef {
	return m.Get(k, mono.Now()).Node
}

func TestBalancersFetchOldKeysAndReceiveNewOnes(t *testing.T) {
	start := func(id byte) (*peers.Peers, keymemory.Memory) {
		o, m := newOptions(t, "")
		return peerstest.Balancer(t, id, func(p *peers.Peers) {
			o.Peers = p
			New(o)
		}), m
	}
	a, onA := start('a')
	onA.Put(firstKey, 1, 0, mono.Now())
	b, onB := start('b')
	peerstest.Join(t, a, b.Cluster())
	waittest.For(t, "b has the key from before it joined", func() bool { return nodeOf(onB, firstKey) == 1 })
	onB.Put(secondKey, 0, 0, mono.Now())
	waittest.For(t, "a has the new key", func() bool { return nodeOf(onA, secondKey) == 0 })
	waittest.For(t, "both place new keys by load", func() bool { return !onA.ByTable() && !onB.ByTable() })
}

func TestKeysSurviveARestart(t *testing.T) {
	state := t.TempDir()
	o, before := newOptions(t, state)
	before.Put(firstKey, 1, 0, mono.Now())
	New(o).Save(t.Context())

	o, after := newOptions(t, state)
	New(o).Start(t.Context())
	if got := nodeOf(after, firstKey); got != 1 {
		t.Errorf("node after the restart = %d, want 1", got)
	}
}

func TestDamagedFileIsLogged(t *testing.T) {
	for _, text := range []string{"{", `{"pools":["AA=="]}`} {
		var log bytes.Buffer
		o, _ := newOptions(t, t.TempDir())
		o.Log = slog.New(slog.NewTextHandler(&log, nil))
		if err := os.WriteFile(filepath.Join(o.State, "choices"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		New(o).Start(t.Context())
		if !strings.Contains(log.String(), "cannot read the remembered keys") {
			t.Errorf("log after loading %q = %q, want a warning that the keys cannot be read", text, &log)
		}
	}
}
