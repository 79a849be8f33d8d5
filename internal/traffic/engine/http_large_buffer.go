package engine

import "time"

// A node with few workers needs one of them for as long as it writes a response. The small buffers of conn_flow.go would
// let two slow clients stop such a site. So the node's socket gets a large buffer if the client is slow, and if that
// can free the worker.
//
// Large buffers count at their full size, and together get a sixteenth of the memory. With more, they alone could reach
// the default limit of Linux for all TCP sockets of the host (tcp_mem), which is under a tenth. A measurement would see them
// only once they have filled, which is too late in a burst of clients. An empty buffer cannot shrink, so its connection
// is closed after the response.

// largeBufferDelay is how long a response must have lasted. It keeps fast clients from costing a connection each.
const largeBufferDelay = 250 * time.Millisecond

// offerLargeBuffer is called while a response waits for its client. It returns the time after which to call it again, or 0.
func (l *loop) offerLargeBuffer(ex *exchange) time.Duration {
	if !ex.gainsFromLargeBuffer() {
		return 0
	}
	if wait := largeBufferDelay - l.now.Sub(ex.HeadAt()); wait > 0 {
		return wait
	}
	if !l.engine.reserveLargeBuffer() {
		return 0
	}
	node := ex.node
	if node.sizing == byKernel {
		l.kernel.RaiseReceiveBuffer(node.fd, grownBuffer)
	} else {
		l.kernel.GrowReceiveBuffer(node.fd, grownBuffer)
	}
	node.sizing = largeBuffer
	return 0
}

// gainsFromLargeBuffer reports whether a large buffer could let the node finish its response sooner.
func (ex *exchange) gainsFromLargeBuffer() bool {
	node := ex.node
	if ex.phase != phaseResponseBody || ex.sendingRequest() {
		return false
	}
	if node.isStream() || node.sizing == largeBuffer || node.sizing == fixedSize || !node.inflow.Begun() {
		return false
	}
	if ex.res.Length < 0 {
		return false // it may be too long, or a live stream whose data would only get older
	}
	// The node must be able to finish at once. The burst grows its send buffer to megabytes, and it can write again only
	// when a third of that is free. With a slow client, its own send timeout would expire first.
	rest := ex.res.Length - ex.ResBody.Bytes
	fitsAlready := rest <= int64(node.inflow.Level.Buffer()/2)
	return !fitsAlready && rest <= grownBuffer
}

// reserveLargeBuffer takes a large buffer if one is free, and reports whether it did. loop.release gives it back.
func (e *Engine) reserveLargeBuffer() bool {
	most := e.opts.TotalMemory / 16 / grownBuffer
	if e.transfersTight.Load() || e.largeBuffers.Load() >= most {
		return false
	}
	if e.largeBuffers.Add(1) > most { // another loop has taken the last one
		e.largeBuffers.Add(-1)
		return false
	}
	return true
}
