package buffer

import (
	"slices"
	"testing"
)

func TestFreeListDropsOnlyUnusedObjects(t *testing.T) {
	var f FreeList[int]
	for i := range 6 {
		f.Put(i, 5)
	}
	if n := f.Trim(); n != 0 {
		t.Errorf("trim right after put dropped %d objects, want 0", n)
	}
	a, _ := f.Get()
	b, _ := f.Get()
	f.Put(b, 5)
	f.Put(a, 5)
	if n := f.Trim(); n != 3 || !slices.Equal(f.items, []int{3, 4}) {
		t.Errorf("second trim dropped %d objects and kept %v, want 3 and [3 4]", n, f.items)
	}
}

func TestFreeBlocksAreDroppedWhenUnused(t *testing.T) {
	var p Pool
	var blocks []*Buffer
	for range 50 {
		blocks = append(blocks, p.GetBlock())
	}
	for _, b := range blocks {
		p.Put(b)
	}
	for i, want := range []int{50, 0} {
		p.Trim()
		if got := len(p.free[slices.Index(bufferSizes[:], BlockSize)].items); got != want {
			t.Errorf("%d free blocks after trim %d, want %d", got, i+1, want)
		}
	}
}
