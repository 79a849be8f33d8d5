// Package discovertest helps tests follow a node source and check its results.
package discovertest

import (
	"context"
	"fmt"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/discover/nodelist"
	"roost/internal/testkit/waittest"
)

// resultLimit is shorter than the periodic refresh of any source, which would hide a missed event.
const resultLimit = 20 * time.Second

// Source is the same interface as discover.Source.
type Source interface {
	Follow(ctx context.Context, onAnswer func(nodelist.Answer)) error
}

// Followed is a source that is followed until the test ends, and restarted whenever it fails.
type Followed struct {
	t *testing.T

	mu     sync.Mutex
	answer string
	err    error
	fresh  chan struct{} // closed when answer or err changes
}

// Follow starts following a source.
func Follow(t *testing.T, s Source) *Followed {
	f := &Followed{t: t, fresh: make(chan struct{})}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for ctx.Err() == nil {
			err := s.Follow(ctx, func(a nodelist.Answer) { f.set(Text(a), nil) })
			f.set("", err)
			select {
			case <-time.After(10 * time.Millisecond):
			case <-ctx.Done():
			}
		}
	}()
	t.Cleanup(func() { stop(); <-ended })
	return f
}

func (f *Followed) set(answer string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.answer = answer
	f.err = err
	close(f.fresh)
	f.fresh = make(chan struct{})
}

// Await waits for the given answer, in the format of Text.
func (f *Followed) Await(when, answer string) {
	f.t.Helper()
	f.await(when, answer, func() bool { return f.err == nil && f.answer == answer })
}

// AwaitError waits for an error that contains text.
func (f *Followed) AwaitError(when, text string) {
	f.t.Helper()
	f.await(when, text, func() bool { return f.err != nil && strings.Contains(f.err.Error(), text) })
}

func (f *Followed) await(when, want string, ok func() bool) {
	f.t.Helper()
	waittest.OnChangeWithin(f.t, resultLimit, func() (string, <-chan struct{}) {
		f.mu.Lock()
		defer f.mu.Unlock()
		if ok() {
			return "", nil
		}
		return fmt.Sprintf("%s: the source returned %q, error %v; want %q", when, f.answer, f.err, want), f.fresh
	})
}

// Text formats an answer as its nodes followed by its notes.
func Text(a nodelist.Answer) string {
	var all []string
	for _, n := range nodelist.Nodes(a) {
		text := n.Addr
		if string(n.ID) != n.Addr {
			text = string(n.ID) + "=" + text
		}
		if n.Weight != 1000 {
			text += fmt.Sprintf("*%d", n.Weight)
		}
		if n.Zone != "" {
			text += "@" + n.Zone
		}
		all = append(all, text)
	}
	return strings.Join(append(all, a.Notes...), " ")
}

// StopServer stops a server that a source is following. Close alone would wait forever for an open
// watch, and after CloseClientConnections the source could start another.
func StopServer(s *httptest.Server) {
	s.Config.Close()
	s.Close()
}
