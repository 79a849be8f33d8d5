// Package dbtest runs real PostgreSQL and MariaDB servers for tests, each with its own data
// directory.
//
// A server listens on loopback only, and stops when its test or the test process ends. If the
// server is not installed, the test is skipped with a message; with CI=true it fails instead.
//
// Servers do not sync to disk. Their data survives a kill of the server, but not a crash of the
// machine.
package dbtest

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// Kinds of servers.
const (
	PostgreSQL = "PostgreSQL"
	MariaDB    = "MariaDB"
)

// Kinds returns all kinds of servers.
func Kinds() []string { return []string{PostgreSQL, MariaDB} }

const (
	// User has all privileges. Password deliberately needs escaping in URLs.
	User     = "roost"
	Password = "s3cret@/:?%#"

	// startTimeout is the timeout for initializing a server and for it to respond, allowing for a
	// busy machine.
	startTimeout = time.Minute
	stopTimeout  = 20 * time.Second // timeout for a server to stop
)

// Server is a database server, running or stopped.
type Server struct {
	Kind string
	Port int

	t       testing.TB
	dir     string
	cmd     *exec.Cmd // nil if the server is not running
	ended   chan error
	log     *os.File
	made    atomic.Int64 // number of databases created
	options []string
}

// Start creates and starts a server that allows 100 connections. The options are appended to its
// command line.
func Start(t testing.TB, kind string, options ...string) *Server {
	t.Helper()
	s := create(t, kind, options...)
	s.prepare()
	s.Restart()
	return s
}

// StartWithTLS starts a PostgreSQL server that offers TLS with a certificate and a key in PEM.
func StartWithTLS(t testing.TB, cert, key string) *Server {
	t.Helper()
	s := create(t, PostgreSQL, "-c", "ssl=on")
	s.prepare()
	for name, text := range map[string]string{"server.crt": cert, "server.key": key} {
		file := filepath.Join(s.dir, "data", name)
		err := os.WriteFile(file, []byte(text), 0o600)
		if account := other(); account != nil && err == nil {
			err = os.Chown(file, int(account.Uid), int(account.Gid))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	s.Restart()
	return s
}

// create returns a Server whose data files are not initialized yet.
func create(t testing.TB, kind string, options ...string) *Server {
	t.Helper()
	s := &Server{Kind: kind, t: t, options: options}
	program := "mariadbd"
	if kind == PostgreSQL {
		program = "initdb"
	}
	need(t, program, kind)
	var err error
	// The path must be short, because it holds a Unix socket, and accessible to another user.
	s.dir, err = os.MkdirTemp("", "roost-db-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		s.Kill()
		os.RemoveAll(s.dir)
	})
	s.log, err = os.Create(filepath.Join(s.dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.log.Close() })
	if account := other(); account != nil {
		if err := os.Chown(s.dir, int(account.Uid), int(account.Gid)); err != nil {
			t.Fatal(err)
		}
	}
	s.Port = porttest.FreePort(t)
	return s
}

// need skips the test if program is not installed, or fails it in CI.
func need(t testing.TB, program, kind string) {
	t.Helper()
	if find(program) != "" {
		return
	}
	if os.Getenv("CI") == "true" {
		t.Fatalf("%s is not installed: there is no %s", kind, program)
	}
	t.Skipf("NOT TESTED with %s: there is no %s: apt-get install postgresql mariadb-server", kind, program)
}

// find returns the path of program, or "" if it is not installed. It first searches the directories
// outside PATH that Debian and Fedora use.
func find(program string) string {
	for _, dir := range []string{"/usr/lib/postgresql/*/bin", "/usr/pgsql-*/bin", "/usr/sbin", "/usr/libexec"} {
		if all, _ := filepath.Glob(filepath.Join(dir, program)); len(all) > 0 {
			return slices.Max(all)
		}
	}
	path, _ := exec.LookPath(program)
	return path
}

// other returns the user to run servers as if the test runs as root, which servers refuse.
// Otherwise it returns nil, meaning the current user.
func other() *syscall.Credential {
	if os.Getuid() != 0 {
		return nil
	}
	for _, name := range []string{"postgres", "nobody"} {
		if u, err := user.Lookup(name); err == nil {
			uid, _ := strconv.ParseUint(u.Uid, 10, 32)
			gid, _ := strconv.ParseUint(u.Gid, 10, 32)
			return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
		}
	}
	return nil
}

func (s *Server) command(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, find(name), args...)
	cmd.Dir = s.dir
	cmd.Env = append(os.Environ(), "HOME="+s.dir, "TMPDIR="+s.dir, "LC_ALL=C")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: other()}
	killWithParent(cmd)
	return cmd
}

