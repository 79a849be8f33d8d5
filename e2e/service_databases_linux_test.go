package e2e

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"roost/internal/core"
)

const confirmedWrites = 100

// database is a real server, and a client for it.
type database struct {
	configure func(t *testing.T, d *deployedService)
	write     func(t *testing.T, address string) // makes confirmedWrites, and stays connected
	count     func(t *testing.T, address string) int
}

func redisDatabase() database {
	// call sends a command n times, and returns the last reply.
	call := func(t *testing.T, address, line string, n int) (c net.Conn, reply int) {
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		c.SetDeadline(time.Now().Add(3 * patience))
		replies := bufio.NewReader(c)
		for range n {
			io.WriteString(c, line+"\r\n")
			text, _ := replies.ReadString('\n')
			if _, err := fmt.Sscanf(text, ":%d", &reply); err != nil {
				t.Fatalf("reply to %s = %q, want a number", line, text)
			}
		}
		return c, reply
	}
	return database{
		configure: func(t *testing.T, d *deployedService) {
			d.service["command"] = []string{program(t, "redis-server"), "--port", "3000"}
		},
		write: func(t *testing.T, address string) {
			call(t, address, "RPUSH orders x", confirmedWrites)
			worker, _ := call(t, address, "", 0)
			io.WriteString(worker, "BLPOP jobs 0\r\n")
		},
		count: func(t *testing.T, address string) int {
			_, n := call(t, address, "LLEN orders", 1)
			return n
		},
	}
}

func postgresDatabase() database {
	connect := func(t *testing.T, address string) *pgx.Conn {
		c, err := pgx.Connect(t.Context(), "postgres://me@"+address+"/postgres?sslmode=disable")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close(t.Context()) })
		return c
	}
	return database{
		configure: func(t *testing.T, d *deployedService) {
			if os.Geteuid() != 0 {
				missing(t, "running PostgreSQL as another user needs root")
			}
			mustRun(t, d.dir, "install", "-d", "-o", "nobody", "db")
			mustRun(t, d.dir, "chmod", "a+x", ".")
			dir := d.dir + "/db"
			d.service["command"] = strings.Fields(strings.ReplaceAll(preparePostgres(t, dir, nobody), "DIR", dir))
			d.service["working_dir"] = dir
			d.service["user"] = "nobody"
		},
		write: func(t *testing.T, address string) {
			c := connect(t, address)
			for range confirmedWrites {
				if _, err := c.Exec(t.Context(), "create table if not exists orders (); insert into orders default values"); err != nil {
					t.Fatal(err)
				}
			}
		},
		count: func(t *testing.T, address string) (n int) {
			if err := connect(t, address).QueryRow(t.Context(), "select count(*) from orders").Scan(&n); err != nil {
				t.Fatal(err)
			}
			return n
		},
	}
}

// The settings are those of the database in docs/uses/services.md, and --drain has its default.
func TestDatabasesKeepTheirWritesThroughEveryStop(t *testing.T) {
	t.Parallel()
	var all sync.WaitGroup // each case waits for up to 40 s, so they must not queue for -parallel
	for name, db := range map[string]database{"Redis": redisDatabase(), "PostgreSQL": postgresDatabase()} {
		for _, how := range []string{"reload", "restart", "stop", "SIGTERM"} {
			all.Go(func() { t.Run(name+", "+how, func(t *testing.T) { testDatabaseStop(t, db, how) }) })
		}
	}
	all.Wait()
}

func testDatabaseStop(t *testing.T, db database, how string) {
	d := newDeployedService(t, false, map[string]any{"idle": map[string]any{"stop": "1h"}, "stop_timeout": "30s"})
	d.flags = nil
	db.configure(t, d)
	d.serve(t, "", 0)
	db.write(t, d.address)
	run := func(args ...string) {
		if out, errs, code := command(t, 3*patience, "", d.bin, append(args, "--socket", d.socket)...); code != 0 {
			t.Fatalf("roost %v: exit code %d, want 0\n%s%s", args, code, out, errs)
		}
	}
	starts := 2
	switch how {
	case "reload":
		d.service["environment"] = []string{"VERSION=2"}
		d.configure(t, "")
		run("reload")
	case "restart":
		run("services", "restart", "app")
	case "stop":
		run("stop")
	case "SIGTERM":
		d.signal(t, syscall.SIGTERM)
	}
	if how == "stop" || how == "SIGTERM" {
		d.wait(t, 3*patience)
		d.serve(t, "", 0)
		starts = 1
	}
	if n := db.count(t, d.address); n != confirmedWrites {
		t.Errorf("the database has %d of %d confirmed writes", n, confirmedWrites)
	}
	d.await(t, "a new program", func(s core.ServiceStatus) bool { return s.Starts == starts })
}
