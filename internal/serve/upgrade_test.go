package serve

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/machine/listen"
	"roost/internal/machine/upgrade"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// childRole is the environment variable that makes this test binary run as an upgrade's new process.
const childRole = "ROOST_TEST_CHILD"

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "supervise" {
		os.Exit(supervise())
	}
	if file := os.Getenv(childRole); file != "" {
		os.Exit(childMain(file))
	}
	// Each event loop holds a P while it waits, and reserveProcs only provides for one balancer. Parallel tests run many.
	runtime.GOMAXPROCS(min(8*runtime.NumCPU(), 256))
	os.Exit(m.Run())
}

// childMain runs a balancer from a configuration file until SIGTERM, as cmd/roost does.
func childMain(file string) int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	parent := upgrade.FromParent()
	in, err := listen.Inherit()
	if err == nil {
		cfg, diags, lerr := config.Load(file)
		if err = lerr; err == nil && diags.Failed() {
			diags.Text(os.Stderr)
			return 1 // the parent reports the cause from standard error
		}
		if err == nil {
			err = Run(ctx, cfg, Options{Version: "child", LogTo: os.Stderr, Drain: patience, Inherited: in, Parent: parent})
		}
	}
	if err != nil {
		parent.Fail(err)
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

// upgradable starts a balancer whose upgrade runs this test binary.
func upgradable(t *testing.T, text string) *testBalancer {
	t.Helper()
	program := &upgrade.Options{Path: os.Args[0], Args: []string{}}
	lb := start(t, text, testOptions{Options: Options{Program: program}})
	program.Env = []string{childRole + "=" + lb.file}
	return lb
}

// endChild sends SIGTERM to pid when the test ends, and waits until its admin socket closes.
func endChild(t *testing.T, socket string, pid int) {
	t.Cleanup(func() {
		if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
			t.Errorf("send SIGTERM to the new process: %v", err)
			return
		}
		waittest.For(t, "the new process closes its socket", func() bool { return !connects("unix", socket) })
	})
}

func TestUpgradeRefusesNoConnectionAndKeepsOpenOnes(t *testing.T) {
	manager := manage(t)
	node, release := echo(t, "n")
	twin, release2 := echo(t, "n")
	dir := state(t)
	web := porttest.Free(t)
	admin := porttest.Free(t)
	lb := upgradable(t, fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ n=%s, m=%s ], health: { probe: none } } }\nstate: %s\nadmin: { listen: %s }\n", web, node, twin, dir, admin))
	lb.change(core.SetWeight{Pool: "fn", Node: "n", Weight: 3000})
	homes := lb.homes("fn")
	tunnel := dial(t, web)
	busy := dial(t, web)
	tunnel.upgrade("/ws")
	busy.send("/slow")
	lb.await("the request is in flight", func(s core.Status) bool { return s.Listeners[0].Connections == 2 && s.Pools[0].InFlight >= 1 })

	// These clients send requests throughout the upgrade.
	stop := make(chan struct{})
	client := http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}
	var clients sync.WaitGroup
	for range 4 {
		clients.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				resp, err := client.Get("http://" + web + "/x")
				if err != nil {
					t.Errorf("a request during the upgrade failed: %v", err)
					return
				}
				io.Copy(io.Discard, resp.Body)
				resp.Body.Close()
				if resp.StatusCode != 200 {
					t.Errorf("a request during the upgrade got %s, want 200", resp.Status)
				}
			}
		})
	}
	manager.expect("READY=1")
	socket := overSocket(t, dir+"/roost.sock")
	var done struct {
		Version string
		PID     int
		Left    int64
	}
	if status := socket.do("POST", "/api/v1/upgrade", "", &done); status != 200 || done.Version != "child" || done.PID == os.Getpid() || done.Left < 2 {
		t.Fatalf("POST /api/v1/upgrade = %d %+v, want 200, version \"child\", a new PID and at least 2 connections left", status, done)
	}
	endChild(t, dir+"/roost.sock", done.PID)
	for got := ""; got != fmt.Sprintf("MAINPID=%d", done.PID); { // skips the new process's own notifications
		got = manager.next()
	}

	// The new process serves the admin socket immediately, and has the old process's state.
	var st core.Status
	if socket.do("GET", "/api/v1/status", "", &st); st.Version != "child" || st.Revision != 1 || !st.Ready {
		t.Errorf("status after the upgrade = %+v, want version \"child\", revision 1 and ready", st)
	}
	if status := overTCP(t, admin, dir+"/admin.token").do("GET", "/api/v1/status", "", &st); status != 200 || st.Version != "child" {
		t.Errorf("GET /api/v1/status over TCP: status %d, version %q; want 200 and \"child\"", status, st.Version)
	}
	for key, want := range homes {
		var k struct{ Homes, Next []string }
		if socket.do("GET", "/api/v1/pools/fn/keys/where?key="+key, "", &k); fmt.Sprint(k.Homes, k.Next) != want {
			t.Fatalf("the upgrade moved key %s from %s to %s", key, want, fmt.Sprint(k.Homes, k.Next))
		}
		if len(key) > 4 { // a sample is enough
			break
		}
	}
	if _, err := lb.Change(t.Context(), core.SetHomes{Pool: "fn", Homes: 1}, nil); code(err) != core.CodeShuttingDown {
		t.Errorf("Change in the old process = %v, want code %s", err, core.CodeShuttingDown)
	}
	close(stop)
	clients.Wait()
	if err := tunnel.echoes(); err != nil {
		t.Errorf("the tunnel broke during the upgrade: %v", err)
	}
	release()
	release2()
	if body, closes := busy.receive(); body != "n /slow" || !closes {
		t.Errorf("response to the request in flight = %q with close %v, want \"n /slow\" with close", body, closes)
	}
	if body, _ := dial(t, web).get("/new"); body != "n /new" {
		t.Errorf("body on a new connection = %q, want \"n /new\"", body)
	}
	busy.Close()
	tunnel.Close()
	waittest.For(t, "the old process ends by itself", lb.returned.Load)
	lb.log.await(0, "the last connection from before the upgrade has ended")
	if err := lb.end(); err != nil {
		t.Errorf("Run of the old process = %v, want nil", err)
	}
	if status := socket.do("GET", "/api/v1/status", "", nil); status != 200 {
		t.Errorf("GET /api/v1/status after the old process has exited: status %d, want 200", status)
	}
}

