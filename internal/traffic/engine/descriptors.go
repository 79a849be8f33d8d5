package engine

import (
	"errors"
	"math"
	"net"
	"sync/atomic"
)

// descriptorBudget counts the sockets and pipes of all loops and keeps the total below the
// process's limit. It leaves a reserve for health checks, the admin API and files.
type descriptorBudget struct {
	open atomic.Int64

	// Thresholds, in ascending order.
	// From forStreams on, an HTTP/2 client connection gets only one node connection, like an
	// HTTP/1.1 client.
	forStreams int64
	usable     int64 // from here on, dials fail and new clients get a 503
	forReplies int64 // from here on, new clients are reset

	lingering int // refused connections that each loop may keep open

	warning warning
}

// descriptorsPerLoop is the number of descriptors that a loop itself uses: two epoll instances,
// an eventfd, a timerfd and a ring.
const descriptorsPerLoop = 5

var errDescriptors = errors.New("too few file descriptors are left")

// setLimit derives the thresholds from the process's limit. A limit of 0 means unlimited.
func (d *descriptorBudget) setLimit(limit, loops int) {
	if limit == 0 {
		limit = math.MaxInt32
	}
	reserve := min(max(limit/16, 32), 256, limit/2)
	d.usable = int64(max(limit-reserve-descriptorsPerLoop*loops, limit/2))
	d.forStreams = d.usable / 4 * 3
	d.forReplies = d.usable + int64(reserve/4)
	d.lingering = min(max(int(d.usable)/4/max(loops, 1), 1), maxRefused)
}

// descriptorsOf returns the number of descriptors that a listener uses. It may have a socket for each
// loop, and the loops hold duplicates.
func descriptorsOf(source net.Listener) int64 {
	if several, ok := source.(interface{ Sockets() []net.Listener }); ok {
		return 2 * int64(len(several.Sockets()))
	}
	return 2
}

func (d *descriptorBudget) scarce() bool { return d.open.Load() >= d.forStreams }

// mayDial reports whether a descriptor is available for the dial.
func (l *loop) mayDial(d *dialing) bool {
	fds := &l.engine.descriptors
	limit := fds.usable
	if c := d.client; c.isStream() && !d.http2 && !c.stream.isOldest() {
		limit = fds.forStreams
	}
	return fds.open.Load() < limit || l.freeDescriptor()
}

// isOldest reports whether st is the oldest open stream of its session.
func (st *stream) isOldest() bool { return len(st.session.streams) > 0 && st.session.streams[0] == st }

// freeDescriptor closes an idle node connection. If the loop has none, it logs a warning and
// returns false.
func (l *loop) freeDescriptor() bool {
	if l.idleCount > 0 {
		for _, ports := range l.idleConns {
			for _, conns := range ports {
				if len(conns.list) > 0 {
					l.close(conns.list[0])
					return true
				}
			}
		}
	}
	l.warnOfDescriptors()
	return false
}

func (l *loop) warnOfDescriptors() {
	if e := l.engine; e.descriptors.warning.due(l.now) {
		e.opts.Log.Warn("refusing requests for lack of file descriptors; raise the limit (LimitNOFILE, ulimit -n)",
			"open", e.descriptors.open.Load(), "limit", e.opts.Descriptors)
	}
}
