package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// openers is the number of connections opened concurrently. It is smaller than any listen
	// backlog or pool of connections to nodes.
	openers = 32
	// ioTimeout is the timeout for one dial or exchange.
	ioTimeout = 10 * time.Second
	// warmers is the number of connections opened and closed before a proxy's baseline memory is
	// read.
	warmers = 64
	// prompt is the initial response timeout in a flood. Connections that time out are read again
	// at the end.
	prompt = 100 * time.Millisecond
	// late is the total time allowed for those second reads.
	late = 2 * time.Second
)

// member is one connection of a crowd.
type member struct {
	conn   net.Conn
	answer answer
}

// crowd calls f for 0 to n-1, up to openers at a time, until a call fails. It waits for all calls
// to return.
func crowd(n int, f func(i int, buf []byte) error) error {
	var next atomic.Int64
	var failed atomic.Bool
	errs := make(chan error, openers)
	var wg sync.WaitGroup
	for range min(openers, n) {
		wg.Go(func() {
			buf := make([]byte, 64<<10)
			for i := int(next.Add(1)) - 1; i < n && !failed.Load(); i = int(next.Add(1)) - 1 {
				if err := f(i, buf); err != nil {
					failed.Store(true)
					errs <- fmt.Errorf("connection %d: %w", i, err)
					return
				}
			}
		})
	}
	wg.Wait()
	close(errs)
	return <-errs
}

// open opens n connections and performs one exchange on each.
func (l *Load) open(ctx context.Context, n int) ([]member, error) {
	ms := make([]member, n)
	err := crowd(n, func(i int, buf []byte) (err error) {
		m := &ms[i]
		dial, cancel := context.WithTimeout(ctx, ioTimeout)
		defer cancel()
		m.conn, err = l.target().connect(dial, i)
		if err != nil {
			return err
		}
		within(m.conn, ioTimeout)
		if l.Case.Upgrade {
			if err := upgrade(m.conn, request(l.Case, userKey(i))); err != nil {
				return err
			}
		}
		return l.exchange(m, i, buf)
	})
	return ms, err
}

// exchange performs the case's exchange on a connection.
func (l *Load) exchange(m *member, i int, buf []byte) error {
	within(m.conn, ioTimeout)
	if l.Case.Upgrade {
		return echo(m.conn)
	}
	return ask(m.conn, &m.answer, request(l.Case, userKey(i)), body(bodySize(l.Case.Path)), buf)
}

func hangUp(ms []member) {
	for i := range ms {
		if ms[i].conn != nil {
			ms[i].conn.Close()
		}
	}
}

// idle measures the proxy's memory per idle connection. It opens the connections, performs one
// exchange on each, and waits l.Seconds. Afterwards it checks that all connections still work.
func (l *Load) idle(ctx context.Context) (s Sample, err error) {
	ms, err := l.open(ctx, warmers)
	hangUp(ms)
	if err != nil {
		return s, err
	}
	time.Sleep(seconds(l.Warm))
	before, err := memory(l.PIDs)
	if err != nil {
		return s, err
	}
	ms, err = l.open(ctx, l.Case.Conns)
	defer func() { hangUp(ms) }()
	if err != nil {
		return s, err
	}
	time.Sleep(seconds(l.Seconds))
	after, err := memory(l.PIDs)
	if err != nil {
		return s, err
	}
	used, err := usage(l.PIDs)
	if err != nil {
		return s, err
	}
	var lost atomic.Int64
	crowd(len(ms), func(i int, buf []byte) error {
		if err := l.exchange(&ms[i], i, buf); err != nil {
			lost.Add(1)
		}
		return nil
	})
	return Sample{Requests: int64(len(ms)), Memory: float64(after-before) / float64(len(ms)), RSS: used.RSS, Errors: lost.Load()}, nil
}

// flood opens more connections than the proxy's limit, sends a request on each, and counts the
// outcomes. Connections that were served then send a second request.
func (l *Load) flood(ctx context.Context) (s Sample, err error) {
	ms := make([]member, l.Case.Conns)
	defer func() { hangUp(ms) }()
	want := body(bodySize(l.Case.Path))
	errs := make([]error, len(ms))
	crowd(len(ms), func(i int, buf []byte) error {
		m := &ms[i]
		dial, cancel := context.WithTimeout(ctx, ioTimeout)
		defer cancel()
		m.conn, errs[i] = l.target().connect(dial, i)
		if errs[i] != nil {
			return nil
		}
		within(m.conn, ioTimeout) // a request that is not sent would count as unanswered
		m.conn.SetReadDeadline(time.Now().Add(prompt))
		errs[i] = ask(m.conn, &m.answer, request(l.Case, userKey(i)), want, buf)
		return nil
	})
	limit := time.Now().Add(late)
	buf := make([]byte, 64<<10)
	for i := range ms {
		if m := &ms[i]; m.conn != nil && timedOut(errs[i]) {
			m.conn.SetDeadline(limit)
			errs[i] = readResponse(m.conn, &m.answer, want, buf)
		}
	}
	var kept atomic.Int64
	crowd(len(ms), func(i int, buf []byte) error {
		if errs[i] == nil && l.exchange(&ms[i], i, buf) == nil {
			kept.Add(1)
		}
		return nil
	})
	s.Requests = int64(len(ms))
	s.Kept = kept.Load()
	for _, err := range errs {
		switch {
		case err == nil:
			s.Served++
		case err == errRefused:
			s.Refused++
		case timedOut(err):
			s.Silent++
		case err == errWrong:
			s.Wrong++
		default:
			s.Closed++
		}
	}
	used, err := usage(l.PIDs)
	s.RSS = used.RSS
	return s, err
}

// timedOut reports whether err is a timeout, as opposed to a closed connection.
func timedOut(err error) bool {
	var ne net.Error
	return errors.As(err, &ne) && ne.Timeout()
}
