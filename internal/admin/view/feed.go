package view

import (
	"context"
	"encoding/json"
	"iter"
	"sync"

	"roost/internal/admin/api"
)

// feed is the state shared by the viewers of one screen. It exists only while there are viewers.
type feed struct {
	viewers int
	latest  *frame // nil once the pool or service is removed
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

// Follow yields event names and data until ctx is done or the screen's pool or service is removed:
// first a full view, then a delta every second. A slow viewer does not block others, and gets a full
// view again after it misses a frame. Follow returns the same errors as View.
func (m *Monitor) Follow(ctx context.Context, screen api.Screen) (iter.Seq2[string, []byte], error) {
	id, err := m.resolve(screen)
	if err != nil {
		return nil, err
	}
	return func(yield func(string, []byte) bool) {
		fd := m.join(id)
		defer m.leave(id, fd)
		var expected uint64 // frame 0 has no delta
		for f := m.latest(fd); f != nil; f = m.latest(fd) {
			name := api.EventView
			data := f.whole
			if f.change != nil && f.number == expected {
				name = api.EventChange
				data = f.change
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

// resolve checks that a screen exists, and replaces the zero screen with that of the busiest pool.
func (m *Monitor) resolve(screen api.Screen) (api.Screen, error) {
	switch {
	case screen.Service != "":
		return screen, checkService(m.opts.Status().Services, screen.Service)
	case screen.Overview:
		return api.Screen{Overview: true}, nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	pool, err := m.find(screen.Pool)
	if err != nil {
		return screen, err
	}
	return api.Screen{Pool: pool.ID}, nil
}

func (m *Monitor) join(id api.Screen) *feed {
	m.opts.Activity.Note()
	f := m.gather(id)
	m.mu.Lock()
	defer m.mu.Unlock()
	fd := m.feeds[id]
	if fd == nil {
		fd = &feed{}
		if v, err := m.view(id, f); err == nil {
			fd.latest = newFrame(v, nil)
			m.feeds[id] = fd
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

func (m *Monitor) leave(id api.Screen, fd *feed) {
	m.mu.Lock()
	defer m.mu.Unlock()
	fd.viewers--
	if fd.viewers == 0 && m.feeds[id] == fd {
		delete(m.feeds, id)
	}
}

// publish gives the feeds of screens their next frame.
func (m *Monitor) publish(f *facts, screens []api.Screen) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range screens {
		fd := m.feeds[id]
		if fd == nil { // its last viewer has left
			continue
		}
		close(fd.latest.replaced)
		screen := id
		screen.Pool = fd.latest.view.Pool // a feed that started before any pool existed stays with the first pool it showed
		if v, err := m.view(screen, f); err == nil {
			fd.latest = newFrame(v, fd.latest)
		} else {
			fd.latest = nil
			delete(m.feeds, id)
		}
	}
}
