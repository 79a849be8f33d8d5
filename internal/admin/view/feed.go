package view

import (
	"context"
	"encoding/json"
	"iter"
	"sync"

	"roost"
	"roost/internal/admin/api"
)

// feed is what the viewers of one pool share. It exists only while there are some.
type feed struct {
	viewers int
	latest  *frame // nil: the pool is gone
}

// frame is one second of a feed. Each of its two forms is encoded once, by the first viewer that needs it.
type frame struct {
	number   uint64
	view     *api.View
	whole    func() []byte
	change   func() []byte // from the frame before; nil: there is no such change
	replaced chan struct{}
}

func newFrame(v *api.View, before *frame) *frame {
	f := &frame{view: v, whole: encodeOnce(v), replaced: make(chan struct{})}
	if before != nil {
		f.number = before.number + 1
		if change, ok := before.view.ChangeTo(v); ok {
			f.change = encodeOnce(change)
		}
	}
	return f
}

func encodeOnce(v any) func() []byte {
	return sync.OnceValue(func() []byte {
		text, err := json.Marshal(v)
		if err != nil {
			panic(err) // all figures are finite
		}
		return text
	})
}

// Follow yields the names and data of events until ctx ends or the pool is removed: a whole view, and each second its change. A viewer
// that falls behind holds up nobody, and gets a whole view again. The error is that of View.
func (m *Monitor) Follow(ctx context.Context, id roost.PoolID) (iter.Seq2[string, []byte], error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	pool, err := m.find(id)
	if err != nil {
		return nil, err
	}
	id = pool.ID
	return func(yield func(string, []byte) bool) {
		fd := m.join(id)
		defer m.leave(id, fd)
		var expected uint64 // frame 0 has no change
		for f := m.latest(fd); f != nil; f = m.latest(fd) {
			name, data := api.EventView, f.whole
			if f.change != nil && f.number == expected {
				name, data = api.EventChange, f.change
			}
			if expected = f.number + 1; !yield(name, data()) {
				return
			}
			select {
			case <-f.replaced:
			case <-ctx.Done():
				return
			}
		}
	}, nil
}

func (m *Monitor) join(id roost.PoolID) *feed {
	f := m.gather()
	m.mu.Lock()
	defer m.mu.Unlock()
	fd := m.feeds[id]
	if fd == nil {
		fd = &feed{}
		if v, err := m.view(id, f); err == nil {
			fd.latest, m.feeds[id] = newFrame(v, nil), fd
		}
	}
	fd.viewers++
	return fd
}

func (m *Monitor) latest(fd *feed) *frame {
	m.mu.Lock()
	defer m.mu.Unlock()
	return fd.latest
}

func (m *Monitor) leave(id roost.PoolID, fd *feed) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if fd.viewers--; fd.viewers == 0 && m.feeds[id] == fd {
		delete(m.feeds, id)
	}
}

// publish gives each feed its next frame.
func (m *Monitor) publish(f *facts) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, fd := range m.feeds {
		close(fd.latest.replaced)
		if v, err := m.view(fd.latest.view.Pool, f); err == nil { // not id: a feed that began without pools stays with its first
			fd.latest = newFrame(v, fd.latest)
		} else {
			fd.latest = nil
			delete(m.feeds, id)
		}
	}
}
