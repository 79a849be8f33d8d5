//go:build linux

package engine

import (
	"bytes"
	"cmp"
	"fmt"
	"testing"
	"time"

	"roost/internal/core/mono"
)

// idleEnd is the way in which a timedNode ends an idle connection.
type idleEnd int

const (
	closesIdle  idleEnd = iota // sends a FIN
	forgetsIdle                // sends nothing, and resets the connection on the next packet
	ignoresIdle                // drops all further packets
	closesOnUse                // closes the connection when it next receives something
)

// timedNode simulates a node with a keep-alive timeout. Its FIN takes finDelay to arrive, and a
// request that is sent meanwhile is lost.
type timedNode struct {
	*testLoop
	timeout   time.Duration
	end       idleEnd
	field     string // added to each response
	request   string // that post sends; emptyPost by default
	client    *fakeFD
	idleSince map[*fakeFD]time.Time
}

const finDelay = 150 * time.Millisecond

func newTimedNode(t *testing.T, timeout time.Duration, end idleEnd, field string) *timedNode {
	s := newTestLoop(t, func(set *setup) {
		set.pool.IdleTimeout = 55 * time.Second
		set.listener.IdleTimeout = time.Hour
		set.listener.HeadTimeout = time.Hour
	}, oneNode)
	n := &timedNode{testLoop: s, timeout: timeout, end: end, field: field, client: s.client(1<<30, ""), idleSince: map[*fakeFD]time.Time{}}
	s.kernel.step = n.step
	return n
}

func (n *timedNode) step() {
	for _, f := range n.dialled {
		if f.closed || f.eof || f.reset != 0 {
			continue
		}
		overdue := time.Duration(-1)
		if since, ok := n.idleSince[f]; ok {
			overdue = n.kernel.now.Sub(since) - n.timeout
		}
		received := len(f.out) > 0 || f.writeClosed
		switch {
		case overdue < 0 && f.writeClosed:
			f.receiveEOF()
		case overdue < 0 && bytes.HasSuffix(f.out, []byte("\r\n\r\n")):
			f.takeOutput(len(f.out))
			f.receive([]byte("HTTP/1.1 204 No Content\r\n" + n.field + "\r\n"))
			n.idleSince[f] = n.kernel.now
		case overdue < 0:
		case n.end == closesIdle && overdue >= finDelay, n.end == closesOnUse && received:
			f.receiveEOF()
		case n.end == forgetsIdle && received:
			f.receiveReset()
		}
	}
}

// post sends POSTs, each after its pause, and returns the numbers of failures and of dials.
func (n *timedNode) post(pauses ...time.Duration) (failed, dials int) {
	dials = -len(n.dialled)
	for _, pause := range pauses {
		for until := n.kernel.now.Add(pause); n.kernel.now.Before(until); {
			n.loop.wakeBy(n.loop.now.Add(min(until.Sub(n.kernel.now), finDelay/5)))
			n.loop.turn()
		}
		n.client.receive([]byte(cmp.Or(n.request, emptyPost)))
		for before := len(n.records); len(n.records) == before; {
			if n.client.closed {
				n.t.Fatal("the client's connection was closed")
			}
			n.loop.turn()
		}
		if n.last().Status != 204 {
			failed++
		}
	}
	return failed, dials + len(n.dialled)
}

// sweep returns pauses around timeout. Shorter pauses before each let the loop learn.
func sweep(timeout time.Duration) (pauses []time.Duration) {
	for offset := -200 * time.Millisecond; offset <= 300*time.Millisecond; offset += 25 * time.Millisecond {
		pauses = append(pauses, timeout/2, timeout/2, timeout/2, timeout+offset, timeout+offset)
	}
	return pauses
}

func every(pause time.Duration, times int) (pauses []time.Duration) {
	for range times {
		pauses = append(pauses, pause)
	}
	return pauses
}

func advertise(timeout time.Duration) string {
	return fmt.Sprintf("Keep-Alive: timeout=%d\r\n", timeout/time.Second)
}

func TestExpiredConnectionShowsWhetherALongPauseIsSafe(t *testing.T) {
	for end, want := range map[idleEnd]int{closesIdle: 0, forgetsIdle: 1, ignoresIdle: 1} {
		timeout := 10 * time.Second
		if end == closesIdle {
			timeout = 75 * time.Second
		}
		n := newTimedNode(t, timeout, end, "")
		n.clients(2, getRequest)
		n.post(every(time.Second/2, 120)...) // these use one connection, and the other expires
		if failed, dials := n.post(20 * time.Second); failed > 0 || dials != want {
			t.Errorf("node of kind %d: the POST after a long pause failed %d times and dialed %d times, want 0 and %d", end, failed, dials, want)
		}
	}
}

