package e2e

import (
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// longLink connects two hosts by a second link with a round trip time, and returns their addresses on it. Not every
// kernel has netem, so the packets pass through this process.
func (s *site) longLink(a, b *host, roundTrip time.Duration) (ipA, ipB string) {
	ipA = "10.78.0.1"
	ipB = "10.78.0.2"
	var running sync.WaitGroup
	s.t.Cleanup(running.Wait)
	ends := [2]*os.File{s.openTunnel(a, ipA), s.openTunnel(b, ipB)}
	for i, from := range ends {
		type packet struct {
			bytes []byte
			due   time.Time
		}
		line := make(chan packet, 1<<14)
		running.Go(func() {
			defer close(line)
			for buf := make([]byte, 1<<16); ; {
				n, err := from.Read(buf)
				if err != nil {
					return
				}
				line <- packet{append([]byte(nil), buf[:n]...), time.Now().Add(roundTrip / 2)}
			}
		})
		running.Go(func() {
			for p := range line {
				time.Sleep(time.Until(p.due))
				ends[1-i].Write(p.bytes)
			}
		})
	}
	return ipA, ipB
}

func (s *site) openTunnel(h *host, ip string) *os.File {
	var fd int
	var err error
	h.on(func() { fd, err = unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0) })
	if err != nil {
		missing(s.t, "cannot open a tunnel device: "+err.Error())
	}
	request, _ := unix.NewIfreq("long")
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		s.t.Fatal(err)
	}
	file := os.NewFile(uintptr(fd), "tunnel")
	s.t.Cleanup(func() { file.Close() })
	s.run("ip", "-n", h.ns, "addr", "add", ip+"/24", "dev", "long")
	s.run("ip", "-n", h.ns, "link", "set", "long", "mtu", "9000", "txqueuelen", "10000", "up")
	return file
}
