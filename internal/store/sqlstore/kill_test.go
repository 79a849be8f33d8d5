package sqlstore

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"roost/internal/testkit/seedtest"
)

const (
	childPath  = "SQLSTORE_TEST_CHILD" // environment variable with the path that a child saves to until it is killed
	childNodes = 300
)

// tableOf returns a table larger than SQLite's cache, so that a save spends much of its time writing.
func tableOf(rev uint64) []byte { return bytes.Repeat(fmt.Appendf(nil, "%08d", rev), 500_000) }

// saveForever is the child's main function. It prints each revision that it has saved.
func saveForever(path string) {
	claim := &Claim{path: path, owner: "a child"}
	err := claim.Take() // must succeed at once, since a killed process leaves no claim
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	s, err := Open(context.Background(), path)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	now, err := s.Load(context.Background())
	for err == nil {
		next := edits(now.Rev+1, childNodes)
		if err = s.Save(context.Background(), now, next); err == nil {
			fmt.Println(next.Rev)
			err = publish(context.Background(), s, tableOf(next.Rev))
			now = next
		}
	}
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

// After a kill, all acknowledged saves remain, and an unacknowledged save is either complete or absent.
func TestKillInTheMiddleOfSavesLosesNothing(t *testing.T) {
	t.Parallel()
	rounds := 30
	if testing.Short() {
		rounds = 8
	}
	path := filepath.Join(t.TempDir(), "roost.db")
	rnd := seedtest.Rand(t)
	interrupted := 0
	for range rounds {
		child := exec.Command(os.Args[0])
		child.Env = append(os.Environ(), childPath+"="+path)
		child.Stderr = os.Stderr
		out, err := child.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := child.Start(); err != nil {
			t.Fatal(err)
		}
		acked := uint64(0)
		lines := bufio.NewScanner(out)
		for i := 0; lines.Scan(); i++ {
			if acked, err = strconv.ParseUint(lines.Text(), 10, 64); err != nil {
				t.Fatal(err)
			}
			if i == 1 {
				time.AfterFunc(time.Duration(rnd.IntN(80_000))*time.Microsecond, func() { child.Process.Kill() })
			}
		}
		if err := child.Wait(); err == nil || child.ProcessState.Exited() {
			t.Fatalf("the child exited with %v, want it killed", err)
		}
		if _, err := os.Stat(path + "-journal"); err == nil {
			interrupted++
		}
		check(t, path, acked)
	}
	t.Logf("%d of %d kills fell into a transaction", interrupted, rounds)
}

func check(t *testing.T, path string, acked uint64) {
	t.Helper()
	s := open(t, path)
	defer s.Close()
	e, err := s.Load(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	rev, err := revOf(e, childNodes)
	if err != nil || (rev != acked && rev != acked+1) {
		t.Fatalf("revision after the kill = %d, %v; want the acknowledged %d or the next", rev, err, acked)
	}
	table, err := published(t.Context(), s)
	if err != nil {
		t.Fatal(err)
	}
	if acked > 0 && !bytes.Equal(table, tableOf(rev)) && !bytes.Equal(table, tableOf(rev-1)) {
		t.Fatalf("the published table (%d bytes) is not that of revision %d or the previous one", len(table), rev)
	}
}
