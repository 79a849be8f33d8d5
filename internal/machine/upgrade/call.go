package upgrade

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"syscall"
)

// Call is a request to the other process of a link, or the reply to one.
type Call struct {
	ID   uint64 `json:"id"` // random, because a link outlives the process at either end; 0 in a notification
	Body []byte `json:"body,omitempty"`
}

// AnswerFunc returns the reply to a call. It runs concurrently for calls, so that a slow one delays
// no other message. For a notification it holds up the link, which keeps those in order.
type AnswerFunc func(request []byte) []byte

// maxAnswering is the number of calls that a link handles at once.
const maxAnswering = 16

// calls holds the calls of a link that await their replies.
type calls struct {
	mu      sync.Mutex
	pending map[uint64]chan []byte
	ended   bool
}

// Call sends a request and waits for the reply. Another goroutine must be calling Receive.
func (l *Link) Call(ctx context.Context, request []byte) ([]byte, error) {
	id := rand.Uint64()
	reply := l.calls.add(id)
	defer l.calls.take(id)
	// If the other process has exited, wait until Receive has handled its last messages.
	if err := l.Send(Message{Call: &Call{id, request}}); err != nil && !errors.Is(err, syscall.EPIPE) {
		return nil, err
	}
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case body, ok := <-reply:
		if !ok {
			return nil, errLinkEnded
		}
		return body, nil
	}
}

// Notify is like Call, but expects no reply.
func (l *Link) Notify(request []byte) error { return l.Send(Message{Call: &Call{Body: request}}) }

// handleCall handles m and returns true if it is a call or a reply.
func (l *Link) handleCall(m *Message, answer AnswerFunc) bool {
	switch {
	case m.Call != nil && m.Call.ID == 0:
		if answer != nil {
			answer(m.Call.Body)
		}
	case m.Call != nil:
		l.slots <- struct{}{}
		l.answering.Go(func() {
			reply := &Call{ID: m.Call.ID}
			if answer != nil {
				reply.Body = answer(m.Call.Body)
			}
			l.Send(Message{Reply: reply}) // the caller has a timeout
			<-l.slots
		})
	case m.Reply != nil:
		if waiting := l.calls.take(m.Reply.ID); waiting != nil {
			waiting <- m.Reply.Body
		}
	}
	return m.Call != nil || m.Reply != nil
}

// add returns the channel for a reply. It is closed if the link ends first.
func (c *calls) add(id uint64) <-chan []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	reply := make(chan []byte, 1)
	if c.ended {
		close(reply)
		return reply
	}
	if c.pending == nil {
		c.pending = map[uint64]chan []byte{}
	}
	c.pending[id] = reply
	return reply
}

func (c *calls) take(id uint64) chan<- []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	reply := c.pending[id]
	delete(c.pending, id)
	return reply
}

func (c *calls) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, reply := range c.pending {
		close(reply)
	}
	c.pending = nil
	c.ended = true
}
