package main

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// netLoader is a closed-loop load generator for TLS and HTTP/2, with one goroutine per connection.
// It uses more CPU than loader, which is acceptable because only the proxy's CPU is measured and
// the proxy has its own core.
type netLoader struct {
	load   Load
	to     target
	body   []byte
	mix    *mix // nil unless the case is Realistic
	start  time.Time
	from   time.Duration // start of the measured window; earlier requests have no latency recorded
	end    time.Duration
	done   atomic.Int64
	errors atomic.Int64
	wrong  atomic.Int64
}

// netClient is one client, which uses either one persistent connection or a series of connections.
type netClient struct {
	i      int
	conn   net.Conn
	answer answer
	req    []byte
	buf    []byte
	hist   Hist
	err    error // fatal error that ends the run
}

func (l *netLoader) run(ctx context.Context) (s Sample, err error) {
	if l.load.Case.Realistic {
		l.mix = newMix(l.load.Case)
	}
	clients := make([]netClient, l.load.Case.Conns)
	for i := range clients {
		c := &clients[i]
		*c = netClient{i: i, req: request(l.load.Case, userKey(i)), buf: make([]byte, 64<<10)}
		if l.load.Case.PerRequest {
			continue
		}
		dial, cancel := context.WithTimeout(ctx, dialTimeout)
		c.conn, err = l.to.connect(dial, i)
		cancel()
		if err != nil {
			return s, fmt.Errorf("connect: %w", err)
		}
	}
	l.from = seconds(l.load.Warm)
	l.end = l.from + seconds(l.load.Seconds)
	l.start = time.Now()
	ctx, cancel := context.WithDeadline(ctx, l.start.Add(l.end+grace))
	defer cancel()
	var wg sync.WaitGroup
	for i := range clients {
		wg.Go(func() { l.client(ctx, &clients[i]) })
	}
	time.Sleep(l.from)
	n0 := l.done.Load()
	e0 := l.errors.Load()
	before, err := l.load.look(l.start)
	if err != nil {
		return s, err
	}
	time.Sleep(time.Until(l.start.Add(l.end)))
	n1 := l.done.Load()
	e1 := l.errors.Load()
	after, err := l.load.look(l.start)
	if err != nil {
		return s, err
	}
	wg.Wait()
	if l.errors.Load() > maxErrors {
		return s, fmt.Errorf("more than %d errors", maxErrors)
	}
	var hist Hist
	for i := range clients {
		if err := clients[i].err; err != nil {
			return s, err
		}
		hist.Merge(&clients[i].hist)
	}
	return between(before, after, n1-n0, e1-e0, l.wrong.Load(), &hist), nil
}

// client sends requests until the window ends.
func (l *netLoader) client(ctx context.Context, c *netClient) {
	if l.to.http2 {
		c.err = l.streams(c)
		return
	}
	for l.errors.Load() <= maxErrors {
		since := time.Since(l.start)
		if since >= l.end {
			break
		}
		err := l.once(ctx, c)
		l.count(c, since, err)
		if err != nil {
			c.hangUp()
		}
	}
	c.hangUp()
}

// once sends one request, dialing first if there is no open connection.
func (l *netLoader) once(ctx context.Context, c *netClient) (err error) {
	if c.conn == nil {
		c.conn, err = l.to.connect(ctx, c.i)
		if err != nil {
			c.conn = nil
			return err
		}
		c.conn.SetDeadline(l.start.Add(l.end + grace))
	}
	if err := ask(c.conn, &c.answer, c.req, l.body, c.buf); err != nil {
		return err
	}
	if c.answer.close || l.load.Case.PerRequest {
		c.hangUp()
	}
	return nil
}

func (c *netClient) hangUp() {
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
}

// streams keeps requests in flight on one HTTP/2 connection until the window ends. Losing the
// connection is a fatal error.
func (l *netLoader) streams(c *netClient) error {
	defer c.hangUp()
	c.conn.SetDeadline(l.start.Add(l.end + dialTimeout))
	cs := l.load.Case
	want := l.body
	if cs.GRPC {
		want = grpcMessage(want)
	}
	type call struct {
		next  func() exchange
		since time.Duration
	}
	s := newSession(c.conn, false)
	calls := map[*stream]*call{}
	send := func(st *stream) {
		e := calls[st].next()
		s.ask(st, e.request, e.want)
	}
	for i := range cs.Streams {
		st := &stream{}
		n := c.i*cs.Streams + i
		same := exchange{request2(cs, userKey(n)), want}
		calls[st] = &call{next: func() exchange { return same }}
		if l.mix != nil {
			calls[st].next = l.mix.sequence(n)
		}
		send(st)
	}
	for len(s.streams) > 0 {
		st, err := s.next()
		if err != nil {
			return fmt.Errorf("HTTP/2: %w", err)
		}
		call := calls[st]
		l.count(c, call.since, st.answered(cs.GRPC))
		call.since = time.Since(l.start)
		if call.since < l.end {
			send(st)
		}
	}
	return nil
}

// count records the outcome of a request.
func (l *netLoader) count(c *netClient, since time.Duration, err error) {
	if err == errWrong {
		l.wrong.Add(1)
	}
	if err != nil {
		l.errors.Add(1)
		return
	}
	l.done.Add(1)
	if since >= l.from {
		c.hist.Add(int64(time.Since(l.start) - since))
	}
}
