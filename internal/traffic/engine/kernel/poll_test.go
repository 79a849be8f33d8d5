package kernel

import (
	"syscall"
	"testing"
)

func TestPollTakesNoMoreSocketsThanItCanWaitFor(t *testing.T) {
	p := &poll{index: map[int32]int{}}
	for fd := range int32(maxPolled) {
		p.Watch(fd, Token{})
	}
	if errno := p.Watch(maxPolled, Token{}); errno != syscall.EMFILE {
		t.Errorf("watch beyond maxPolled = %v, want EMFILE", errno)
	}
	p.Unwatch(0)
	if errno := p.Watch(maxPolled, Token{}); errno != 0 {
		t.Errorf("watch after an unwatch = %v, want success", errno)
	}
}
