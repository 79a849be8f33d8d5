// Package queue carries values from the request path to one goroutine, without a lock or an allocation.
//
// Guarantee: a writer never waits. When the queue is full it is told so.
//
// Trap: a cell that is claimed and never published stops the reader for good.
package queue

import "sync/atomic"

// Queue has many writers and one reader. Init must come first.
type Queue[T any] struct {
	cells   []Cell[T]
	_       [128]byte // writers change what follows, and every request reads what lies around the queue
	claimed atomic.Uint64
	read    atomic.Uint64
	_       [128]byte
}

// Cell is the place of one value.
type Cell[T any] struct {
	Value T
	ready atomic.Bool
}

// Init makes room for size values, which must be a power of two.
func (q *Queue[T]) Init(size int) { q.cells = make([]Cell[T], size) }

// Claim returns a cell that the caller fills and publishes, or nil if there is none.
func (q *Queue[T]) Claim() *Cell[T] {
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

// Publish gives the cell to the reader.
func (c *Cell[T]) Publish() { c.ready.Store(true) }

// Len is how many cells are claimed and not read yet.
func (q *Queue[T]) Len() int {
	read := q.read.Load()
	return int(q.claimed.Load() - read)
}

// Drain gives what is published to use, one queue full at most, and reports whether that was a large part of the queue.
func (q *Queue[T]) Drain(use func(*T)) (much bool) {
	first := q.read.Load()
	for n := first; ; n++ {
		c := &q.cells[n&uint64(len(q.cells)-1)]
		if !c.ready.Load() {
			q.read.Store(n)
			return n-first > uint64(len(q.cells)/4)
		}
		use(&c.Value)
		c.Value = *new(T)
		c.ready.Store(false)
	}
}
