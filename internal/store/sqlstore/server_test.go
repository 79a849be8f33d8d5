package sqlstore

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/store"
	"roost/internal/store/dbtest"
	"roost/internal/store/storetest"
)

// openAt opens a store on a database server, and closes it when the test ends.
func openAt(t testing.TB, url string) *database {
	t.Helper()
	s, err := Open(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s.(*database)
}

// wantServerError checks an error's kind and text. The text must name the host, fit on one line and omit the password.
func wantServerError(t testing.TB, err error, kind store.Kind, words ...string) {
	t.Helper()
	if err == nil || store.KindOf(err) != kind || !errors.Is(err, kind) {
		t.Errorf("error = %v, want kind %s", err, string(kind))
		return
	}
	for _, w := range append(words, "127.0.0.1") {
		if !strings.Contains(err.Error(), w) {
			t.Errorf("error = %q, want it to contain %q", err, w)
		}
	}
	if strings.Contains(err.Error(), "s3cret") || strings.Contains(err.Error(), "\n") {
		t.Errorf("error = %q, want a single line without the password", err)
	}
}

// The subtests share one server of each kind, and some of them restart it.
func TestServers(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	for _, kind := range dbtest.Kinds() {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			server := dbtest.Start(t, kind)
			for _, c := range []struct {
				name string
				test func(*testing.T, *dbtest.Server)
			}{
				{"conformance", func(t *testing.T, server *dbtest.Server) {
					storetest.Run(t, func(t *testing.T) store.Store { return openAt(t, server.Database()) })
				}},
				{"concurrent opens and all URL forms reach one store", testURLForms},
				{"saved data survives a server restart", testServerRestart},
				{"missing or foreign tables are reported", testDamagedTables},
				{"an emptied database gets its identity back", testEmptiedDatabase},
				{"a newer version's store is refused", testNewerSchema},
				{"a store without write permission is read-only", testReadOnly},
				{"open errors name their cause", testOpenErrors},
				{"a change whose response was lost is made once", testLostResponses},
				{"a stalled transaction is aborted", testStalledTransaction},
				{"members expire", testMemberExpiry},
				{"fnlb's table coexists with fn's", testLbNodes},
				{"calls end while the server hangs", testHungServer},
			} {
				t.Run(c.name, func(t *testing.T) { c.test(t, server) })
			}
		})
	}
}

func testURLForms(t *testing.T, server *dbtest.Server) {
	url := server.Database()
	id := openConcurrently(t, url)
	_, rest, _ := strings.Cut(url, "://")
	typed := fmt.Sprintf("%s:%s@127.0.0.1:%d/%s", dbtest.User, dbtest.Password, server.Port, dbtest.Name(url)) // with the password unescaped
	forms := []string{"pgx://" + rest, "postgresql://" + rest + "?sslmode=disable", "postgres://" + typed}
	if server.Kind == dbtest.MariaDB {
		forms = []string{"mysql://" + typed, strings.Replace("mysql://"+typed, "@127.0.0.1:"+strconv.Itoa(server.Port), fmt.Sprintf("@tcp(127.0.0.1:%d)", server.Port), 1) + "?charset=utf8mb4"} // the latter is fnlb's
	}
	for _, form := range forms {
		if s := openAt(t, form); s.ID() != id {
			t.Errorf("%s opened the store %x, want %x", form, s.ID(), id)
		}
	}
	s := openAt(t, url)
	if !s.Shared() || s.Path() != "" || strings.Contains(s.name, "s3cret") {
		t.Errorf("Shared() = %v, Path() = %q, name = %q; want true, no path and no password", s.Shared(), s.Path(), s.name)
	}
}

func testServerRestart(t *testing.T, server *dbtest.Server) {
	s := openAt(t, server.Database())
	save(t, s, 1)
	if err := publish(t.Context(), s, []byte("table")); err != nil {
		t.Fatal(err)
	}
	for name, end := range map[string]func(){"stopped": server.Stop, "killed": server.Kill} {
		end()
		_, err := s.Load(t.Context())
		wantServerError(t, err, store.Unavailable, "cannot be reached")
		wantServerError(t, s.Save(t.Context(), edits(1, 3), edits(2, 3)), store.Unavailable)
		server.Restart()
		wantRevision(t, s, 1)
		if table, err := published(t.Context(), s); err != nil || string(table) != "table" {
			t.Errorf("published table after the server was %s = %q, %v; want %q", name, table, err, "table")
		}
	}
	server.Stop() // while the connections are idle, so no call notices
	server.Restart()
	save(t, s, 2)
	wantRevision(t, s, 2)
}

