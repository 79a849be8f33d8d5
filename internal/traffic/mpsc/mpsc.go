// Package mpsc passes values from the request path to a single goroutine, without locks or
// allocations.
//
// Writers never block: Claim returns nil if the queue is full. Every claimed cell must be
// published, or the reader stalls at that cell forever.
package mpsc

import "sync/atomic"

// Queue is a bounded queue with many writers and one reader. Init must be called before use.
type Queue[T any] struct {
	cells []Cell[T]
	// The padding avoids false sharing: writers modify the counters, and every request reads the
	// memory around the queue.
	_       [128]byte
	claimed atomic.Uint64
	read    atomic.Uint64
	_       [128]byte
}

// Cell holds one value in a Queue.
type Cell[T any] struct {
	Value T
	ready atomic.Bool
}

// Init allocates room for size values. It panics unless size is a power of two.
func (q *Queue[T]) Init(size int) {
	if size <= 0 || size&(size-1) != 0 {
		panic("queue: size is not a power of two")
	}
	q.cells = make([]Cell[T], size)
}

// Claim reserves a cell, which the caller must fill and publish. It returns nil if the queue is
// full.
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

// Publish makes the cell available to the reader.
func (c *Cell[T]) Publish() { c.ready.Store(true) }

// Len returns the number of cells that have been claimed but not yet read.
func (q *Queue[T]) Len() int {
	read := q.read.Load()
	return int(q.claimed.Load() - read)
}

// Drain calls use for each published value, up to the queue's capacity. It reports whether it
// consumed more than a quarter of that capacity.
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
