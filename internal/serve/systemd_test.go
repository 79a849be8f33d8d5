package serve

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"
)

// manager is a fake systemd that receives notifications. The test fails if none arrives within patience.
type manager struct {
	t    *testing.T
	conn *net.UnixConn
}

func manage(t *testing.T) *manager {
	t.Helper()
	path := state(t) + "/notify"
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Net: "unixgram", Name: path})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	t.Setenv("NOTIFY_SOCKET", path)
	return &manager{t, conn}
}

func (m *manager) next() string {
	m.t.Helper()
	m.conn.SetReadDeadline(time.Now().Add(patience))
	b := make([]byte, 1024)
	n, err := m.conn.Read(b)
	if err != nil {
		m.t.Fatalf("systemd received no notification: %v", err)
	}
	return string(b[:n])
}

// expect checks that the next notification starts with want.
func (m *manager) expect(want string) {
	m.t.Helper()
	if got := m.next(); !strings.HasPrefix(got, want) {
		m.t.Errorf("systemd notification = %q, want the prefix %q", got, want)
	}
}

func TestGenerationExtendsSystemdStopTimeout(t *testing.T) {
	m := manage(t)
	lb, g := startGeneration(t, "conversations", time.Hour+shortDrain)
	m.expect("READY=1")
	lb.beginShutdown()
	m.expect("STOPPING=1")
	m.expect(fmt.Sprint("EXTEND_TIMEOUT_USEC=", (shortDrain + exitTime).Microseconds()))
	m.expect(fmt.Sprint("EXTEND_TIMEOUT_USEC=", (time.Hour + exitTime).Microseconds()))
	g.finish()
}

func TestSystemdIsNotifiedOfStartReloadAndStop(t *testing.T) {
	m := manage(t)
	node, _ := echo(t, "n")
	lb := start(t, fmt.Sprintf(onePool, node), testOptions{})
	m.expect("READY=1")
	lb.Reload(t.Context(), "api", true) // a dry run sends no notification
	lb.reloaded()
	m.expect("RELOADING=1\nMONOTONIC_USEC=")
	m.expect("READY=1")
	lb.write("pools: {")
	lb.Reload(t.Context(), BySignal, false)
	m.expect("RELOADING=1")
	m.expect("READY=1") // also after a failure, or systemd would wait forever
	if err := lb.end(); err != nil {
		t.Fatal(err)
	}
	m.expect("STOPPING=1")
}
