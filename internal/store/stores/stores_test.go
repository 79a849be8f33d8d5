package stores

import (
	"context"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/store"
)

func TestCopyIsCompleteAndNeverOverwrites(t *testing.T) {
	open := func(name string) store.Store {
		s, err := Open(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { s.Close() })
		return s
	}
	from, to := open(filepath.Join(t.TempDir(), "a.db")), open("memory")
	edits := &core.Edits{Rev: 7, Pools: map[core.PoolID]core.PoolEdits{"fn": {Homes: 2}}}
	m := &core.Manifest{Epoch: core.Epoch{Era: 1, Term: 2, Seq: 3}, Tables: map[core.PoolID]core.Digest{"fn": {1}}}
	if err := from.Save(t.Context(), nil, edits); err != nil {
		t.Fatal(err)
	}
	if err := from.Publish(t.Context(), store.Lease{}, m, map[core.Digest][]byte{{1}: []byte("table")}); err != nil {
		t.Fatal(err)
	}
	if rev, tables, err := Copy(t.Context(), from, to); err != nil || rev != 7 || tables != 1 {
		t.Fatalf("revision %d, %d tables, %v", rev, tables, err)
	}
	if e, err := to.Load(t.Context()); err != nil || !reflect.DeepEqual(e, edits) {
		t.Errorf("edits %+v, %v", e, err)
	}
	got, tables, err := to.Published(t.Context(), func(core.Digest) bool { return false })
	if err != nil || !reflect.DeepEqual(got, m) || string(tables[core.Digest{1}]) != "table" {
		t.Errorf("published %+v, %q, %v", got, tables, err)
	}
	if _, _, err := Copy(t.Context(), from, to); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("once more: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, _, err := Copy(ctx, from, open("memory")); err == nil {
		t.Error("a copy after its end")
	}
}
