package buffer

import "slices"

// FreeList holds objects for reuse. It is LIFO, so the objects that only a burst needed stay at the
// bottom, where trim finds them.
type FreeList[T any] struct {
	items  []T
	unused int // smallest length since the last trim
}

// Get removes and returns the object that was added last. ok is false if the list is empty.
func (f *FreeList[T]) Get() (item T, ok bool) {
	last := len(f.items) - 1
	if last < 0 {
		return item, false
	}
	item, f.items[last] = f.items[last], item // leave no reference behind
	f.items = f.items[:last]
	f.unused = min(f.unused, last)
	return item, true
}

// Put adds an object, unless the list already has limit objects.
func (f *FreeList[T]) Put(item T, limit int) {
	if len(f.items) < limit {
		f.items = append(f.items, item)
	}
}

// Trim drops the objects that were not needed since the last call, and returns their number.
func (f *FreeList[T]) Trim() int {
	dropped := f.unused
	f.items = slices.Delete(f.items, 0, dropped)
	f.unused = len(f.items)
	return dropped
}

// Len returns the number of objects in the list.
func (f *FreeList[T]) Len() int { return len(f.items) }
