package supervisor

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// The application uses its database after SIGTERM, and then keeps running until it is killed.
func TestAServiceEndsBeforeTheOnesItDependsOn(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	database := porttest.Free(t)
	app := command(t, "python3", "-c", `import signal, socket, sys, time, urllib.request
def save(*_): open("saved", "wb").write(urllib.request.urlopen("http://" + sys.argv[1]).read())
signal.signal(signal.SIGTERM, save)
s = socket.create_server(("", 3000))
time.sleep(1000)`, database)
	h := newHost(t)
	h.apply(core.Service{Command: app, Dir: dir, Min: 1, DependsOn: []core.ServiceID{"db"}, StopTimeout: 3 * time.Second},
		core.Service{ID: "db", Command: goServer(), Listeners: []string{database}})
	h.untilState("running")
	requestConcurrently(t, 1, database)
	if err := h.End(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	if saved, err := os.ReadFile(filepath.Join(dir, "saved")); string(saved) != "hello" {
		t.Errorf("after SIGTERM the application read %q, %v from its database; want \"hello\"", saved, err)
	}
	h.untilLogged("shop: was killed because it was still running 3 s after SIGTERM")
}

// The application logs while it saves, which must neither raise SIGPIPE nor fill the pipe.
func TestNextSupervisorStopsOrphansInOrderAndKeepsTheirOutput(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	database := porttest.Free(t)
	app := command(t, "python3", "-c", `import signal, socket, sys, time, urllib.request
def save(*_):
    print("x" * 200000 + " saving", flush=True)
    open("saved", "wb").write(urllib.request.urlopen("http://" + sys.argv[1]).read())
    sys.exit()
signal.signal(signal.SIGTERM, save)
s = socket.create_server(("", 3000))
time.sleep(1000)`, database)
	h := newHost(t)
	h.apply(core.Service{Command: app, Dir: dir, Min: 1, DependsOn: []core.ServiceID{"db"}}, core.Service{ID: "db", Command: goServer(), Listeners: []string{database}})
	h.untilState("running")
	requestConcurrently(t, 1, database)
	h.kill()
	h.start()
	if err := h.End(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	if saved, err := os.ReadFile(filepath.Join(dir, "saved")); string(saved) != "hello" {
		t.Errorf("after SIGTERM the application read %q, %v from its database; want \"hello\"", saved, err)
	}
	if log, _ := os.ReadFile(logPath(h.o.State, "shop")); !strings.HasSuffix(string(log), " saving\n") {
		t.Errorf("the log has %d bytes, want it to end with the orphan's output", len(log))
	}
	if requestOnce(database) == nil {
		t.Error("the database still serves, want it stopped")
	}
}

func TestSocketIsGoneWhenEndReturns(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	if err := h.End(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(h.o.Socket); !os.IsNotExist(err) {
		t.Errorf("Stat of the socket after End = %v, want it not to exist", err)
	}
}

func TestOrphansOfAProgramAreReaped(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	h := newHost(t)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	h.apply(core.Service{Command: []string{"sh", "-c", `(sleep 0.1 & echo $! >orphan); exec "$0" serve 3000`, self}, Dir: dir, Min: 1})
	h.untilState("running")
	pid, err := os.ReadFile(filepath.Join(dir, "orphan"))
	if err != nil {
		t.Fatal(err)
	}
	waittest.For(t, "the orphan is reaped", func() bool {
		_, err := os.Stat("/proc/" + strings.TrimSpace(string(pid)))
		return err != nil
	})
}
