package moves

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
)

// takeSmall returns the small moves as sorted texts.
func (f *fleet) takeSmall() (texts []string) {
	moved, _ := f.TakeSmallMoves(100, f.names())
	for _, m := range moved {
		if m.Key == "" {
			f.t.Errorf("the move %+v has no key", m)
		}
		texts = append(texts, fmt.Sprintf("%d %s>%s %s", m.Connections, m.From, m.Node, m.Cause))
	}
	slices.Sort(texts)
	return texts
}

func TestDrainReportsEachSmallGroupOnce(t *testing.T) {
	f := fleetWith(t, layout{{3, 5, 150}, {}})
	f.groups[neighbour(f.added[0])] = 1
	f.groups[neighbour(f.added[2])] = 2
	f.disconnect(f.added[1], neighbour(f.added[0]))
	f.wait(time.Minute)
	f.setDraining(0, true)
	want(t, "moves", f.takeSmall(), []string{"0 n0000>n0001 drain", "0 n0000>n0001 drain", "2 n0000>n0001 drain", "3 n0000>n0001 drain"})
	want(t, "later moves", f.takeSmall(), nil)
}

func TestPinAndUnpinOfASmallGroupAreReported(t *testing.T) {
	for _, size := range []int{0, 7} {
		f := newFleet(t, 1, 2)
		k := f.in.Hash.Sum([]byte("vip"))
		f.groups[k] = 7
		f.count()
		f.groups[k] = size
		f.wait(time.Minute)
		home := f.owner(k)
		f.pin("vip", 1-home, size)
		want(t, "moves of the pin", f.takeSmall(), []string{fmt.Sprintf("%d n000%d>n000%d pin", size, home, 1-home)})
		f.in.Pins = nil
		f.join(0)
		want(t, "moves after the pin was removed", f.takeSmall(), []string{fmt.Sprintf("%d n000%d>n000%d pin", size, 1-home, home)})
	}
}

func TestUndoneSmallMoveIsNotReported(t *testing.T) {
	f := fleetWith(t, layout{{3}, {}})
	f.moveTo(1, f.added...)
	f.moveTo(0, f.added...)
	want(t, "moves after one was undone", f.takeSmall(), nil)
	for _, node := range []int{1, 0, 1} {
		f.moveTo(node, f.added...)
	}
	want(t, "moves after one was repeated", f.takeSmall(), []string{"3 n0000>n0001 rebalance"})
}

func TestMovesBeyondTheLimitAreCounted(t *testing.T) {
	for _, slotBits := range []uint8{core.MinSlotBits, 18} {
		f := newFleet(t, 1, 2, times(3000, 2)...)
		f.divide(slotBits)
		failed := f.loads()[0] / 2
		f.setDead(0)
		f.count()
		moved, omitted := f.TakeSmallMoves(10, f.names())
		want(t, "named and omitted moves", []int{len(moved), omitted}, []int{10, failed - 10})
	}
}
