package sqlstore

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/store"
	"roost/internal/store/dbtest"
	"roost/internal/store/storetest"
)

// either is the URL of a database that two servers have.
func either(a, b *dbtest.Server, url string) string {
	return strings.Replace(url, fmt.Sprint(":", a.Port, "/"), fmt.Sprintf(":%d,127.0.0.1:%d/", a.Port, b.Port), 1)
}

// inTime repeats a call as a balancer does, at most for some seconds.
func inTime(t *testing.T, call func(context.Context) error) error {
	t.Helper()
	for end := time.Now().Add(20 * time.Second); ; {
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
		err := call(ctx)
		cancel()
		if err == nil || time.Now().After(end) {
			return err
		}
	}
}

func TestThePrimaryIsFollowedAfterAFailOver(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	first := dbtest.Start(t, dbtest.PostgreSQL)
	url := first.Database()
	second := first.Standby()
	first.Exec("", "ALTER SYSTEM SET synchronous_standby_names = '*'", "ALTER SYSTEM SET synchronous_commit = 'remote_apply'", "SELECT pg_reload_conf()")
	for _, options := range []string{"", "?target_session_attrs=read-write"} {
		s := openAt(t, either(second, first, strings.Replace(url, fmt.Sprint(":", first.Port), fmt.Sprint(":", second.Port), 1))+options) // the standby comes first
		if !strings.Contains(s.name, fmt.Sprintf("127.0.0.1:%d,127.0.0.1:%d/", second.Port, first.Port)) {
			t.Errorf("it is called %s", s.name)
		}
		e, err := s.Load(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Save(t.Context(), e, edits(e.Rev+1, 3)); err != nil {
			t.Errorf("%q: the primary is not found: %v", options, err)
		}
	}
	s := openAt(t, either(first, second, url))

	// While nobody takes writes, the standby can be read.
	first.Pause()
	if err := inTime(t, func(ctx context.Context) error { _, err := s.Load(ctx); return err }); err != nil {
		t.Errorf("while the primary is silent: %v", err)
	}
	says(t, s.Save(t.Context(), edits(2, 3), edits(3, 3)), store.ReadOnly)
	second.Promote()
	if err := inTime(t, func(ctx context.Context) error { return s.Save(ctx, edits(2, 3), edits(3, 3)) }); err != nil {
		t.Errorf("after the fail-over: %v", err)
	}
	stands(t, s, 3)
	first.Resume()
}

func TestAClusterOfGaleraKeepsTheContract(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	both := dbtest.Galera(t)
	database := func() string {
		url := both[0].Database()
		both[1].CatchUp()
		return url
	}
	storetest.Run(t, func(t *testing.T) store.Store { return openAt(t, either(both[0], both[1], database())) })

	t.Run("all that open a new store find one", func(t *testing.T) {
		url := database()
		beside := strings.Replace(url, fmt.Sprint(":", both[0].Port), fmt.Sprint(":", both[1].Port), 1)
		ids := make(chan core.StoreID, 2)
		for _, url := range []string{url, beside} {
			go func() { ids <- findOne(t, url) }()
		}
		if a, b := <-ids, <-ids; a != b {
			t.Errorf("there are two: %x and %x", a, b)
		}
	})
	t.Run("a server that takes no writes any more is left", func(t *testing.T) {
		url := database()
		both[0].Exec("", "CREATE USER plain IDENTIFIED BY 'p@ss'", "GRANT ALL ON "+dbtest.Name(url)+".* TO plain") // others may write to it all the same
		both[1].CatchUp()
		_, at, _ := strings.Cut(either(both[0], both[1], url), "@127")
		s := openAt(t, "mysql://plain:p@ss@127"+at)
		save(t, s, 1)
		both[0].Exec("", "SET GLOBAL read_only = 1")
		defer both[0].Exec("", "SET GLOBAL read_only = 0")
		save(t, s, 2)
		stands(t, s, 2)
	})
}