// prepare initializes the server's data files.
func (s *Server) prepare() {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), startTimeout)
	defer cancel()
	var cmd *exec.Cmd
	if s.Kind == PostgreSQL {
		s.write("password", Password)
		cmd = s.command(ctx, "initdb", "-D", "data", "-U", User, "-A", "scram-sha-256", "--pwfile", "password", "-E", "UTF8", "--no-locale", "-N")
	} else {
		s.write("init", fmt.Sprintf("CREATE USER IF NOT EXISTS '%s'@'%%' IDENTIFIED BY '%s';\nGRANT ALL ON *.* TO '%[1]s'@'%%' WITH GRANT OPTION;\n", User, Password))
		cmd = s.command(ctx, "mariadb-install-db", "--no-defaults", "--datadir="+filepath.Join(s.dir, "data"), "--auth-root-authentication-method=normal",
			"--skip-test-db", "--innodb-log-file-size=8M")
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("%s failed: %v\n%s", cmd, err, out)
	}
}

func (s *Server) write(name, text string) {
	if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o644); err != nil {
		s.t.Fatal(err)
	}
}

// Restart starts a stopped or killed server, with any additional options, and waits until it
// responds.
func (s *Server) Restart(options ...string) {
	s.t.Helper()
	var cmd *exec.Cmd
	if s.Kind == PostgreSQL {
		cmd = s.command(context.Background(), "postgres", "-D", "data", "-k", s.dir, "-h", "127.0.0.1", "-p", strconv.Itoa(s.Port),
			"-c", "fsync=off", "-c", "shared_buffers=16MB")
	} else {
		cmd = s.command(context.Background(), "mariadbd", "--no-defaults", "--datadir="+filepath.Join(s.dir, "data"), "--socket="+filepath.Join(s.dir, "sock"),
			"--bind-address=127.0.0.1", "--port="+strconv.Itoa(s.Port), "--pid-file="+filepath.Join(s.dir, "pid"), "--init-file="+filepath.Join(s.dir, "init"),
			"--skip-log-bin", "--skip-name-resolve", "--innodb-flush-log-at-trx-commit=2", "--innodb-buffer-pool-size=16M", "--innodb-log-file-size=8M", "--max-connections=100")
	}
	cmd.Args = append(append(cmd.Args, s.options...), options...)
	cmd.Stdout = s.log
	cmd.Stderr = s.log
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }() // Server.end waits for this goroutine
	s.cmd = cmd
	s.ended = ended

	db := s.Admin("")
	defer db.Close()
	waittest.Until(s.t, func() string {
		select {
		case died := <-ended:
			ended <- died
			s.t.Fatalf("%s exited during startup: %v\n%s", s.Kind, died, s.Log())
		default:
		}
		ctx, cancel := context.WithTimeout(s.t.Context(), startTimeout)
		defer cancel()
		if err := s.ready(ctx, db); err != nil {
			return fmt.Sprintf("%s is not ready: %v\n%s", s.Kind, err, s.Log())
		}
		return ""
	})
}

// ready returns nil once the server accepts statements. A Galera server accepts connections before
// it has joined its cluster.
func (s *Server) ready(ctx context.Context, db *sql.DB) error {
	if !slices.Contains(s.options, galeraOn) {
		return db.PingContext(ctx)
	}
	var name, state string
	if err := db.QueryRowContext(ctx, "SHOW STATUS LIKE 'wsrep_ready'").Scan(&name, &state); err != nil || state == "ON" {
		return err
	}
	return fmt.Errorf("%s is %s", name, state)
}

