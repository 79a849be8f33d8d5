package workers

import (
	"context"
	"sync"
	"testing"
	"time"

	"roost/internal/machine/clocktest"
	"roost/internal/traffic/buffer"
	"roost/internal/traffic/compress"
)

func TestIdleWorkerReleasesItsEncoder(t *testing.T) {
	clocktest.Run(t, func(t *testing.T) {
		freed := make(chan int, 1)
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()
		p := Pool{Workers: 1, Backlog: BacklogPerWorker, Go: running.Go, Stop: ctx.Done(), Freed: func(n int) { freed <- n }}
		began := time.Now()
		p.Submit(&Job{Stream: compress.Stream{Coding: compress.Gzip}, Piece: &buffer.Buffer{B: make([]byte, 3000)}, Done: func() {}})
		if n, after := <-freed, time.Since(began); n != compress.EncoderSize || after < keepEncoderFor || after > 2*keepEncoderFor {
			t.Errorf("the idle worker freed %d bytes after %v, want %d after %v to %v", n, after, compress.EncoderSize, keepEncoderFor, 2*keepEncoderFor)
		}
	})
}
