package play

// heartbeat is the interval between the messages on a link.
const heartbeat = 5

// link is a user's WebSocket. Its client sends heartbeats, and reconnects only when the connection ends.
type link struct {
	key     int
	process *process // at which it is open, or nil
}

func (w *world) openLinks() {
	for key := range w.Scene.Sockets {
		l := &link{key: key}
		w.links = append(w.links, l)
		w.after(callsFrom-1+float64(key)/float64(w.Scene.Sockets), func() { w.connect(l) })
	}
}

func (w *world) connect(l *link) {
	w.begin(&call{at: w.now, key: userAt(&w.Scene, l.key, w.now), patience: 20, dice: mix(w.Seed<<32 + uint64(len(w.tries))), link: l})
}

// reconnect follows the end of a link's connection, or of a try that has opened none.
func (w *world) reconnect(l *link) {
	l.process = nil
	w.after(1, func() { w.connect(l) })
}
