package sqlstore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/store"
)

func openLb(t *testing.T, url string) *LbNodes {
	t.Helper()
	l, err := OpenLbNodes(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	l.wait = 50 * time.Millisecond
	return l
}

func wantList(t *testing.T, l *LbNodes, want ...string) {
	t.Helper()
	got, err := l.List(t.Context())
	if err != nil || got == nil || !slices.Equal(got, want) {
		t.Errorf("List = %q, %v; want %q", got, err, want)
	}
}

func TestLbNodesAreAddedOnceAndRemoved(t *testing.T) {
	t.Parallel()
	for _, url := range []string{"sqlite3://:memory:", "sqlite3://" + filepath.Join(t.TempDir(), "data", "lb", "a %41#.db")} {
		l := openLb(t, url)
		wantList(t, l)
		for _, add := range []string{"b:8080", "a:8080", "b:8080", "127.0.0.1:1"} {
			if err := l.Add(t.Context(), add); err != nil {
				t.Fatal(err)
			}
		}
		wantList(t, l, "127.0.0.1:1", "a:8080", "b:8080")
		for _, remove := range []string{"a:8080", "never:1", "a:8080"} {
			if err := l.Remove(t.Context(), remove); err != nil {
				t.Fatal(err)
			}
		}
		wantList(t, l, "127.0.0.1:1", "b:8080")
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := l.List(t.Context()); err == nil || !strings.Contains(err.Error(), "closed") {
			t.Errorf("List after Close = %v, want an error that it is closed", err)
		}
		if l.path == "" {
			continue
		}
		wantList(t, openLb(t, url+"?_busy_timeout=1"), "127.0.0.1:1", "b:8080")
		info, err := os.Stat(filepath.Dir(l.path))
		if err != nil || info.Mode().Perm()|fs.FileMode(0o022) != 0o777 { // 0755, subject to the umask
			t.Errorf("the directory has mode %v, error %v; want 0755", info.Mode(), err)
		}
	}
}

func TestLbNodesInMemoryAreSeparateAndSurviveCanceledCalls(t *testing.T) {
	t.Parallel()
	a := openLb(t, "sqlite3://:memory:")
	b := openLb(t, "sqlite3://:memory:")
	if err := a.Add(t.Context(), "a:1"); err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	for i := range 40 {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i)*20*time.Microsecond)
			defer cancel()
			if err := a.Remove(ctx, "other:1"); err != nil && !errors.Is(err, context.DeadlineExceeded) {
				t.Error(err)
			}
			if _, err := a.List(ctx); err != nil && !errors.Is(err, context.DeadlineExceeded) {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	wantList(t, a, "a:1")
	wantList(t, b)
}

// fn's server keeps its own tables in the same file, and writes while balancers do.
func TestLbNodesShareTheFileWithFnsServer(t *testing.T) {
	t.Parallel()
	for _, journal := range []string{"DELETE", "WAL"} {
		path := filepath.Join(t.TempDir(), "fn.db")
		fn := raw(t, path)
		for _, s := range []string{
			"PRAGMA journal_mode = " + journal,
			"PRAGMA busy_timeout = 60000",
			"CREATE TABLE apps (id varchar(256) NOT NULL PRIMARY KEY, name varchar(256) NOT NULL UNIQUE)",
			"CREATE TABLE lb_nodes (address text NOT NULL PRIMARY KEY)", // as fnlb made it
			"INSERT INTO lb_nodes VALUES ('old:8080')",
		} {
			if _, err := fn.Exec(s); err != nil {
				t.Fatal(err)
			}
		}
		a, b := openLb(t, "sqlite3://"+path), openLb(t, "sqlite3://"+path)
		a.wait = time.Minute
		b.wait = time.Minute
		wantList(t, a, "old:8080")
		const each = 20
		var wg sync.WaitGroup
		for i, l := range []*LbNodes{a, b} {
			wg.Go(func() {
				for j := range each {
					for _, address := range []string{fmt.Sprint("own-", i, "-", j, ":1"), fmt.Sprint("both-", j, ":1")} {
						if err := l.Add(t.Context(), address); err != nil {
							t.Error(err)
						}
					}
				}
			})
		}
		for i := range each {
			if _, err := fn.Exec("INSERT INTO apps VALUES (?, ?)", i, i); err != nil {
				t.Error(err)
			}
		}
		wg.Wait()
		if got, err := a.List(t.Context()); err != nil || len(got) != 1+3*each {
			t.Errorf("journal mode %s: List = %d nodes, %v; want %d", journal, len(got), err, 1+3*each)
		}
		var apps int
		var mode string
		if err := errors.Join(fn.QueryRow("SELECT count(*) FROM apps").Scan(&apps), fn.QueryRow("PRAGMA journal_mode").Scan(&mode)); err != nil {
			t.Fatal(err)
		}
		if apps != each || !strings.EqualFold(mode, journal) {
			t.Errorf("fn's database has %d apps and journal mode %s, want %d and %s", apps, mode, each, journal)
		}
	}
}

func TestLbNodesListEachAddressOnce(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "lb.db")
	other := raw(t, path)
	if _, err := other.Exec("CREATE TABLE lb_nodes (address text); INSERT INTO lb_nodes VALUES ('a:1'), ('a:1')"); err != nil {
		t.Fatal(err)
	}
	wantList(t, openLb(t, "sqlite3://"+path), "a:1")
}

