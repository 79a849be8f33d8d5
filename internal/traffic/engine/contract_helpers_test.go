package engine_test

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"testing"

	. "roost/internal/traffic/engine/enginetest"
)

// recorder is a node that stores the raw bytes it receives, and sends a fixed response to each request.
type recorder struct {
	addr   string
	answer string

	mu   sync.Mutex
	took bytes.Buffer
}

func (r *recorder) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.took.Write(b)
}

// bytes returns the bytes received since the last call.
func (r *recorder) bytes() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.took.String()
	r.took.Reset()
	return s
}

func record(t testing.TB, answer string) *recorder {
	r := &recorder{answer: answer}
	r.addr = RawNode(t, func(c net.Conn, _ int) {
		br := bufio.NewReader(io.TeeReader(c, r))
		for {
			req, err := http.ReadRequest(br)
			if err != nil {
				return
			}
			if _, err = io.Copy(io.Discard, req.Body); err != nil {
				return
			}
			io.WriteString(c, r.answer)
		}
	})
	return r
}

// drip writes s in single bytes, and gives the engine a turn to read each one.
func (p *proxy) drip(to io.Writer, s string) {
	for i := range len(s) {
		if _, err := io.WriteString(to, s[i:i+1]); err != nil {
			return
		}
		p.Engine.Advance(0)
	}
}

var loopback = netip.MustParseAddr("127.0.0.1")
