package roost

import (
	"io"
	"net/http"
	"sync"
)

// lentBody is a request's body during one attempt. A transport closes the body even if it could not
// connect, so lentBody postpones Close until it is known whether another attempt needs the body.
// The transport may call Read and Close after its RoundTrip has returned.
type lentBody struct {
	body io.ReadCloser

	mu     sync.Mutex // guards the fields below
	kept   bool       // no other attempt can use the body
	closed bool       // by the transport, or by takeBack
}

func (b *lentBody) Read(p []byte) (int, error) {
	b.mu.Lock()
	closed := b.closed
	b.kept = b.kept || !closed
	b.mu.Unlock()
	if closed {
		return 0, http.ErrBodyReadAfterClose
	}
	return b.body.Read(p)
}

func (b *lentBody) Close() error {
	b.mu.Lock()
	last := b.kept && !b.closed
	b.closed = true
	b.mu.Unlock()
	if last {
		return b.body.Close()
	}
	return nil
}

// takeBack ends a failed attempt. It reports whether the body is unread, and so belongs to the
// caller again.
func (b *lentBody) takeBack() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = b.closed || !b.kept
	return !b.kept
}

// handOver leaves the body to the transport, which has received a response.
func (b *lentBody) handOver() {
	b.mu.Lock()
	postponed := b.closed && !b.kept
	b.kept = true
	b.mu.Unlock()
	if postponed {
		b.body.Close()
	}
}

// responseBody calls ended when the response has been read or closed.
type responseBody struct {
	io.ReadCloser
	ended func()
}

func (b *responseBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil {
		b.ended()
	}
	return n, err
}

func (b *responseBody) Close() error {
	b.ended()
	return b.ReadCloser.Close()
}
