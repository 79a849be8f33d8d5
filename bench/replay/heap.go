package main

// heap is a min-heap of values ordered by time. It avoids container/heap, which would allocate for
// each of millions of events.
type heap[T any] []timed[T]

type timed[T any] struct {
	at    float64
	value T
}

func (h *heap[T]) push(at float64, value T) {
	*h = append(*h, timed[T]{at, value})
	s := *h
	for i := len(s) - 1; i > 0 && s[i].at < s[(i-1)/2].at; i = (i - 1) / 2 {
		s[i], s[(i-1)/2] = s[(i-1)/2], s[i]
	}
}

func (h *heap[T]) pop() timed[T] {
	s := *h
	first, last := s[0], len(s)-1
	s[0] = s[last]
	s = s[:last]
	for i, child := 0, 1; child < last; i, child = child, 2*child+1 {
		if child+1 < last && s[child+1].at < s[child].at {
			child++
		}
		if s[i].at <= s[child].at {
			break
		}
		s[i], s[child] = s[child], s[i]
	}
	*h = s
	return first
}