func testDamagedTables(t *testing.T, server *dbtest.Server) {
	url := server.Database()
	s := openAt(t, url)
	save(t, s, 1)
	db := dbtest.Name(url)
	for _, table := range []string{"roost_edits", "roost_store"} {
		server.Exec(db, fmt.Sprintf("ALTER TABLE %s RENAME TO aside", table))
		_, err := s.Load(t.Context())
		wantServerError(t, err, store.Corrupt, table, "restore a backup")
		wantServerError(t, s.Save(t.Context(), edits(1, 3), edits(2, 3)), store.Corrupt)
		_, err = Open(t.Context(), url)
		wantServerError(t, err, store.Corrupt)
		server.Exec(db, "DROP TABLE IF EXISTS "+table, "ALTER TABLE aside RENAME TO "+table) // drops the empty table that Open created
		wantRevision(t, s, 1)
	}
	stranger := openAt(t, server.Database())
	server.Exec(db, fmt.Sprintf("UPDATE roost_store SET id = '%x'", stranger.id))
	_, err := s.Load(t.Context())
	wantServerError(t, err, store.Unavailable, "a different store", "restart")

	url = server.Database()
	server.Exec(dbtest.Name(url), "CREATE TABLE roost_store (hens INT)")
	_, err = Open(t.Context(), url)
	wantServerError(t, err, store.Corrupt, "not created by roost")
}

func testEmptiedDatabase(t *testing.T, server *dbtest.Server) {
	url := server.Database()
	running := openAt(t, url)
	save(t, running, 1)
	server.Exec(dbtest.Name(url), "DROP TABLE roost_store, roost_edits, roost_tables, roost_members")
	_, err := running.Peek(t.Context())
	wantServerError(t, err, store.Corrupt, "roost upgrade")
	if strings.Contains(err.Error(), "new store") {
		t.Errorf("Peek = %v, want no advice to start a new store", err)
	}
	restarted, err := OpenAs(t.Context(), url, store.Identity{ID: running.ID(), Secret: running.Secret()})
	if err != nil {
		t.Fatal(err)
	}
	defer restarted.Close()
	save(t, running, 1)
	wantRevision(t, running, 1)
}

func testNewerSchema(t *testing.T, server *dbtest.Server) {
	url := server.Database()
	s := openAt(t, url)
	save(t, s, 1)
	server.Exec(dbtest.Name(url), fmt.Sprintf("UPDATE roost_store SET version = %d", len(schema())+1))
	_, err := Open(t.Context(), url)
	wantServerError(t, err, store.Newer, "run that version")
	_, err = s.Peek(t.Context())
	wantServerError(t, err, store.Newer)
	wantServerError(t, s.Save(t.Context(), edits(1, 3), edits(2, 3)), store.Newer)
	server.Exec(dbtest.Name(url), fmt.Sprintf("UPDATE roost_store SET version = %d", len(schema())))
	save(t, s, 2)
}

func testReadOnly(t *testing.T, server *dbtest.Server) {
	url := server.Database()
	s := openAt(t, url)
	save(t, s, 1)
	db := dbtest.Name(url)
	on := "ALTER DATABASE " + db + " SET default_transaction_read_only = on"
	off := "ALTER DATABASE " + db + " RESET default_transaction_read_only"
	if server.Kind == dbtest.MariaDB {
		server.Exec(db, "CREATE USER reader@'%' IDENTIFIED BY 's3cret'", "GRANT SELECT, LOCK TABLES ON "+db+".* TO reader@'%'")
	} else {
		server.Exec(db, "CREATE USER reader PASSWORD 's3cret'", "GRANT SELECT ON ALL TABLES IN SCHEMA public TO reader")
		server.Exec("", on)
		r := openAt(t, url) // s keeps its connections with the old settings
		wantRevision(t, r, 1)
		wantServerError(t, r.Save(t.Context(), edits(1, 3), edits(2, 3)), store.ReadOnly, "accepts writes")
		server.Exec("", off)
	}
	r := openAt(t, strings.Replace(url, url[strings.Index(url, "//"):strings.LastIndex(url, "@")], "//reader:s3cret", 1))
	if e, err := r.Load(t.Context()); err != nil || e.Rev != 1 {
		t.Errorf("Load by a read-only user = %+v, %v; want revision 1", e, err)
	}
	wantServerError(t, r.Save(t.Context(), edits(1, 3), edits(2, 3)), store.ReadOnly, "GRANT")
}

