package lifecycle

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

// world simulates the clients, the program and the supervisor that drives the machine. Any event may occur between two actions.
type world struct {
	r           *rand.Rand
	m           *Machine
	now         int64
	clients     int64 // time at which clients stop arriving
	nextArrival int64
	conns       []*conn
	log         []string

	own, next  int // the program's listener, and the listener that receives new connections
	runs       bool
	frozen     bool
	listensAt  int64
	termAt     int64 // 0: no SIGTERM
	killed     bool
	graceful   bool
	keepsAlive int64 // the program's timeout for idle connections
	watched    bool
	drainSince int64
	bad        string
}

// conn is a client's connection. It sends one or more requests.
type conn struct {
	listener               int
	there                  int64 // time at which the handshake completes
	queued                 int64 // earliest time at which the program accepts it
	accepted               bool
	closed                 bool // by the program
	unread                 bool // a request or the client's FIN is unread
	gone                   bool // the client has closed it
	due                    int64
	lastReceived, lastSent int64 // times of the last byte from and to the client
}

func (c *conn) pending() bool { return !c.closed && !c.gone && (c.unread || c.due > 0) }

func (w *world) note(format string, args ...any) {
	w.log = append(w.log, fmt.Sprintf("%-14v %s", time.Duration(w.now), fmt.Sprintf(format, args...)))
}

func (w *world) fail(format string, args ...any) {
	if w.bad == "" {
		w.bad = fmt.Sprintf(format, args...)
		w.note("BAD: %s", w.bad)
	}
}

// pass advances the time by d, and runs the clients and the program meanwhile.
func (w *world) pass(d int64) {
	for end := w.now + d; ; {
		at := w.turn()
		if at == 0 || at > end {
			w.now = end
			return
		}
		w.now = max(at, w.now)
	}
}

// turn runs the events that are due, and returns the time of the next event.
func (w *world) turn() (next int64) {
	soon := func(at int64) {
		if at > w.now && (next == 0 || at < next) {
			next = at
		}
	}
	if w.now >= w.nextArrival && w.now < w.clients {
		w.arrive()
		w.nextArrival = w.now + 1 + int64(w.r.ExpFloat64()*float64([]time.Duration{time.Millisecond, time.Second, 20 * time.Second}[w.r.IntN(3)]))
	}
	if w.now < w.clients {
		soon(w.nextArrival)
	}
	for _, c := range w.conns {
		soon(c.there)
		soon(c.queued)
		if !w.runs || w.frozen || c.closed || w.m.Listened == 0 {
			continue
		}
		if !c.accepted && c.listener == w.own && c.queued <= w.now && w.termAt == 0 {
			c.accepted = true
		}
		if !c.accepted {
			continue
		}
		if c.unread && c.gone {
			c.closed = true
			continue
		}
		if c.unread {
			c.unread = false
			c.due = w.now + int64(w.r.ExpFloat64()*float64([]time.Duration{time.Microsecond, 10 * time.Millisecond, 3 * time.Second}[w.r.IntN(3)]))
		}
		if c.due > 0 && c.due <= w.now {
			c.due = 0
			c.lastSent = w.now
		}
		if idle := max(c.lastReceived, c.lastSent) + w.keepsAlive; c.due == 0 && idle <= w.now {
			c.closed = true
		} else if c.due == 0 {
			soon(idle)
		}
		soon(c.due)
	}
	return next
}

// arrive opens a new connection, or reuses or closes an idle one.
func (w *world) arrive() {
	open := slices.DeleteFunc(slices.Clone(w.conns), func(c *conn) bool { return c.closed || c.gone || !c.accepted || c.pending() })
	if len(open) > 0 && w.r.IntN(2) == 0 {
		c := open[w.r.IntN(len(open))]
		c.unread = true
		c.gone = w.r.IntN(3) == 0
		if !c.gone {
			c.lastReceived = w.now
		}
		w.note("client: again, gone %v", c.gone)
		return
	}
	there := w.now + int64(w.r.IntN(3))*int64(w.r.IntN(100))*int64(time.Millisecond)
	w.conns = append(w.conns, &conn{listener: w.next, there: there, queued: there + int64(w.r.IntN(2)*w.r.IntN(100))*int64(time.Millisecond), lastReceived: there, unread: true})
	w.note("client: new, at listener %d", w.next)
}

func (w *world) seen() (s Observed) {
	for _, c := range w.conns {
		switch {
		case c.closed:
		case c.there > w.now:
			s.Handshakes++
		case c.accepted:
			s.Open++
			s.LastByte = max(s.LastByte, c.lastReceived, c.lastSent)
			if c.lastReceived > c.lastSent {
				s.Unanswered++
			}
		case c.listener == w.own:
			s.Waiting++
		}
	}
	return s
}

// needed reports whether a connection would trigger Watch.
func (w *world) needed() bool {
	return slices.ContainsFunc(w.conns, func(c *conn) bool {
		return !c.closed && c.there <= w.now && ((!c.accepted && c.listener == w.next) || (w.runs && c.accepted && c.unread))
	})
}

