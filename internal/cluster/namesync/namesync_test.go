package namesync

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"roost/internal/cluster/peers"
	"roost/internal/cluster/peers/peerstest"
	"roost/internal/core"
	"roost/internal/testkit/budgettest"
	"roost/internal/testkit/waittest"
)

func configWith(show core.ShowKeys) *core.Config {
	cfg := &core.Config{Pools: make([]core.Pool, 1)}
	cfg.Pools[0].Settings.Moves.Rate = 500
	cfg.Admin.ShowKeys = show
	return cfg
}

// open returns the names of a balancer. It does not run them.
func open(t *testing.T, o Options, show core.ShowKeys) *Names {
	if o.Peers == nil {
		o.Peers = peers.New(peers.Options{Config: &core.Config{}})
	}
	if o.Log == nil {
		o.Log = slog.New(slog.NewTextHandler(t.Output(), nil))
	}
	n := New(o)
	n.Configure(configWith(show))
	return n
}

// keys returns the keys in the first range of the pool "fleet", which has all small hashes.
func keys(n *Names) (all []string) {
	n.Refresh()
	for _, name := range n.AppendRange(nil, "fleet", 0) {
		all = append(all, name.Key)
	}
	return all
}

func wantKeys(t *testing.T, when string, n *Names, want ...string) {
	t.Helper()
	if got := keys(n); !slices.Equal(got, want) {
		t.Errorf("%s: keys = %q, want %q", when, got, want)
	}
}

func noteBoth(n *Names) {
	n.Note("fleet", 1, "acme", false)
	n.Note("fleet", 2, "token", true)
}

func saved(t *testing.T, dir string) string {
	t.Helper()
	contents, err := os.ReadFile(filepath.Join(dir, fileName))
	if err != nil {
		t.Fatal(err)
	}
	return string(contents)
}

func TestOnlyShownKeysAreKeptAndSaved(t *testing.T) {
	for show, want := range map[core.ShowKeys][]string{core.ShowKeysAll: {"acme", "token"}, core.ShowKeysAuto: {"acme", ""}, core.ShowKeysNone: {"", ""}} {
		o := Options{State: t.TempDir()}
		n := open(t, o, show)
		noteBoth(n)
		wantKeys(t, fmt.Sprint("with the setting ", show), n, want...)
		n.Save()
		wantKeys(t, fmt.Sprint("saved with the setting ", show), open(t, o, core.ShowKeysAll), want...)
	}
}

func TestStricterSettingHidesKeysAtOnceAndThenErasesThem(t *testing.T) {
	dir := t.TempDir()
	n := open(t, Options{State: dir}, core.ShowKeysAll)
	noteBoth(n)
	n.Save()
	n.Configure(configWith(core.ShowKeysAuto))
	wantKeys(t, "after the reload", n, "acme", "")
	n.applySetting()
	n.Save()
	if contents := saved(t, dir); strings.Contains(contents, "token") || !strings.Contains(contents, "acme") {
		t.Errorf("the file has %q, want acme and no token", contents)
	}
}

func TestLongKeyIsCut(t *testing.T) {
	n := open(t, Options{}, core.ShowKeysAuto)
	n.Note("fleet", 1, strings.Repeat("k", core.MaxKey), false)
	n.Refresh()
	if got := n.AppendRange(nil, "fleet", 0)[0]; !got.Cut || len(got.Key) != core.MaxGroupName {
		t.Errorf("the name is %+v, want a cut key of %d bytes", got, core.MaxGroupName)
	}
}

func TestNoteDoesNotAllocateOrBlockWhenTheQueueIsFull(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	n := open(t, Options{}, core.ShowKeysAuto)
	if allocs := testing.AllocsPerRun(2*queueLen, func() { n.Note("fleet", 1, "acme", false) }); allocs != 0 {
		t.Errorf("Note allocates %v times, want 0", allocs)
	}
}

