package choicetable

import (
	"testing"
	"unsafe"
)

func TestTableTakesFourMiB(t *testing.T) {
	table := New()
	if size := len(table.buckets)*int(unsafe.Sizeof(bucket{})) + 8*len(table.unsent); size > 4<<20+8<<10 {
		t.Errorf("a table takes %d bytes", size)
	}
}