func TestLbNodesListIsBounded(t *testing.T) {
	t.Parallel()
	l := openLb(t, "sqlite3://:memory:")
	const count = "WITH RECURSIVE c (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < ?) INSERT INTO lb_nodes SELECT 'n:' || i FROM c"
	if err := l.change(t.Context(), "fill", count, core.MaxNodes); err != nil {
		t.Fatal(err)
	}
	if got, err := l.List(t.Context()); err != nil || len(got) != core.MaxNodes {
		t.Errorf("List = %d nodes, %v; want %d", len(got), err, core.MaxNodes)
	}
	if err := l.Add(t.Context(), "one:more"); err != nil {
		t.Fatal(err)
	}
	if _, err := l.List(t.Context()); err == nil || !strings.Contains(err.Error(), "more than 65535 nodes") {
		t.Errorf("List beyond the limit = %v, want an error about more than 65535 nodes", err)
	}
}

func TestLbNodesReturnStoreErrors(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "lb.db")
	l := openLb(t, "sqlite3://"+path)
	other := raw(t, path)
	if _, err := other.Exec("BEGIN EXCLUSIVE"); err != nil {
		t.Fatal(err)
	}
	if err := l.Add(t.Context(), "a:1"); !errors.Is(err, store.Locked) || !strings.Contains(err.Error(), path) {
		t.Errorf("Add on a locked file = %v, want Locked with the file's path", err)
	}
	if _, err := other.Exec("ROLLBACK"); err != nil {
		t.Fatal(err)
	}
	if err := l.Add(t.Context(), "a:1"); err != nil {
		t.Errorf("Add after the lock was released = %v, want nil", err)
	}
	if err := os.WriteFile(path, []byte("no database, but a text of some length"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := l.List(t.Context()); !errors.Is(err, store.Corrupt) {
		t.Errorf("List of a damaged file = %v, want Corrupt", err)
	}
	if _, err := OpenLbNodes(t.Context(), "sqlite3://"+path); !errors.Is(err, store.Corrupt) {
		t.Errorf("OpenLbNodes of a damaged file = %v, want Corrupt", err)
	}
}

func TestLbNodesWithOtherDrivers(t *testing.T) {
	t.Parallel()
	for url, want := range map[string]string{
		"postgres://fn:secret@db:x/fn":                  "write postgres://",
		"postgres://fn:secret@db/fn?sslmode=maybe":      "write postgres://",
		"mysql://fn:secret@db:3306":                     "missing database name",
		"mysql://fn:secret@db:3306/fn?timeout=never":    "write mysql://",
		"mysql://fn:secret@tcp(db:3306)/fn?tls=unheard": "unheard",
		"oci8://fn:secret@db/fn":                        "oci8 is not in this build",
		"ora://fn:secret@db/fn":                         "ora is not in this build",
		"goracle://fn:secret@db/fn":                     "goracle is not in this build",
		"mongodb://fn:secret@db/fn":                     "invalid db driver, refer to the code",
		"k8s":                                           "invalid db driver, refer to the code",
		"":                                              "invalid db driver, refer to the code",
		"sqlite3://rel/x.db":                            "not an absolute path",
		"sqlite3://":                                    "not an absolute path",
		"sqlite3":                                       "not an absolute path",
	} {
		l, err := OpenLbNodes(t.Context(), url)
		if err == nil {
			l.Close()
		}
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("OpenLbNodes(%q) = %v, want an error containing %q but no password", url, err, want)
		}
	}
}
