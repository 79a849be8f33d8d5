package play

import (
	"cmp"
	"strconv"

	"roost/sim/scenes/scene"
)

// A try ends with an HTTP status or with one of the first two values. A gRPC error counts as statusError.
const (
	statusLeft      = 0 // the client gave up
	statusBroken    = 1 // the balancer closed the connection
	statusSwitching = 101
	statusOK        = 200
	statusError     = 500
)

// maxPause is the longest time between two tries.
const maxPause = 1.1

// user is the client of a session.
type user struct {
	cookie   string
	process  *process // holds the session
	movedAt  float64  // when the session came to that process
	servedAt float64
}

// try is one request of a client.
type try struct {
	*call
	id      int
	user    *user // nil without sessions
	cookie  string
	holder  *process // of the session, when the try began
	server  *process // that has responded
	reached *node    // the last one that has received it
	leave   func()   // closes the client's connection

	sentAt     float64
	isRepeated bool // it has failed, and another try follows
	ended      bool
	endedAt    float64
	status     int
}

func (w *world) longestCall() float64 {
	return float64(w.Scene.Retries+1) * (w.Scene.Patience + maxPause)
}

// begin sends the next try of a call.
func (w *world) begin(c *call) {
	if c.tries == 0 {
		c.began = w.now
	}
	c.tries++
	t := &try{call: c, id: len(w.tries), sentAt: w.now}
	w.tries = append(w.tries, t)
	if w.Scene.HasSessions() {
		if w.users[c.key] == nil {
			w.users[c.key] = &user{}
		}
		t.user = w.users[c.key]
		t.cookie = t.user.cookie
		t.holder = t.user.process
	}
	w.balancers.send(t, int(c.chance(forBalancer)*float64(w.Scene.Balancers)))
	if c.beacon {
		t.ended = true // the node decides whether it succeeds
		t.status = statusOK
		t.leave()
		w.endCall(c)
		if w.observer != nil {
			w.after(c.patience, func() { w.observer.noteLoss(t) })
		}
		return
	}
	w.after(c.patience, func() {
		if !t.ended {
			w.finish(t, statusLeft, "")
			t.leave()
		}
	})
}

// finish ends a try. cookie is the value that the response sets, or empty.
func (w *world) finish(t *try, status int, cookie string) {
	if t.ended {
		return
	}
	t.ended = true
	t.endedAt = w.now
	t.status = status
	t.succeeded = status == statusOK || status == statusSwitching
	t.took = w.now - t.began
	t.isRepeated = !t.succeeded && t.tries <= w.Scene.Retries && t.downtime == 0
	if w.observer != nil {
		w.observer.tryEnded(t)
	}
	if u := t.user; u != nil && t.holder == u.process { // otherwise a concurrent call has moved the session
		u.cookie = cmp.Or(cookie, u.cookie)
		if t.succeeded && !t.server.isSpare() {
			if u.process != nil && u.process != t.server && t.at >= scene.CountsFrom {
				w.logouts++
			}
			if u.process != t.server {
				u.movedAt = w.now
			}
			u.process = t.server
			u.servedAt = w.now
		}
	}
	switch {
	case t.link != nil && t.succeeded:
		t.link.process = t.server
	case t.link != nil:
		w.reconnect(t.link)
	case t.isRepeated:
		w.after(0.1+(maxPause-0.1)*t.chance(forPause), func() { w.begin(t.call) })
	default:
		w.endCall(t.call)
	}
}

// endCall schedules the next turn of a conversation, whose user first reads the answer.
func (w *world) endCall(c *call) {
	c.ended = true
	if next := c.next; next != nil {
		w.after(next.at-c.at-w.Scene.Service, func() { w.begin(next) })
	}
}

// appendRequest appends a try as HTTP/1.1. gRPC has that form too, as it has inside Roost.
func (w *world) appendRequest(b []byte, t *try) []byte {
	size := 0
	if w.Scene.Kind == scene.Conversations {
		size = (t.turn + 1) * turnBytes
	}
	if t.post {
		b = strconv.AppendInt(append(b, "POST / HTTP/1.1\r\nContent-Length: "...), int64(size), 10)
	} else {
		b = append(b, "GET / HTTP/1.1"...)
	}
	b = strconv.AppendInt(append(b, "\r\nHost: app\r\nX-Try: "...), int64(t.id), 10)
	if t.link != nil {
		b = append(b, "\r\nConnection: upgrade\r\nUpgrade: websocket"...)
	}
	if w.Scene.GRPC {
		b = append(b, "\r\nContent-Type: application/grpc\r\nTE: trailers"...)
	}
	switch {
	case t.cookie != "":
		b = append(append(b, "\r\nCookie: lb="...), t.cookie...)
	case w.Scene.Kind != scene.Cookie && t.key != noKey:
		b = strconv.AppendUint(append(b, "\r\nX-Key: "...), w.keyName(t.key), 36)
	}
	return append(append(b, "\r\n\r\n"...), make([]byte, size)...)
}

func (w *world) keyName(key int) uint64 { return mix(mix(w.Seed)+uint64(key)) >> 16 }
