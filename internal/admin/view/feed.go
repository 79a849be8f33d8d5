package view

import (
	"context"
	"encoding/json"
	"iter"
	"sync"

	"roost"
	"roost/internal/admin/api"
)

// feed is the state shared by the viewers of one pool. It exists only while there are viewers.
type feed struct {
	viewers int
	latest  *frame // nil once the pool is removed
}

// frame is one second of a feed. The full view and the delta are each encoded once, by the first
// viewer that needs them.
type frame struct {
	number   uint64
	view     *api.View
	whole    func() []byte
	change   func() []byte // delta from the previous frame; nil if there is none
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

// Follow yields event names and data until ctx is done or the pool is removed: first a full view,
// then a delta every second. A slow viewer does not block others, and gets a full view again after
// it misses a frame. Follow returns the same errors as View.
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
		var expected uint64 // frame 0 has no delta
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
	fd.viewers--
	if fd.viewers == 0 && m.feeds[id] == fd {
		delete(m.feeds, id)
	}
}

// publish gives each feed its next frame.
func (m *Monitor) publish(f *facts) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, fd := range m.feeds {
		close(fd.latest.replaced)
		// Do not use id: a feed that started before any pool existed stays with the first pool it
		// showed.
		if v, err := m.view(fd.latest.view.Pool, f); err == nil {
			fd.latest = newFrame(v, fd.latest)
		} else {
			fd.latest = nil
			delete(m.feeds, id)
		}
	}
}
