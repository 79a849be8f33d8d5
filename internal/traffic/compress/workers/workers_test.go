package workers

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/traffic/buffer"
	"roost/internal/traffic/compress"
)

func TestIdleWorkerReleasesItsEncoder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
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

// newJob returns the last piece of a response, with n bytes.
func newJob(coding compress.Coding, n int) (job *Job, done chan struct{}) {
	done = make(chan struct{})
	return &Job{Stream: compress.Stream{Coding: coding}, Piece: &buffer.Buffer{B: make([]byte, n)}, Last: true, Done: func() { close(done) }}, done
}

func TestLoopsBorrowTheEncoderOfAnIdleWorker(t *testing.T) {
	for coding, limit := range map[compress.Coding]int{compress.Gzip: shortGzip, compress.Zstd: shortZstd} {
		synctest.Test(t, func(t *testing.T) {
			freed := make(chan int, 1)
			ctx, stop := context.WithCancel(t.Context())
			var running sync.WaitGroup
			defer running.Wait()
			defer stop()
			p := Pool{Workers: 1, Backlog: BacklogPerWorker, Go: running.Go, Stop: ctx.Done(), Freed: func(n int) { freed <- n }}
			expect := func(when string, size int, want bool) {
				t.Helper()
				job, _ := newJob(coding, size)
				if got := p.EncodeHere(job); got != want || (len(job.Piece.B) < size) != want {
					t.Errorf("%v, %s: EncodeHere = %t, and left %d of %d bytes; want %t", coding, when, got, len(job.Piece.B), size, want)
				}
			}
			expect("before the worker has an encoder", limit, false)
			job, done := newJob(coding, limit)
			p.Submit(job)
			<-done
			p.workers[0].mu.Lock()
			expect("while the worker is busy", limit, false)
			p.workers[0].mu.Unlock()
			for range 10 {
				expect("while only loops use the encoder", limit, true)
				<-time.After(keepEncoderFor / 2)
				synctest.Wait() // the worker's check for idleness may be due at the same time, and takes its lock
			}
			<-freed
			expect("after the encoder was released", limit, false)
		})
	}
}