// Log returns the server's output.
func (s *Server) Log() string {
	b, _ := os.ReadFile(s.log.Name())
	return string(bytes.TrimSpace(b))
}

// Database creates an empty database and returns its URL.
func (s *Server) Database() string {
	s.t.Helper()
	name := fmt.Sprint("db", s.made.Add(1))
	s.Exec("", "CREATE DATABASE "+name)
	return s.URL("127.0.0.1:"+strconv.Itoa(s.Port), name)
}

// URL returns the URL of the named database at the given address.
func (s *Server) URL(address, database string) string {
	scheme := "mysql"
	if s.Kind == PostgreSQL {
		scheme = "postgres"
	}
	return (&url.URL{Scheme: scheme, User: url.UserPassword(User, Password), Host: address, Path: database}).String()
}

// Name returns the database name in a URL returned by [Server.URL].
func Name(text string) string { return text[strings.LastIndex(text, "/")+1:] }

// Admin opens a separate connection pool to a database, as another program would. An empty name
// selects the server's default database. The caller must close the result.
func (s *Server) Admin(database string) *sql.DB {
	driver := "mysql"
	dsn := fmt.Sprintf("%s:%s@tcp(127.0.0.1:%d)/%s", User, Password, s.Port, database)
	if s.Kind == PostgreSQL {
		if database == "" {
			database = "postgres"
		}
		driver = "pgx"
		dsn = s.URL("127.0.0.1:"+strconv.Itoa(s.Port), database)
	}
	db, err := sql.Open(driver, dsn)
	if err != nil {
		s.t.Fatal(err)
	}
	return db
}

// Exec runs statements in a database on a separate connection.
func (s *Server) Exec(database string, statements ...string) {
	s.t.Helper()
	db := s.Admin(database)
	defer db.Close()
	for _, statement := range statements {
		if _, err := db.Exec(statement); err != nil {
			s.t.Fatalf("executing %q failed: %v", statement, err)
		}
	}
}

// Stop shuts the server down cleanly: connections are closed, and no data is lost.
func (s *Server) Stop() {
	if s.Kind == PostgreSQL {
		s.end(syscall.SIGINT) // fast shutdown; SIGTERM waits for clients
	} else {
		s.end(syscall.SIGTERM)
	}
}

// Kill immediately kills all of the server's processes.
func (s *Server) Kill() { s.end(syscall.SIGKILL) }

func (s *Server) end(how syscall.Signal) {
	if s.cmd == nil {
		return
	}
	if how == syscall.SIGKILL {
		s.signal(how)
	} else {
		s.cmd.Process.Signal(how)
	}
	select {
	case <-s.ended:
	case <-time.After(stopTimeout):
		s.t.Errorf("%s did not exit within %v", s.Kind, stopTimeout)
		s.signal(syscall.SIGKILL)
		<-s.ended
	}
	s.cmd = nil
}

// Pause suspends the server's processes until Resume is called. Connections stay open but get no
// response.
func (s *Server) Pause() {
	s.signal(syscall.SIGSTOP)
	Halted(s.t, append(childPIDs(s.cmd.Process.Pid), s.cmd.Process.Pid)...)
}

func (s *Server) Resume() { s.signal(syscall.SIGCONT) }

// Halted waits until processes that were sent SIGSTOP have stopped. Threads on other CPUs may keep
// running, and responding, for a moment after the signal.
func Halted(t testing.TB, pids ...int) {
	t.Helper()
	waittest.For(t, fmt.Sprintf("processes %v have stopped after SIGSTOP", pids), func() bool {
		return !slices.ContainsFunc(pids, func(pid int) bool { return !halted(pid) })
	})
}

// signal sends sig to all of the server's processes. The parent gets it first, so that it cannot
// fork new children in the meantime.
func (s *Server) signal(sig syscall.Signal) {
	pid := s.cmd.Process.Pid
	children := childPIDs(pid)
	if err := s.cmd.Process.Signal(sig); err != nil {
		s.t.Errorf("sending the signal %q to %s failed: %v", sig, s.Kind, err)
	}
	for _, child := range append(children, childPIDs(pid)...) {
		syscall.Kill(child, sig)
	}
}