func TestRarePostsReuseAConnection(t *testing.T) {
	for name, c := range map[string]struct {
		timeout, pause time.Duration
		field          string
		dials          int
	}{
		"advertised timeout": {5 * time.Second, 3500 * time.Millisecond, advertise(5 * time.Second), 1},
		"observed timeout":   {5 * time.Second, 3 * time.Second, "", 2},
		"no timeout":         {time.Hour, 1500 * time.Millisecond, "", 2},
		"long pauses":        {75 * time.Second, 20 * time.Second, "", 2},
	} {
		n := newTimedNode(t, c.timeout, closesIdle, c.field)
		if failed, dials := n.post(every(c.pause, 12)...); failed > 0 || dials != c.dials {
			t.Errorf("%s: %d POSTs failed and %d dialed, want 0 and %d", name, failed, dials, c.dials)
		}
	}
}

func TestPostsUseIdleTimeLearnedFromGets(t *testing.T) {
	n := newTimedNode(t, time.Minute, closesIdle, "")
	for range 2 {
		n.run(8*time.Second, nil)
		n.client.receive([]byte(getRequest))
	}
	n.turns(4)
	if _, dials := n.post(every(5*time.Second, 3)...); dials != 0 {
		t.Errorf("3 POSTs after the GETs dialed %d times, want 0", dials)
	}
}

func TestPostsDoNotFailAroundTheNodesIdleTimeout(t *testing.T) {
	for _, timeout := range []time.Duration{time.Second, 2 * time.Second, 5 * time.Second} {
		for _, end := range []idleEnd{closesIdle, forgetsIdle, ignoresIdle} {
			for _, field := range []string{"", advertise(timeout)} {
				if failed, _ := newTimedNode(t, timeout, end, field).post(sweep(timeout)...); failed > 0 {
					t.Errorf("node with timeout %v, idleEnd %d and field %q: %d POSTs failed, want 0", timeout, end, field, failed)
				}
			}
		}
	}
}

func TestPostsDoNotFailAfterRestartWithShorterIdleTimeout(t *testing.T) {
	n := newTimedNode(t, time.Minute, closesIdle, "")
	n.post(every(20*time.Second, 4)...)
	n.run(19*time.Second, nil)
	for _, f := range n.dialled {
		f.receiveEOF()
	}
	n.timeout = 2 * time.Second
	if failed, _ := n.post(every(n.timeout+finDelay/3, 5)...); failed > 0 {
		t.Errorf("%d POSTs failed after the node's restart, want 0", failed)
	}
}

func TestAdvertisedTimeoutIsIgnoredAfterAnEarlierClose(t *testing.T) {
	n := newTimedNode(t, 2*time.Second, closesIdle, advertise(time.Minute))
	n.post(0, 3*time.Second)
	if failed, _ := n.post(sweep(n.timeout)...); failed > 0 {
		t.Errorf("%d POSTs failed around the node's real idle timeout, want 0", failed)
	}
}

func TestOnlyOnePostFailsIfTheNodeGivesNoSignOfItsTimeout(t *testing.T) {
	for end, field := range map[idleEnd]string{closesOnUse: "", forgetsIdle: advertise(time.Minute), ignoresIdle: advertise(time.Minute)} {
		if failed, _ := newTimedNode(t, 2*time.Second, end, field).post(every(3*time.Second, 30)...); failed != 1 {
			t.Errorf("node with idleEnd %d: %d POSTs failed, want 1", end, failed)
		}
	}
}

func TestPostAvoidsAConnectionFromBeforeAnOutage(t *testing.T) {
	n := newTimedNode(t, time.Minute, closesIdle, advertise(time.Minute))
	n.post(0)
	n.run(5*time.Second, nil)
	n.live().RecoveredAt.Store(mono.Of(n.kernel.now))
	if _, dials := n.post(every(2*time.Second, 3)...); dials != 1 {
		t.Errorf("3 POSTs after the outage dialed %d times, want 1", dials)
	}
}

func TestPUTThatIsTooLargeToRepeatAvoidsAnOldConnection(t *testing.T) {
	for _, rest := range []string{"Content-Length: 9\r\n\r\nhello\r\n\r\n", "Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n"} {
		n := newTimedNode(t, 2*time.Second, closesIdle, "")
		n.snap.Load().Pools[0].Settings.ReplayBody = 4
		n.request = "PUT / HTTP/1.1\r\nHost: h\r\n" + rest
		if failed, _ := n.post(sweep(n.timeout)...); failed > 0 {
			t.Errorf("%q: %d requests failed, want 0", n.request, failed)
		}
	}
}