// The old process still serves the queries that it accepted before the handover. This test relies on the race detector.
func TestReplacedProcessStillAnswersPendingQueries(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	dir := state(t)
	web := porttest.Free(t)
	lb := upgradable(t, fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ %s ] } }\nstate: %s\nadmin: { listen: off }\n", web, node, dir))
	dial(t, web).upgrade("/ws") // keeps the old process running
	stop := make(chan struct{})
	var readers sync.WaitGroup
	readers.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
				lb.Status()
			}
		}
	})
	up, err := lb.Upgrade(t.Context())
	close(stop)
	readers.Wait()
	if err != nil {
		t.Fatal(err)
	}
	endChild(t, dir+"/roost.sock", up.PID)
}

func TestNewProcessServesConnectionsAfterUpgrade(t *testing.T) {
	t.Parallel()
	dir := state(t)
	program := &upgrade.Options{Path: os.Args[0], Args: []string{}}
	lb := start(t, fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ 127.0.0.1:1 ] } }\nstate: %s\nadmin: { listen: off }\n", porttest.Free(t), dir),
		testOptions{Options: Options{Program: program}})
	program.Env = []string{childRole + "=" + lb.file}
	web := lb.allListeners()[0]
	up, err := lb.Upgrade(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	endChild(t, dir+"/roost.sock", up.PID)
	select {
	case <-web.socket.Closed:
	default:
		t.Error("the old process still accepts connections after Upgrade has returned")
	}
}

