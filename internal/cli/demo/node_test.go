package demo

import (
	"container/list"
	"testing"
	"testing/synctest"
	"time"
)

// testNode returns a node without a listener.
func testNode(capacity int) *node {
	l := newStats(10)
	l.begin(time.Now())
	return &node{cold: time.Second, capacity: capacity, stats: l, fns: map[int]*list.Element{}, lru: list.New()}
}

func TestConcurrentCallsShareOneColdStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := testNode(3)
		start := time.Now()
		if got := n.call(1).Sub(start); got != time.Second {
			t.Errorf("the first call is ready after %v, want 1s", got)
		}
		time.Sleep(400 * time.Millisecond)
		if got := n.call(1).Sub(start); got != time.Second {
			t.Errorf("a call during the cold start is ready %v after the first call, want 1s", got)
		}
		if got := n.stats.snapshot(0).Cold; got != 1 {
			t.Errorf("two overlapping calls caused %d cold starts, want 1", got)
		}
		time.Sleep(time.Second)
		if time.Until(n.call(1)) > 0 {
			t.Error("a call of a warm function is delayed, want it ready at once")
		}
	})
}

func TestLeastRecentlyUsedFunctionIsEvicted(t *testing.T) {
	n := testNode(3)
	for _, c := range []struct{ fn, cold int }{{1, 1}, {2, 2}, {3, 3}, {1, 3}, {4, 4}, {1, 4}, {3, 4}, {2, 5}, {4, 6}} {
		n.call(c.fn)
		if got := n.stats.snapshot(0).Cold; got != c.cold {
			t.Fatalf("after a call of function %d: %d cold starts, want %d", c.fn, got, c.cold)
		}
	}
	if n.warm() != 3 {
		t.Errorf("%d functions are warm, want 3, the node's capacity", n.warm())
	}
}
