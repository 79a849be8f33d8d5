package warm

import "sync/atomic"

// queue has many writers and one reader. Its length is a power of two.
type queue[T any] struct {
	cells   []cell[T]
	_       [128]byte // writers change what follows, and every request reads what lies around the queue
	claimed atomic.Uint64
	read    atomic.Uint64
	_       [128]byte
}

type cell[T any] struct {
	value T
	ready atomic.Bool
}

// claim returns a cell that the caller fills and sets ready, or nil if there is none.
func (q *queue[T]) claim() *cell[T] {
	for {
		n := q.claimed.Load()
		if n >= q.read.Load()+uint64(len(q.cells)) {
			return nil
		}
		if q.claimed.CompareAndSwap(n, n+1) {
			return &q.cells[n&uint64(len(q.cells)-1)]
		}
	}
}

// drain gives what is ready to use, and reports whether that was a large part of the queue.
func (q *queue[T]) drain(use func(*T)) (much bool) {
	first := q.read.Load()
	for n := first; ; n++ {
		c := &q.cells[n&uint64(len(q.cells)-1)]
		if !c.ready.Load() {
			q.read.Store(n)
			return n-first > uint64(len(q.cells)/4)
		}
		use(&c.value)
		c.value = *new(T)
		c.ready.Store(false)
	}
}