func TestFailedUpgradeChangesNothingAndReportsCause(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	dir := state(t)
	conf := fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ %s ] } }\nstate: %s\nadmin: { listen: off }\n", porttest.Free(t), node, dir)
	lb := upgradable(t, conf)
	conn := dial(t, lb.addr("web"))
	conn.get("/x")
	lb.write(strings.Replace(conf, "nodes:", "noodles:", 1))
	_, err := lb.Upgrade(t.Context())
	if err == nil || !strings.Contains(err.Error(), `unknown setting "noodles"`) {
		t.Fatalf("Upgrade with an invalid file = %v, want an error about the unknown setting \"noodles\"", err)
	}
	if body, closes := conn.get("/y"); body != "n /y" || closes {
		t.Errorf("response after the failed upgrade = %q with close %v, want \"n /y\" without close", body, closes)
	}
	lb.change(core.SetHomes{Pool: "fn", Homes: 2})
	if status := overSocket(t, dir+"/roost.sock").do("GET", "/api/v1/status", "", nil); status != 200 {
		t.Errorf("GET /api/v1/status after the failed upgrade: status %d, want 200", status)
	}
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	lb.write(strings.Replace(conf, "{ web:", fmt.Sprintf("{ more: { address: %q }, web:", busy.Addr()), 1))
	if _, err := lb.Upgrade(t.Context()); err == nil || !strings.Contains(err.Error(), "already in use") {
		t.Errorf("Upgrade with a port in use = %v, want an \"already in use\" error", err)
	}
}

func TestUpgradeThatWouldLoseEditsIsRefused(t *testing.T) {
	t.Parallel()
	lb := upgradable(t, fmt.Sprintf(onePool, "127.0.0.1:1"))
	lb.change(core.SetHomes{Pool: "fn", Homes: 2})
	if _, err := lb.Upgrade(t.Context()); err == nil || !strings.Contains(err.Error(), "memory") {
		t.Errorf("Upgrade with edits in a memory store = %v, want an error that mentions \"memory\"", err)
	}
	if rev := lb.change(core.SetHomes{Pool: "fn", Homes: 1}); rev != 2 {
		t.Errorf("revision of a change after the refused upgrade = %d, want 2", rev)
	}
}

func TestUpgradeWithoutProgramFails(t *testing.T) {
	t.Parallel()
	lb := start(t, fmt.Sprintf(onePool, "127.0.0.1:1"), testOptions{})
	if _, err := lb.Upgrade(t.Context()); err == nil {
		t.Error("Upgrade without Options.Program succeeded, want an error")
	}
}

func TestInheritedSocketsAreServedOrLoggedAndClosed(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	var sockets []listen.Socket
	for range 2 {
		ln, err := listen.Open("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		sockets = append(sockets, listen.Socket{Address: ln.Addr().String(), Listener: ln})
	}
	handover, err := (*listen.Inherited)(nil).HandOver(sockets)
	if err != nil {
		t.Fatal(err)
	}
	defer handover.Close()
	lb := &testBalancer{t: t, file: filepath.Join(t.TempDir(), "roost.yaml")}
	lb.write(fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ %s ] } }\n", sockets[0].Address, node))
	log := newLogLines(t)
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), childRole+"="+lb.file, handover.Env)
	cmd.Stderr = log
	cmd.ExtraFiles = handover.Files
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	log.await(0, "msg=listening listener=web address="+sockets[0].Address)
	log.await(0, "an inherited socket is not in the configuration, and was closed\" socket="+sockets[1].Address)
	for _, s := range sockets {
		s.Listener.Close() // leaves only the child's copies
	}
	handover.Close()
	if body, _ := dial(t, sockets[0].Address).get("/x"); body != "n /x" {
		t.Errorf("body at the inherited socket = %q, want \"n /x\"", body)
	}
	refused(t, sockets[1].Address)
	cmd.Process.Signal(syscall.SIGTERM)
	if err := cmd.Wait(); err != nil {
		t.Errorf("the child did not exit cleanly after SIGTERM: %v", err)
	}
}

func TestCleanExitOfNewProcessIsNotAnError(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	web := porttest.Free(t)
	lb := upgradable(t, fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ %s ], health: { probe: none } } }\n", web, node))
	dial(t, web).upgrade("/ws") // keeps the old process running
	up, err := lb.Upgrade(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if body, _ := dial(t, web).get("/x"); body != "n /x" { // shows that its signal handler is installed
		t.Errorf("body from the new process = %q, want \"n /x\"", body)
	}
	if err := syscall.Kill(up.PID, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	lb.log.await(0, "the new process exited")
	if strings.Contains(lb.log.String(), "no process is accepting new connections") {
		t.Error("the old process logged \"no process is accepting new connections\" after a clean exit of the new process")
	}
}
