package sockets

import (
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

func (p *program) observeProcess() Connections {
	p.t.Helper()
	c, err := Observe(p.port, p.process.Pid)
	if err != nil {
		p.t.Fatal(err)
	}
	return c
}

func TestClientsAtOtherSocketsCount(t *testing.T) {
	dir, err := os.MkdirTemp("", "sockets") // t.TempDir may be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	for network, address := range map[string]string{"tcp": porttest.Free(t), "unix": filepath.Join(dir, "s")} {
		p := start(t)
		control := p.dial()
		sendLine(t, control, "listen "+network+" "+address)
		if network == "tcp" {
			sendLine(t, control, "dial "+address) // a connection to itself must not count as a client
		}
		control.Close()
		waittest.For(t, "the program has no accepted connection", func() bool { return p.observeProcess().Accepted == 0 })
		c, err := net.Dial(network, address)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		sendLine(t, c, "hello")
		client := address
		if network == "tcp" {
			client = c.LocalAddr().String()
		}
		waittest.For(t, "Observe reports exactly one "+network+" client, with its address and last byte", func() bool {
			got := p.observeProcess()
			return got.Accepted == 1 && got.Latest == client && !got.LastByte.IsZero()
		})
	}
}

func TestUnsentBytesAreActivity(t *testing.T) {
	store, err := net.Listen("tcp", "127.0.0.1:0") // never reads, so the upload stalls
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	for _, transfer := range []string{"download", "upload"} {
		p := start(t)
		c := p.dial()
		sendLine(t, c, "dial "+store.Addr().String())
		fmt.Fprintln(c, transfer)
		stalled := time.Now().Add(300 * time.Millisecond) // the socket buffers fill much sooner
		waittest.For(t, "LastByte advances during the stalled "+transfer, func() bool { return p.observeProcess().LastByte.After(stalled) })
		if got := slices.Collect(maps.Values(p.observeProcess().Uploaded)); len(got) != 1 || (got[0] > 0) != (transfer == "upload") {
			t.Errorf("%s: Uploaded = %d, want one connection, with more than 0 for an upload and 0 for a download", transfer, got)
		}
	}
}

func TestKeepAliveIsSetForClients(t *testing.T) {
	p := start(t)
	sendLine(t, p.dial(), "hello")
	KeepAlive(p.port, p.process.Pid)
	probed := 0
	each(socketsOf([]int{p.process.Pid}), func(_ uint32, fd int) {
		on, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_KEEPALIVE)
		if idle, _ := unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE); on != 0 && idle == 60 {
			probed++
		}
	})
	if probed != 1 {
		t.Errorf("KeepAlive enabled probes on %d sockets, want 1 (the client's)", probed)
	}
}
