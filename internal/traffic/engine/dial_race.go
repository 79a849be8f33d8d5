package engine

import (
	"net/netip"
	"slices"
	"syscall"

	"roost/internal/core"
)

// The addresses of a host name race each other. When one has had its head start, its socket is set aside, and the next
// one is dialed too. *dialing.node is always the latest socket, and only it has a timer.

// candidate is one of the addresses of a dial.
type candidate struct {
	addr  netip.AddrPort
	aside *conn // its socket, while that is connecting beside a later one
}

// armConnect sets the timer of the latest socket.
func (l *loop) armConnect(d *dialing) {
	after := d.timeLeft(l.now)
	if d.hasUntried() {
		after = max(core.HeadStart(after), 1)
	}
	l.arm(*d.node, after)
}

// connectTimeout handles the end of a head start, or of the dial's time.
func (l *loop) connectTimeout(d *dialing) {
	switch {
	case d.confirmation == confirming:
		l.dialFailed(d, core.FaultResolve, errConnectTimeout)
	case d.hasUntried() && !d.isOverdue(l.now):
		d.addrs[d.current].aside = *d.node
		*d.node = nil
		l.dialNext(d)
	default:
		l.addrFailed(d, syscall.ETIMEDOUT)
	}
}

// resumeAside makes the last socket that was set aside the latest again, and reports whether there was one.
func (l *loop) resumeAside(d *dialing) bool {
	for i := len(d.addrs) - 1; i >= 0; i-- {
		if d.addrs[i].aside == nil {
			continue
		}
		d.resume(i)
		if d.isOverdue(l.now) {
			l.addrFailed(d, syscall.ETIMEDOUT)
		} else {
			l.armConnect(d)
		}
		return true
	}
	return false
}

func (d *dialing) resume(i int) {
	d.current = uint16(i)
	*d.node = d.addrs[i].aside
	d.addrs[i].aside = nil
}

// asideDone handles the result of a socket that was set aside.
func (l *loop) asideDone(d *dialing, node *conn, errno syscall.Errno) {
	i := slices.IndexFunc(d.addrs, func(c candidate) bool { return c.aside == node })
	if errno != 0 {
		d.addConnectError(i, errno)
		d.addrs[i].aside = nil
		l.closeUnused(node)
		return
	}
	l.closeUnused(*d.node)
	d.resume(i)
	l.endRace(d)
}

// endRace continues a dial whose socket has connected.
func (l *loop) endRace(d *dialing) {
	if d.current > 0 {
		l.reportOvertaken(d)
	}
	l.closeAside(d)
	if d.confirmation == unconfirmed && l.needsConfirmation(d) {
		l.confirmAddress(d)
		return
	}
	l.connected(d)
}

// reportOvertaken spares later dials the head starts of the addresses that have not responded.
func (l *loop) reportOvertaken(d *dialing) {
	var overtaken []netip.Addr
	for _, c := range d.addrs[:d.current] {
		if c.aside != nil {
			overtaken = append(overtaken, c.addr.Addr())
		}
	}
	if len(overtaken) > 0 {
		host, _ := core.SplitHostName(d.attempt.Addr)
		l.engine.background.Go(func() { l.engine.resolver().NoteOvertaken(host, overtaken) })
	}
}

func (l *loop) closeAside(d *dialing) {
	for i := range d.addrs {
		if c := &d.addrs[i]; c.aside != nil {
			l.closeUnused(c.aside)
			c.aside = nil
		}
	}
}

// closeUnused closes a socket on which its dial has sent nothing.
func (l *loop) closeUnused(node *conn) {
	node.exchange = nil
	node.tunnel = nil
	l.close(node)
}