func testOpenErrors(t *testing.T, server *dbtest.Server) {
	url := server.Database()
	for name, c := range map[string]struct{ url, words string }{
		"another password": {strings.Replace(url, "s3cret", "s3cretly", 1), "check the user, password"},
		"no such database": {url + "x", "create it"},
		"no server there":  {strings.Replace(url, fmt.Sprint(":", server.Port), ":1", 1), "start it"},
	} {
		_, err := Open(t.Context(), c.url)
		t.Logf("%s: %v", name, err)
		wantServerError(t, err, store.Unavailable, c.words)
	}

	s := openAt(t, url)
	s.db.SetMaxIdleConns(0)
	admin := server.Admin("")
	defer admin.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	for { // use up the server's connections
		if c, err := admin.Conn(ctx); err != nil {
			break
		} else {
			defer c.Close()
		}
	}
	_, err := s.Load(t.Context())
	t.Logf("no connection left: %v", err)
	wantServerError(t, err, store.Unavailable, "no connection left")
}

func testLostResponses(t *testing.T, server *dbtest.Server) {
	url := server.Database()
	openAt(t, url)
	c := newCutter(t, server.Port)
	s := openAt(t, server.URL(c.address, dbtest.Name(url)))
	lose := func(call func() error) {
		t.Helper()
		before := c.cuts.Load()
		c.armed.Store(true)
		err := call()
		c.armed.Store(false)
		wantServerError(t, err, store.Unavailable)
		if c.cuts.Load() == before {
			t.Fatal("the proxy did not drop a response")
		}
	}
	lose(func() error { return s.Save(t.Context(), nil, edits(1, 3)) })
	wantRevision(t, s, 1)
	wantServerError(t, s.Save(t.Context(), nil, edits(1, 3)), store.Conflict)

	b := store.LeaseRequest{By: core.Incarnation{1}, TTL: time.Minute}
	lose(func() error { _, err := s.AcquireLease(t.Context(), b); return err })
	l, err := s.AcquireLease(t.Context(), b)
	if err != nil || l.Term != 1 {
		t.Errorf("retried AcquireLease = %+v, %v; want term 1", l, err)
	}
	m := &core.Manifest{Epoch: core.Epoch{Term: 1}}
	lose(func() error { return s.Publish(t.Context(), l, m, nil) })
	if err := s.Publish(t.Context(), l, m, nil); err != nil {
		t.Errorf("retried Publish = %v, want nil", err)
	}
}

// A balancer that is stopped (SIGSTOP, a machine that sleeps) while it has the lock must not keep others from leading.
func testStalledTransaction(t *testing.T, server *dbtest.Server) {
	url := server.Database()
	a, b := openAt(t, url), openAt(t, url)
	has := make(chan struct{})
	goOn := make(chan struct{})
	stopped := make(chan error, 1)
	go func() {
		stopped <- a.inStore(t.Context(), write, "stop", func(ctx context.Context, tx querier, _ *storeRow) error {
			close(has)
			<-goOn
			return a.exec(ctx, tx, "UPDATE roost_store SET revision = 7")
		})
	}()
	<-has
	bid := store.LeaseRequest{By: core.Incarnation{2}, TTL: time.Minute}
	start := time.Now()
	_, err := b.AcquireLease(t.Context(), bid)
	wantServerError(t, err, store.Locked)
	for err != nil && time.Since(start) < 3*idleTransaction {
		_, err = b.AcquireLease(t.Context(), bid)
	}
	if err != nil {
		t.Errorf("AcquireLease after %v = %v, want the stalled transaction's lock to be released", time.Since(start), err)
	}
	t.Logf("the lock was taken away after %v", time.Since(start))
	close(goOn)
	if err := <-stopped; err == nil {
		t.Error("the stalled transaction committed after it resumed, want an error")
	}
	if p, err := a.Peek(t.Context()); err != nil || p.Rev != 0 || p.Leader != bid.By {
		t.Errorf("Peek = %+v, %v; want revision 0 and the leader %s", p, err, bid.By)
	}
}

