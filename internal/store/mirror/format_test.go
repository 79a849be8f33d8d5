package mirror

import (
	"bytes"
	"flag"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/store"
)

var update = flag.Bool("update", false, "rewrite the copy in testdata; files from released versions must stay readable")

// The file in testdata has the format of the released version.
func TestCopyFormatMatchesReleasedVersion(t *testing.T) {
	edits, err := store.Encode(&core.Edits{Rev: 3, Pools: map[core.PoolID]core.PoolEdits{"fn": {Homes: 2}}})
	if err != nil {
		t.Fatal(err)
	}
	c := &storeCopy{Version: version, At: time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC), ID: core.StoreID{1}, Secret: [32]byte{2}, Kind: "postgres", Rev: 3, Edits: edits,
		Manifest: &core.Manifest{Epoch: core.Epoch{Era: 1, Term: 2, Seq: 3, Leader: core.Incarnation{4}}, Voters: []core.MemberID{"lb1"}, Tables: map[core.PoolID]core.Digest{"fn": {5}}},
		Tables:   map[core.Digest][]byte{{5}: []byte("a table")}}
	file := filepath.Join("testdata", "store.copy")
	written := filepath.Join(t.TempDir(), "store.copy")
	if *update {
		written = file
	}
	if err := c.write(stateFile(written)); err != nil {
		t.Fatal(err)
	}
	if back := readCopy(stateFile(file)); !reflect.DeepEqual(back, c) {
		t.Errorf("readCopy = %+v, want %+v", back, c)
	}
	got, err1 := os.ReadFile(written)
	want, err2 := os.ReadFile(file)
	if err1 != nil || err2 != nil || !bytes.Equal(got, want) {
		t.Errorf("written copy:\n%s\nwant the released format:\n%s\nread errors: %v, %v", got, want, err1, err2)
	}
}
