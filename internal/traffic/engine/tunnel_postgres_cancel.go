package engine

import (
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/proxy"
)

// One cancel request becomes a connection to each of many nodes, so it has limits of its own.
const (
	maxCancels         = 64 // requests in progress in the whole engine
	maxCancelDials     = 8  // concurrent connections of one request
	cancelNodeTimeout  = time.Second
	cancelTotalTimeout = 5 * time.Second
)

// passCancel sends a PostgreSQL cancel request to the nodes, on other goroutines. It closes the client's connection
// only after they have closed theirs, because the client then sends its next query, which must not be the one
// that is cancelled.
func (l *loop) passCancel(c *conn, snapshot *core.Snapshot) {
	e := l.engine
	tcp := l.newTCPSession(c)
	tcp.Record.Offset = l.offset
	if e.cancels.Add(1) > maxCancels {
		e.cancels.Add(-1)
		l.rejectTCP(c, tcp, tcp.RejectCancel(snapshot, &tcp.peer, c.created))
		return
	}
	targets, refusal := tcp.AcceptCancel(snapshot, &tcp.peer, l.socketAddr(c), c.created)
	if len(targets) == 0 {
		e.cancels.Add(-1)
		l.rejectTCP(c, tcp, refusal)
		return
	}
	request := slices.Clone(l.input(c))
	client := c.token()
	start := c.created
	l.freeInput(c)
	c.state = lingering
	l.arm(c, 2*cancelTotalTimeout)
	e.background.Go(func() {
		reached, err := e.cancelAtAll(targets, request)
		e.cancels.Add(-1)
		l.deliver(client, func(open bool) {
			l.report(tcp.FinishCancel(snapshot, &tcp.peer, reached, len(targets), err, start, l.now))
			l.freeTCPSession(tcp)
			if open {
				l.close(c)
			}
		})
	})
}

// cancelAtAll returns the number of targets that have taken the request, and the error of one that has not.
func (e *Engine) cancelAtAll(targets []proxy.CancelTarget, request []byte) (reached int, failure error) {
	ctx, cancel := context.WithTimeout(e.ctx, cancelTotalTimeout)
	defer cancel()
	failures := make([]error, len(targets))
	var next atomic.Int64
	var workers sync.WaitGroup
	for range min(len(targets), maxCancelDials) {
		workers.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(targets)); i = next.Add(1) - 1 {
				failures[i] = e.cancelAt(ctx, &targets[i], request)
			}
		})
	}
	workers.Wait()
	for _, err := range failures {
		if err == nil {
			reached++
		}
	}
	return reached, cmp.Or(failures...)
}

// cancelAt sends the request to one node, and waits until that closes the connection.
func (e *Engine) cancelAt(ctx context.Context, to *proxy.CancelTarget, request []byte) error {
	ctx, cancel := context.WithTimeout(ctx, cancelNodeTimeout)
	defer cancel()
	node, _, err := e.Dial(ctx, to.Addr, to.Settings, to.OffLimits)
	if err != nil {
		return err
	}
	defer node.Close()
	deadline, _ := ctx.Deadline()
	node.SetDeadline(deadline)
	if _, err := node.Write(to.Header); err != nil {
		return err
	}
	if to.Settings.TLS != nil {
		config, err := e.nodeTLS.config(to.Settings.TLS, to.Addr, "")
		if err != nil {
			return err
		}
		node = tls.Client(node, config)
	}
	if _, err := node.Write(request); err != nil {
		return err
	}
	if _, err := node.Read(make([]byte, 1)); err != io.EOF {
		return err
	}
	return nil
}
