package top

import "github.com/gdamore/tcell/v2"

// gatedTty is a terminal whose input can be muted. It exists because tcell deadlocks if it is
// stopped while its input queues are full.
type gatedTty struct {
	tcell.Tty
	turn       chan struct{} // held while tcell queues input, or while muted
	delivering bool
}

func (t *gatedTty) Read(p []byte) (int, error) {
	if t.delivering {
		t.delivering = false
		<-t.turn
	}
	n, err := t.Tty.Read(p)
	if err != nil {
		return 0, err
	}
	select {
	case t.turn <- struct{}{}:
		t.delivering = true
		return n, nil
	default:
		return 0, nil
	}
}

// muted waits until tcell has queued its last input, and drops all further input while f runs.
func (t *gatedTty) muted(f func() error) error {
	t.turn <- struct{}{}
	defer func() { <-t.turn }()
	return f()
}
