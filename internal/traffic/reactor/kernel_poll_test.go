package reactor

import (
	"io"
	"net"
	"runtime"
	"slices"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/machine/waittest"
	"roost/internal/traffic/enginetest"
)

// openPollOfMacOS has Linux answer as XNU's poll_callback would: an end is POLLHUP, whether it is half or whole, in order or not.
func openPollOfMacOS() (*poll, error) {
	p, err := openPoll()
	if err != nil || runtime.GOOS != "linux" {
		return p, err
	}
	p.call = func(fds []unix.PollFd, ms int) (int, error) {
		if slices.ContainsFunc(fds, func(f unix.PollFd) bool { return f.Events == 0 }) {
			panic("macOS says nothing of a socket for which nothing is asked")
		}
		n, err := unix.Poll(fds, ms)
		for i, f := range fds {
			if f.Revents&(pollRdHup|unix.POLLHUP|unix.POLLERR) != 0 {
				fds[i].Revents = unix.POLLHUP | f.Events&unix.POLLIN
			}
		}
		return n, err
	}
	return p, nil
}

func TestPollReportsEachChangeOnceAndThenWaits(t *testing.T) {
	t.Parallel()
	for _, open := range []func() (*poll, error){openPoll, openPollOfMacOS} {
		p, err := open()
		if err != nil {
			t.Fatal(err)
		}
		defer p.release()
		near, far := enginetest.Pair(t)
		fd, err := dupSocket(near)
		if err != nil {
			t.Fatal(err)
		}
		defer p.close(fd)
		for _, step := range []struct {
			name string
			do   func(*net.TCPConn)
			want uint32
		}{
			{"the start", func(*net.TCPConn) { p.watch(fd, token{}) }, evOut},
			{"bytes that stay unread", func(c *net.TCPConn) { io.WriteString(c, "x") }, evIn},
			{"an end behind them", func(c *net.TCPConn) { c.CloseWrite() }, evIn | evRdHup},
			{"room after that", func(c *net.TCPConn) { io.CopyN(io.Discard, c, fillSocket(p, fd)) }, evOut | evRdHup},
			{"a reset", func(c *net.TCPConn) { c.SetLinger(0); c.Close() }, evIn | evRdHup | evHup},
		} {
			const pause = 10 * time.Millisecond
			step.do(far)
			events := make([]event, 2)
			waittest.For(t, "an event for "+step.name, func() bool {
				p.wait(events, pause, false)
				return events[0].Events != 0
			})
			if events[0].Events != step.want {
				t.Fatalf("%s: events %#x, want %#x", step.name, events[0].Events, step.want)
			}
			began := time.Now()
			if n, errno := p.wait(events, pause, false); n > 0 || errno == 0 && time.Since(began) < pause/2 {
				t.Fatalf("%s: %d more events after %v", step.name, n, time.Since(began))
			}
		}
	}
}

func fillSocket(p *poll, fd int32) (sent int64) {
	for b := make([]byte, 64<<10); ; {
		n, errno := p.send(fd, b)
		if sent += int64(n); errno != 0 {
			return sent
		}
	}
}

func TestPollTakesNoMoreSocketsThanItCanWaitFor(t *testing.T) {
	p := &poll{index: map[int32]int{}}
	for fd := range int32(maxPolled) {
		p.watch(fd, token{})
	}
	if errno := p.watch(maxPolled, token{}); errno != syscall.EMFILE {
		t.Errorf("one too many: %v", errno)
	}
	p.unwatch(0)
	if errno := p.watch(maxPolled, token{}); errno != 0 {
		t.Errorf("after one has gone: %v", errno)
	}
}
