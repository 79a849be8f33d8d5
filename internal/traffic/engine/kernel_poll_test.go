package engine

import (
	"io"
	"net"
	"runtime"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/testkit/waittest"
	"roost/internal/traffic/engine/enginetest"
	"roost/internal/traffic/engine/kernel"
)

// openPollOfMacOS makes poll on Linux behave like XNU's poll_callback, which reports a half-close, a close and a reset all as POLLHUP.
func openPollOfMacOS() (kernel.Kernel, error) {
	if runtime.GOOS != "linux" {
		return openPlainPoll()
	}
	return kernel.OpenPoll(func(fds []unix.PollFd, ms int) (int, error) {
		if slices.ContainsFunc(fds, func(f unix.PollFd) bool { return f.Events == 0 }) {
			panic("poll with an empty event mask: macOS would report nothing for this socket")
		}
		n, err := unix.Poll(fds, ms)
		for i, f := range fds {
			if f.Revents&(kernel.EvRdHup|unix.POLLHUP|unix.POLLERR) != 0 {
				fds[i].Revents = unix.POLLHUP | f.Events&unix.POLLIN
			}
		}
		return n, err
	})
}

func openPlainPoll() (kernel.Kernel, error) { return kernel.OpenPoll(unix.Poll) }

func TestPollReportsEachChangeOnceAndThenWaits(t *testing.T) {
	t.Parallel()
	for _, open := range []func() (kernel.Kernel, error){openPlainPoll, openPollOfMacOS} {
		p, err := open()
		if err != nil {
			t.Fatal(err)
		}
		defer p.Release()
		near, far := enginetest.Pair(t)
		fd, err := dupSocket(near)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close(fd)
		for _, step := range []struct {
			name string
			do   func(*net.TCPConn)
			want uint32
		}{
			{"a new socket", func(*net.TCPConn) { p.Watch(fd, kernel.Token{}) }, kernel.EvOut},
			{"unread data", func(c *net.TCPConn) { io.WriteString(c, "x") }, kernel.EvIn},
			{"a FIN after unread data", func(c *net.TCPConn) { c.CloseWrite() }, kernel.EvIn | kernel.EvRdHup},
			{"a socket that becomes writable", func(c *net.TCPConn) { io.CopyN(io.Discard, c, fillSocket(p, fd)) }, kernel.EvOut | kernel.EvRdHup},
			{"a reset", func(c *net.TCPConn) { c.SetLinger(0); c.Close() }, kernel.EvIn | kernel.EvRdHup | kernel.EvHup},
		} {
			const pause = 10 * time.Millisecond
			step.do(far)
			events := make([]kernel.Event, 2)
			waittest.For(t, "an event for "+step.name, func() bool {
				p.Wait(events, pause, false)
				return events[0].Events != 0
			})
			if events[0].Events != step.want {
				t.Fatalf("%s: events %#x, want %#x", step.name, events[0].Events, step.want)
			}
			began := time.Now()
			if n, errno := p.Wait(events, pause, false); n > 0 || (errno == 0 && time.Since(began) < pause/2) {
				t.Fatalf("%s: the second wait returned %d events after %v, want none after %v", step.name, n, time.Since(began), pause)
			}
		}
	}
}

func fillSocket(p kernel.Kernel, fd int32) (sent int64) {
	for b := make([]byte, 64<<10); ; {
		n, errno := p.Send(fd, b)
		if sent += int64(n); errno != 0 {
			return sent
		}
	}
}
