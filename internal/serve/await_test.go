package serve

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/store/dbtest"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

func TestAStartWaitsForTheSharedDatabase(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	server := dbtest.Start(t, dbtest.PostgreSQL)
	url := server.Database()
	node, _ := echo(t, "n")
	dir := state(t)
	web := porttest.Free(t)
	lb := &testBalancer{t: t, file: filepath.Join(t.TempDir(), "roost.yaml"), log: newLogLines(t)}
	conf := fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ n=%s ] } }\nstate: %s\nadmin: { listen: off }\ngossip: { listen: %q }\nstore: %q\n", web, node, dir, porttest.Free(t), url)
	lb.write(conf)
	wait := func(ctx context.Context) <-chan bool {
		there := make(chan bool, 1)
		go func() { there <- isStoreThere(ctx, lb.load(), Options{LogTo: lb.log}) }()
		return there
	}

	server.Stop()
	ctx, cancel := context.WithCancel(t.Context())
	there := wait(ctx)
	at := lb.log.await(0, "waiting for the shared database")
	cancel()
	if <-there {
		t.Error("AwaitStore = true after its context was canceled, want false")
	}
	manager := manage(t)
	there = wait(t.Context())
	lb.log.await(at, "waiting for the shared database")
	socket := overSocket(t, dir+"/roost.sock")
	for path, want := range map[string]int{"/healthz": 200, "/readyz": 503} {
		if status := socket.do("GET", path, "", nil); status != want {
			t.Errorf("GET %s while waiting for the database: status %d, want %d", path, status, want)
		}
	}
	var s core.Status
	if status := socket.do("GET", "/api/v1/status", "", &s); status != 200 || s.Ready || !strings.Contains(s.Store.Fault, "waiting") {
		t.Errorf("GET /api/v1/status = %d %+v, want 200, not ready and a store fault with \"waiting\"", status, s)
	}
	server.Restart()
	if !<-there {
		t.Error("AwaitStore = false after the database came back, want true")
	}
	for manager.next() != "STATUS=" { // otherwise systemd would keep showing the waiting status
	}
	t.Setenv("NOTIFY_SOCKET", "")
	first := start(t, conf, testOptions{}) // AwaitStore must have released the sockets
	first.change(core.SetHomes{Pool: "fn", Homes: 2})
	if err := first.end(); err != nil {
		t.Fatal(err)
	}

	server.Stop()
	if there, waited := AwaitStore(t.Context(), lb.load(), Options{}); !there || waited {
		t.Error("AwaitStore = false with a local copy of the database, want true without waiting")
	}
	start(t, conf, testOptions{}).log.await(0, "starting from the local copy")
}

func TestStopEndsTheWaitForTheSharedDatabase(t *testing.T) {
	t.Parallel()
	dir := state(t)
	lb := &testBalancer{t: t, file: filepath.Join(t.TempDir(), "roost.yaml"), log: newLogLines(t)}
	lb.write(fmt.Sprintf("pools: { fn: { nodes: [ a:1 ] } }\nstate: %s\nadmin: { listen: off }\nstore: postgres://roost@%s/roost\n", dir, porttest.Free(t)))
	cfg := lb.load()
	there := make(chan bool, 1)
	go func() { there <- isStoreThere(t.Context(), cfg, Options{LogTo: lb.log}) }()
	waittest.For(t, "the admin socket is open", func() bool { return connects("unix", dir+"/roost.sock") })
	if status := overSocket(t, dir+"/roost.sock").do("POST", "/api/v1/stop", "", nil); status != 200 {
		t.Fatalf("POST /api/v1/stop: status %d, want 200", status)
	}
	if <-there {
		t.Error("AwaitStore = true after a stop request, want false")
	}
}

// isStoreThere reports whether AwaitStore has waited for the store, and has found it.
func isStoreThere(ctx context.Context, cfg *core.Config, o Options) bool {
	there, waited := AwaitStore(ctx, cfg, o)
	return there && waited
}
