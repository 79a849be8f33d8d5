//go:build linux

package kernel

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func TestRingBatchesWritesAndReadsInOneSyscall(t *testing.T) {
	for _, ringed := range []bool{true, false} {
		t.Run(fmt.Sprint("ring ", ringed), func(t *testing.T) {
			s, err := openEpoll()
			if err != nil {
				t.Fatal(err)
			}
			defer s.Release()
			if !ringed && s.ring != nil {
				s.ring.close()
				s.ring = nil
			}
			if ringed && s.ring == nil {
				t.Skip("io_uring is unavailable or not permitted")
			}
			// Three socket pairs: one writable, one full, and one closed by its peer.
			var ends [3][2]int32
			for i := range ends {
				fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
				if err != nil {
					t.Fatal(err)
				}
				ends[i] = [2]int32{int32(fds[0]), int32(fds[1])}
				defer unix.Close(fds[0])
				if i < 2 {
					defer unix.Close(fds[1])
				}
			}
			for errno := syscall.Errno(0); errno == 0; {
				_, errno = s.Send(ends[1][0], make([]byte, 4096))
			}
			s.Close(ends[2][1])
			const closed = 1 << 20 // not an open descriptor

			for round := range 3 * MaxBatch { // the ring's queues wrap around more than once
				message := fmt.Appendf(nil, "round %d", round)
				var all []Op
				for range 3 {
					for i := range ends {
						all = append(all, Op{FD: ends[i][0], B: message})
					}
				}
				all = append(all, Op{FD: closed, B: message}) // last: older kernels stop there
				s.SendAll(all)
				for i, p := range all {
					want := [3]syscall.Errno{0, syscall.EAGAIN, syscall.EPIPE}[i%3]
					if i == len(all)-1 {
						want = syscall.EBADF
					}
					if p.Errno != want || (want == 0 && p.N != len(message)) {
						t.Fatalf("SendAll: write %d sent %d of %d bytes with errno %v, want errno %v", i, p.N, len(message), p.Errno, want)
					}
				}

				got := make([]byte, 100)
				all = []Op{{FD: ends[0][1], B: got}, {FD: ends[1][0], B: make([]byte, 1)}, {FD: ends[2][0], B: make([]byte, 1)}, {FD: closed, B: make([]byte, 1)}}
				s.RecvAll(all)
				if !ringed {
					for i := range all {
						if all[i].Errno != syscall.EINTR {
							t.Fatalf("RecvAll without a ring: read %d has errno %v, want EINTR", i, all[i].Errno)
						}
						all[i].N, all[i].Errno = s.Recv(all[i].FD, all[i].B)
					}
				}
				for i, want := range []syscall.Errno{0, syscall.EAGAIN, 0, syscall.EBADF} {
					if all[i].Errno != want || (i == 2 && all[i].N != 0) {
						t.Fatalf("RecvAll: read %d got %d bytes with errno %v, want errno %v (and 0 bytes from the closed peer)", i, all[i].N, all[i].Errno, want)
					}
				}
				if b := got[:all[0].N]; !bytes.Equal(b, bytes.Repeat(message, 3)) {
					t.Fatalf("RecvAll read %q, want %q three times", b, message)
				}
			}
		})
	}
}

func TestLastWriteArrivesAlthoughInputIsUnread(t *testing.T) {
	s, err := openEpoll()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Release()
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	for _, size := range []int{1, 2} { // only a batch of several uses the ring
		var clients []net.Conn
		var servers []io.Closer
		var ops []Op
		for range size {
			client, err := net.Dial("tcp", ln.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			server, err := ln.AcceptTCP()
			if err != nil {
				t.Fatal(err)
			}
			client.Write([]byte("unread"))
			server.Read(make([]byte, 1)) // the rest has arrived too
			raw, _ := server.SyscallConn()
			raw.Control(func(fd uintptr) { ops = append(ops, Op{FD: int32(fd), B: bytes.Clone([]byte("bye")), Last: true}) })
			clients = append(clients, client)
			servers = append(servers, server)
		}
		s.SendAll(ops)
		for i, client := range clients {
			servers[i].Close()
			if got, _ := io.ReadAll(client); string(got) != "bye" {
				t.Errorf("batch of %d: the client received %q, want \"bye\"", size, got)
			}
		}
	}
}
