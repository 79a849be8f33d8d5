package deploy

import (
	"net"
	"os/exec"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

func (f *fixture) use(n core.NodeStatus) *core.ProxyUse {
	files := New(*f.o)
	files.targets.Store(&[]*target{f.target})
	f.known.Pools[0].Nodes = []core.NodeStatus{n}
	return files.Use(f.t.Context(), "fn", &n)
}

func TestNodeIsPendingUntilItsFileIsInForce(t *testing.T) {
	f := newFixture(t)
	f.setting.Interval = time.Hour
	f.expect("a", core.RenderInForce, "a", "a")
	f.expect("b", core.RenderPending, "a", "a")
	b := f.known.Pools[0].Nodes[0]
	if got := f.use(b).Pending; !slices.Equal(got, []string{"x"}) {
		t.Errorf("before the reload, Pending = %v, want [x]", got)
	}
	f.pace.last = f.pace.last.Add(-time.Hour)
	f.expect("b", core.RenderInForce, "b", "b")
	if got := f.use(b).Pending; got != nil {
		t.Errorf("after the reload, Pending = %v, want none", got)
	}
}

func TestOnlyTheConnectionsOfTheProgramCount(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	// connect gives a new connection to a process that runs until the test ends.
	connect := func(program ...string) {
		c, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		cmd := exec.Command(program[0], program[1:]...)
		socket, _ := c.(*net.TCPConn).File()
		defer socket.Close()
		cmd.Stdin = socket
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	}
	connect("sleep", "600")
	connect("sleep", "600")
	connect("cat")
	own, _ := net.Dial("tcp", ln.Addr().String())
	defer own.Close()
	for name, want := range map[string]int{"sleep": 2, "an invisible program": 3} {
		f := newFixture(t)
		f.setting.Name = name
		f.start()
		if got := f.use(core.NodeStatus{ID: "a", Address: ln.Addr().String(), AdminState: core.AdminDraining.String()}).Connections; got != want {
			t.Errorf("%s has %d connections, want %d", name, got, want)
		}
	}
}
