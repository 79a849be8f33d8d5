package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"
)

// room is a node that serves WebSockets and server-sent events:
//
//	/rooms/NAME   a WebSocket that echoes; the text "close CODE REASON" makes the node close it
//	/events/NAME  server-sent events, each sent only after the previous one was acknowledged
//	/ack/NAME?n=N acknowledges event N
//	/report       receives the test page's results
//	/page         the test page
//
// Several nodes can share one record of events, because the page's report may reach any of them.
type room struct {
	name   string
	record *roomEvents
}

// roomEvents records the events that rooms have received.
type roomEvents struct {
	sockets chan socket // one for each WebSocket that was opened
	closes  chan closed // one for each WebSocket that the node did not close itself
	reports chan []byte

	mu   sync.Mutex // guards acks
	acks map[string]chan int
}

type socket struct{ node, path, via string }

type closed struct {
	path string
	websocket.CloseError
}

func newRoom() *room { return &room{name: "n", record: newRoomEvents()} }

func newRoomEvents() *roomEvents {
	return &roomEvents{sockets: make(chan socket, 100), closes: make(chan closed, 100), reports: make(chan []byte, 1), acks: map[string]chan int{}}
}

// rooms starts n room nodes that share one record of events.
func rooms(t testing.TB, n int) (addrs []string, h *roomEvents) {
	t.Helper()
	h = newRoomEvents()
	for i := range n {
		addrs = append(addrs, newNode(t, &room{fmt.Sprintf("n%d", i+1), h}))
	}
	return addrs, h
}

// events is the number of events in a stream.
const events = 30

func (m *room) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Node", m.name)
	switch {
	case strings.HasPrefix(r.URL.Path, "/rooms/"):
		m.socket(w, r)
	case strings.HasPrefix(r.URL.Path, "/events/"):
		m.events(w, r)
	case strings.HasPrefix(r.URL.Path, "/ack/"):
		n, _ := strconv.Atoi(r.URL.Query().Get("n"))
		select {
		case m.record.ack(strings.TrimPrefix(r.URL.Path, "/ack/")) <- n:
		case <-r.Context().Done():
		}
	case r.URL.Path == "/report":
		buf := make([]byte, 64<<10)
		n := 0
		for err := error(nil); err == nil && n < len(buf); {
			var k int
			k, err = r.Body.Read(buf[n:])
			n += k
		}
		m.record.reports <- buf[:n]
	case r.URL.Path == "/page":
		http.ServeFile(w, r, "testdata/page.html")
	default:
		http.NotFound(w, r)
	}
}

func (h *roomEvents) ack(stream string) chan int {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.acks[stream] == nil {
		h.acks[stream] = make(chan int)
	}
	return h.acks[stream]
}

func (m *room) socket(w http.ResponseWriter, r *http.Request) {
	conn, err := websocket.Accept(w, r, &websocket.AcceptOptions{InsecureSkipVerify: true, CompressionMode: websocket.CompressionContextTakeover})
	if err != nil {
		return
	}
	defer conn.CloseNow()
	conn.SetReadLimit(8 << 20)
	m.record.sockets <- socket{m.name, r.URL.Path, r.Header.Get("Via")}
	for {
		kind, data, err := conn.Read(r.Context())
		if err != nil {
			var ce websocket.CloseError
			errors.As(err, &ce)
			m.record.closes <- closed{r.URL.Path, ce}
			return
		}
		var code websocket.StatusCode
		var reason string
		if n, _ := fmt.Sscanf(string(data[:min(len(data), 100)]), "close %d %s", &code, &reason); n == 2 {
			conn.Close(code, reason)
			return
		}
		if err := conn.Write(r.Context(), kind, data); err != nil {
			return
		}
	}
}

func (m *room) events(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/event-stream")
	acks := m.record.ack(strings.TrimPrefix(r.URL.Path, "/events/"))
	for n := range events {
		fmt.Fprintf(w, "id: %d\ndata: event %d\n\n", n, n)
		w.(http.Flusher).Flush()
		select {
		case got := <-acks:
			if got != n {
				panic(http.ErrAbortHandler)
			}
		case <-time.After(patience):
			panic(http.ErrAbortHandler)
		case <-r.Context().Done():
			return
		}
	}
}

func dialRoom(t testing.TB, url string) *websocket.Conn {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	conn, _, err := websocket.Dial(ctx, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

// A test watches this long for a move that must not happen. A pool with moves: when_needed would begin the move in that time.
const (
	plannerSteps = 3 * time.Second
	afterJoin    = 5*time.Second + plannerSteps // a new node must first stay healthy for 5 s
)
