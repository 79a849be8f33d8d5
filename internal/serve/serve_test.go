package serve

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"roost/internal/config"
	"roost/internal/core"
)

// node starts an HTTP server that counts its requests in calls, and returns its address.
func node(t *testing.T, calls *atomic.Int64) string {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		calls.Add(1)
		fmt.Fprint(w, "hello")
	}))
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

// balance starts a balancer, and returns the addresses of its listeners and a function that stops it.
func balance(t *testing.T, f config.Flags, log io.Writer) (addrs []string, stop func() error) {
	t.Helper()
	cfg, diags := config.FromFlags(f)
	if diags.Failed() {
		var b bytes.Buffer
		diags.Text(&b)
		t.Fatalf("invalid flags:\n%s", b.String())
	}
	ctx, cancel := context.WithCancel(t.Context())
	up := make(chan []core.ListenerStatus, 1)
	ended := make(chan error, 1)
	go func() {
		ended <- Run(ctx, cfg, Options{Version: "test", LogTo: log, Drain: patience,
			Listening: func(ls []core.ListenerStatus) { up <- ls }})
	}()
	var once sync.Once
	var err error
	stop = func() error {
		once.Do(func() { cancel(); err = <-ended })
		return err
	}
	t.Cleanup(func() { stop() })
	select {
	case ls := <-up:
		for _, l := range ls {
			addrs = append(addrs, l.Address)
		}
	case err := <-ended:
		ended <- err
		t.Fatalf("Run returned before the balancer was listening: %v", err)
	}
	return addrs, stop
}

func get(t *testing.T, url string) string {
	t.Helper()
	resp, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%d %s", resp.StatusCode, b)
}

func TestTenCallsOfAnIdleFunctionReachOneNode(t *testing.T) {
	t.Parallel()
	var calls [5]atomic.Int64
	var nodes []string
	for i := range calls {
		nodes = append(nodes, node(t, &calls[i]))
	}
	addrs, _ := balance(t, config.Flags{Listen: []string{"127.0.0.1:0"}, Nodes: nodes, State: "off", Admin: "off"}, t.Output())
	for range 10 {
		if got := get(t, "http://"+addrs[0]+"/r/app/hello"); got != "200 hello" {
			t.Fatalf("GET /r/app/hello = %q, want \"200 hello\"", got)
		}
	}
	reached := 0
	for i := range calls {
		if n := calls[i].Load(); n > 0 {
			reached++
			if n != 10 {
				t.Errorf("node %d got %d calls, want all 10 or none", i, n)
			}
		}
	}
	if reached != 1 {
		t.Errorf("the calls reached %d nodes, want 1", reached)
	}
}

func TestDrainFinishesRequestsAndRefusesNewConnections(t *testing.T) {
	t.Parallel()
	arrived := make(chan struct{})
	release := make(chan struct{})
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		close(arrived)
		<-release
		fmt.Fprint(w, "late")
	}))
	defer s.Close()
	addrs, stop := balance(t, config.Flags{Listen: []string{"127.0.0.1:0"}, Nodes: []string{s.Listener.Addr().String()}, State: "off", Admin: "off"}, t.Output())
	answer := make(chan string, 1)
	go func() { answer <- get(t, "http://"+addrs[0]+"/x") }()
	<-arrived
	ended := make(chan error, 1)
	go func() { ended <- stop() }()
	refused(t, addrs[0])
	close(release)
	if got := <-answer; got != "200 late" {
		t.Errorf("response while draining = %q, want \"200 late\"", got)
	}
	if err := <-ended; err != nil {
		t.Errorf("Run() = %v, want a clean shutdown", err)
	}
}

func TestStartupReportsAllErrorsAtOnce(t *testing.T) {
	t.Parallel()
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	taken := busy.Addr().String()
	log := t.TempDir() + "/access.log"
	cfg, diags := config.FromFlags(config.Flags{Listen: []string{taken}, Nodes: []string{"127.0.0.1:1"}, State: "off", Admin: "off", Access: log})
	if diags.Failed() {
		t.Fatalf("invalid flags: %v", diags)
	}
	cfg.Log.Access = t.TempDir() // passed validation, but opening a directory fails
	err = Run(t.Context(), cfg, Options{})
	if err == nil {
		t.Fatal("Run succeeded with a port in use and an unusable access log, want an error")
	}
	for _, want := range []string{"already in use", "access log"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("Run() = %v, want an error that contains %q", err, want)
		}
	}
}