func testMemberExpiry(t *testing.T, server *dbtest.Server) {
	url := server.Database()
	s := openAt(t, url)
	for _, id := range []core.MemberID{"a", "b", "c"} {
		if _, err := s.RegisterMember(t.Context(), core.Member{ID: id}); err != nil {
			t.Fatal(err)
		}
	}
	server.Exec(dbtest.Name(url), fmt.Sprintf("UPDATE roost_members SET seen = seen - %d WHERE id = 'a'", store.MemberTTL.Milliseconds()),
		fmt.Sprintf("UPDATE roost_members SET seen = seen - %d WHERE id = 'b'", (store.MemberTTL-time.Minute).Milliseconds()))
	all, err := s.RegisterMember(t.Context(), core.Member{ID: "d"})
	if err != nil || len(all) != 3 || all[0].ID != "b" {
		t.Errorf("RegisterMember = %+v, %v; want b, c and d, without the expired a", all, err)
	}
}

func testHungServer(t *testing.T, server *dbtest.Server) {
	s := openAt(t, server.Database())
	save(t, s, 1)
	server.Pause()
	const limit = 300 * time.Millisecond
	start := time.Now()
	for range 2 * maxConns { // more calls than connections
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		_, err := s.Peek(ctx)
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Peek on a hung server = %v, want DeadlineExceeded", err)
		}
		err = s.Save(ctx, edits(1, 3), edits(2, 3))
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Save on a hung server = %v, want DeadlineExceeded", err)
		}
	}
	if took := time.Since(start); took > 30*time.Second { // only guards against a hang
		t.Errorf("%d calls took %v, want at most 30s", 2*maxConns, took)
	}
	server.Resume()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if _, err := s.Load(ctx); err != nil {
		t.Errorf("Load after the server resumed = %v, want nil", err)
	}
}

func testLbNodes(t *testing.T, server *dbtest.Server) {
	url := server.Database()
	db := dbtest.Name(url)
	server.Exec(db, "CREATE TABLE apps (id varchar(256) NOT NULL PRIMARY KEY)", "INSERT INTO apps VALUES ('a')")
	openAt(t, url) // a store may share the database
	var wg sync.WaitGroup
	for i := range 4 { // balancers that start at once
		wg.Go(func() {
			l, err := OpenLbNodes(t.Context(), url)
			if err != nil {
				t.Error(err)
				return
			}
			defer l.Close()
			for _, address := range []string{"b:8080", fmt.Sprint("own-", i, ":1"), "B:8080"} {
				if err := l.Add(t.Context(), address); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	l := openLb(t, url)
	wantList(t, l, "B:8080", "b:8080", "own-0:1", "own-1:1", "own-2:1", "own-3:1")
	for _, remove := range []string{"own-0:1", "own-1:1", "never:1", "B:8080", "B:8080"} {
		if err := l.Remove(t.Context(), remove); err != nil {
			t.Error(err)
		}
	}
	wantList(t, l, "b:8080", "own-2:1", "own-3:1")
	if err := l.Add(t.Context(), strings.Repeat("n", 300)); (err == nil) != (server.Kind == dbtest.PostgreSQL) {
		t.Errorf("Add of a 300-byte address = %v, want success only on PostgreSQL", err)
	}
	url = server.Database()
	server.Exec(dbtest.Name(url), "CREATE TABLE lb_nodes (address varchar(255) NOT NULL)", "INSERT INTO lb_nodes VALUES ('a:1'), ('a:1')")
	wantList(t, openLb(t, url), "a:1")
}
