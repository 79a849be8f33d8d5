//go:build linux

package engine

import (
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"runtime"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/traffic/engine/kernel"
)

// withFewPorts moves the test's thread into a new network namespace with 64 local ports. The thread
// exits when the test ends.
func withFewPorts(t *testing.T) {
	runtime.LockOSThread()
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Skipf("no network namespace: %v", err)
	}
	if err := os.WriteFile("/proc/sys/net/ipv4/ip_local_port_range", []byte("40000 40063"), 0); err != nil {
		t.Skip(err)
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	loopback, _ := unix.NewIfreq("lo")
	loopback.SetUint16(unix.IFF_UP)
	if err := unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, loopback); err != nil {
		t.Fatal(err)
	}
}

func TestSourceAddressesMultiplyLocalPorts(t *testing.T) {
	ip := netip.MustParseAddr
	foreign := ip("192.0.2.1")
	sources := []netip.Addr{ip("127.0.0.2"), ip("::1"), foreign, ip("127.0.0.3")}
	onKernel := func(open func() (kernel.Kernel, error)) func(*testing.T, string, []netip.Addr) core.Fault {
		k, err := open()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(k.Release)
		l := &loop{kernel: k}
		return func(t *testing.T, addr string, from []netip.Addr) core.Fault {
			fd, errno := l.dialFromAny(&kernel.Target{Addr: netip.MustParseAddrPort(addr)}, from)
			if errno != 0 && errno != syscall.EINPROGRESS {
				return connectFault(errno)
			}
			t.Cleanup(func() { unix.Close(int(fd)) })
			return core.NoFault
		}
	}
	for name, dial := range map[string]func(*testing.T, string, []netip.Addr) core.Fault{
		"epoll": onKernel(func() (kernel.Kernel, error) { return kernel.Open(slog.New(slog.DiscardHandler)) }),
		"poll":  onKernel(openPlainPoll),
		"Dial": func(t *testing.T, addr string, from []netip.Addr) core.Fault {
			c, fault, err := new(Engine).Dial(t.Context(), addr, &core.PoolSettings{Source: &from}, nil)
			if err == nil {
				t.Cleanup(func() { c.Close() })
			}
			return fault
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFewPorts(t)
			for addr, c := range map[string]struct {
				from []netip.Addr
				want int
			}{"127.0.0.1:1": {nil, 64}, "127.0.0.1:2": {sources, 128}, "127.0.0.1:3": {sources, 128}, "127.0.0.1:4": {sources[1:2], 64}} {
				ln, err := net.Listen("tcp", addr)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { ln.Close() })
				got := map[core.Fault]int{}
				for range c.want + 1 {
					got[dial(t, addr, c.from)]++
				}
				if got[core.NoFault] != c.want || got[core.FaultLocal] != 1 {
					t.Errorf("dials from %v by fault: %v; want %d successes and one %v", c.from, got, c.want, core.FaultLocal)
				}
			}
		})
	}
}

func TestNodesSeeConfiguredSourceAddresses(t *testing.T) {
	p := startProxy(t, func(s *setup) {
		serveTCP(s)
		s.pool.Source = &[]netip.Addr{netip.MustParseAddr("127.0.0.2")}
	}, node(t, func(c *net.TCPConn, _ int) { c.Write([]byte(c.RemoteAddr().String())) }))
	_, br := p.dial("")
	if from, err := br.ReadString(':'); from != "127.0.0.2:" {
		t.Errorf("the node saw the source address %q, error %v; want 127.0.0.2", from, err)
	}
}

func TestServiceDoesNotSeeARemoteTCPClientAsLocalhost(t *testing.T) {
	for _, c := range []struct {
		client    string
		isService bool
		sendProxy uint8
		want      string
	}{
		{"192.0.2.1", true, 0, "127.0.0.2:"},
		{"127.0.0.1", true, 0, "127.0.0.1:"},
		{"192.0.2.1", true, 1, "127.0.0.1:"},
		{"192.0.2.1", false, 0, "127.0.0.1:"},
	} {
		p := startProxy(t, func(s *setup) {
			serveTCP(s)
			s.listener.ProxyProtocol = true
			s.listener.Trust = everywhere
			s.pool.SendProxy = c.sendProxy
		}, node(t, func(c *net.TCPConn, _ int) {
			c.Write([]byte(c.RemoteAddr().String()))
			io.Copy(io.Discard, c)
		}))
		if c.isService {
			local := &core.LocalNode{}
			local.OwnAddress.Store(new(netip.MustParseAddr("127.0.0.2")))
			p.snap.Load().Pools[0].Nodes[0].Live.Local.Store(local)
		}
		conn, br := p.dial("PROXY TCP4 " + c.client + " 198.51.100.2 12345 443\r\n")
		if from, err := br.ReadString(':'); from != c.want {
			t.Errorf("%+v: the node saw the source address %q, error %v", c, from, err)
		}
		conn.Close()
	}
}