func (w *world) step(e Event) {
	w.note("%T%v in %v", e, e, w.m.State)
	var looked *Observed
	for _, a := range w.m.Step(w.now, e) {
		w.pass(int64(w.r.IntN(3)) * int64(w.r.IntN(300)) * int64(time.Microsecond))
		if _, ok := a.(Log); !ok {
			w.note("  %T%v", a, a)
		}
		switch a.(type) {
		case Start:
			if w.runs {
				w.fail("Start while an instance is still running")
			}
			w.runs = true
			w.frozen = false
			w.watched = false
			w.termAt = 0
			w.listensAt = w.now + int64(w.r.IntN(500))*int64(time.Millisecond)
		case Freeze:
			w.frozen = true
		case Thaw:
			w.frozen = false
			w.watched = false
		case Watch:
			w.watched = true
		case Divert:
			w.next++
			w.watched = false
			w.drainSince = w.now
		case End:
			w.frozen = false
			w.watched = false
			w.termAt = w.now
		case Observe:
			s := w.seen()
			looked = &s
		case Kill:
			w.killed = true
		}
	}
	if looked != nil {
		w.step(*looked)
	}
}

// die ends the program, either after the machine's SIGTERM or by an external signal.
func (w *world) die(signal string) {
	early := signal == "SIGTERM" && w.now-w.drainSince < int64(drainTime)
	for _, c := range w.conns {
		if early && c.accepted && c.pending() {
			w.fail("SIGTERM interrupted a request before drainTime had passed")
		}
		if early && !c.accepted && c.listener == w.own && w.own != w.next {
			w.fail("a connection is left in a listener that no instance will accept from")
		}
		if c.accepted {
			c.closed = true
		} else if c.listener < w.next { // the supervisor forwards it to the new listener
			c.listener = w.next
		}
	}
	w.runs = false
	w.killed = false
	w.step(Ended{Instance: w.m.Instance, Signal: signal})
}

func (w *world) run() {
	operators := []Event{Wake, Sleep, Stop, Restart, Wanted{w.m.Service}}
	nextOperator := int64(w.r.IntN(60)) * int64(time.Second)
	quiet := w.clients + int64(30*time.Minute)
	for steps := 0; w.now < quiet && w.bad == ""; steps++ {
		if steps > 20_000 {
			w.fail("the machine did not settle within 20,000 steps")
		}
		switch {
		case w.runs && w.termAt > 0 && (!w.graceful || w.killed || !slices.ContainsFunc(w.conns, func(c *conn) bool { return c.accepted && c.pending() })):
			w.die("SIGTERM")
		case w.runs && w.m.State == Starting && w.now >= w.listensAt:
			w.own = w.next
			w.step(Listening{Instance: w.m.Instance, Port: w.m.Service.Port})
		case w.watched && w.needed():
			w.watched = false
			w.step(Waiting{})
		case w.m.Next > 0 && w.now >= w.m.Next:
			w.step(Tick{})
		case w.now < w.clients && w.now >= nextOperator:
			e := operators[w.r.IntN(len(operators))]
			if w.runs && w.r.IntN(4) == 0 {
				w.die("SIGKILL")
				continue
			}
			if s, ok := e.(Wanted); ok && w.r.IntN(2) == 0 {
				s.Service.Dir = fmt.Sprint(w.now)
				e = s
			}
			w.step(e)
			nextOperator = w.now + int64(w.r.IntN(60))*int64(time.Second)
		default:
			next := quiet
			for _, at := range []int64{w.turn(), w.m.Next, w.listensAt, nextOperator} {
				if at > w.now {
					next = min(next, at)
				}
			}
			w.pass(next - w.now)
		}
	}
	for _, c := range w.conns {
		if c.pending() {
			w.fail("a request was never answered")
		}
	}
}

// In any interleaving, a request is interrupted only after drainTime, and no request waits forever.
func TestNoRequestIsLostBetweenActions(t *testing.T) {
	for seed := range uint64(700) {
		r := rand.New(rand.NewPCG(seed, 1))
		pick := func(d ...time.Duration) time.Duration { return d[r.IntN(len(d))] }
		s := core.Service{ID: "shop", Port: 3000, Min: r.IntN(8) / 7, Freeze: pick(0, time.Second, 10*time.Second), Stop: pick(0, 2*time.Second, 30*time.Second)}
		w := &world{r: r, m: &Machine{}, now: 1, clients: int64(5 * time.Minute), graceful: r.IntN(2) == 0, keepsAlive: int64(pick(0, 5*time.Second, time.Hour))}
		w.step(Wanted{s})
		w.run()
		if w.bad != "" {
			for _, line := range w.log[max(0, len(w.log)-60):] {
				t.Log(line)
			}
			t.Fatalf("seed %d, service %+v: %s", seed, s, w.bad)
		}
	}
}