func TestDamagedFileIsReportedAndKeepsWholePools(t *testing.T) {
	var log strings.Builder
	o := Options{State: t.TempDir(), Log: slog.New(slog.NewTextHandler(&log, nil))}
	contents := fileHeader + "\x00\x00\x00\x05fleet\x00\x00\x00\x0e\x00\x00\x00\x00\x00\x00\x00\x01\x00\x04acme" + "\xff\xff\xff\xff"
	if err := os.WriteFile(filepath.Join(o.State, fileName), []byte(contents), 0o600); err != nil {
		t.Fatal(err)
	}
	wantKeys(t, "after the start", open(t, o, core.ShowKeysAuto), "acme")
	if !strings.Contains(log.String(), "cannot read the saved keys") {
		t.Errorf("the log has %q, want a warning", &log)
	}
}

func TestReplacedProcessLeavesTheFileAlone(t *testing.T) {
	replaced := make(chan struct{})
	dir := t.TempDir()
	n := open(t, Options{State: dir, Replaced: replaced}, core.ShowKeysAuto)
	n.Note("fleet", 1, "acme", false)
	n.Save()
	close(replaced)
	n.Note("fleet", 2, "globex", false)
	n.Save()
	if contents := saved(t, dir); strings.Contains(contents, "globex") {
		t.Errorf("the file has %q, want no later key", contents)
	}
}

func TestNameOfAnExpiredGroupIsDroppedInTheSecondRound(t *testing.T) {
	remembered := func(context.Context, core.PoolID) (func(core.KeyHash) bool, error) {
		return func(k core.KeyHash) bool { return k == 1 }, nil
	}
	n := open(t, Options{Remembered: remembered}, core.ShowKeysAll)
	noteBoth(n)
	n.Note("removed", 3, "initech", false)
	n.Refresh()
	n.prune(t.Context())
	wantKeys(t, "after one round", n, "acme", "token")
	n.prune(t.Context())
	wantKeys(t, "after two rounds", n, "acme")
	if len(n.books) != 1 {
		t.Errorf("%d pools have names, want 1", len(n.books))
	}
}

func TestNoCursorRevealsASecretKey(t *testing.T) {
	n := open(t, Options{}, core.ShowKeysAll)
	n.Note("fleet", 1, "12345678\x00\x05token", true) // looks like a record that is not secret
	n.Refresh()
	for offset := -1; offset < 40; offset++ {
		response, err := n.answer(t.Context(), cursors{"fleet": {n.books["fleet"].generation, offset}})
		var pages []page
		if err != nil || json.Unmarshal(response, &pages) != nil {
			t.Fatalf("answer from offset %d = %s, %v", offset, response, err)
		}
		if len(pages) > 0 && strings.Contains(string(pages[0].Records), "token") {
			t.Errorf("answer from offset %d has the records %q, want no secret key", offset, pages[0].Records)
		}
	}
}

func TestPeerGetsAllNamesExceptSecretKeys(t *testing.T) {
	var a, b *Names
	first := peerstest.Balancer(t, 'a', func(p *peers.Peers) { a = open(t, Options{Peers: p}, core.ShowKeysAll) })
	second := peerstest.Balancer(t, 'b', func(p *peers.Peers) { b = open(t, Options{Peers: p}, core.ShowKeysAll) })
	const many = 3 * maxResponse / core.MaxGroupName // several responses
	for i := range core.KeyHash(many) {
		a.Note("large", i<<44, strings.Repeat("k", core.MaxGroupName), false)
		a.collect()
	}
	noteBoth(a)
	a.collect()
	a.publish(1)
	waittest.For(t, "gossip runs", func() bool { return first.Cluster() != nil })
	peerstest.Join(t, second, first.Cluster())
	waittest.For(t, "the peer has all names", func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		return len(b.books) == 2 && b.books["large"].Len() == many
	})
	wantKeys(t, "on the peer", b, "acme", "")

	a.rewrite("fleet", len(a.books["fleet"].Records()), func(core.KeyHash) bool { return false })
	for i, key := range []string{"globex", "hooli", "initech"} {
		a.Note("fleet", core.KeyHash(3+i), key, false)
	}
	a.collect()
	a.publish(2)
	waittest.For(t, "the peer has the names of the new log", func() bool { return len(keys(b)) == 5 })
}
