package proxy

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
	"time"

	"roost"
	"roost/internal/traffic/h1"
	"roost/internal/traffic/pick"
)

// Action is what an engine must do after a response head.
type Action uint8

const (
	Forward Action = iota // AppendResponse, then the body through ResBody
	Interim               // AppendInterim, and read the next head
	Skip                  // read the next head
	Switch                // AppendResponse, then a tunnel. The attempt has ended
	Retry                 // the node did not start. The attempt has ended; make another
	Invalid               // the node must not send this: End with FaultProtocol
	Drop                  // it does not fit to our own 101. Close the connection; End says what follows
)

// HandleResponse takes a response head of the node.
func (x *Exchange) HandleResponse(h *h1.Head, text string, now int64) Action {
	if h.Status < 200 && h.Status != 101 {
		return x.interim(h)
	}
	x.headAt, x.status = now, h.Status
	x.ResBody = Flow{Body: h1.ResponseBody(h, x.head.Method), report: &x.report, metadata: x.GRPC()}
	x.ResBody.Chunked = x.ResBody.Body.Framing == h1.ByChunks && x.head.Minor > 0
	x.flags.busy = h.Status == 503 && h.Seen.Has(h1.RetryAfter)
	if h.Seen&loadFields != 0 {
		for i := range h.Fields {
			if f := &h.Fields[i]; loadFields.Has(f.ID) {
				x.report.add(f.ID, f.Value.In(text))
			}
		}
	}
	if x.Switched {
		if action := x.switchAgain(h, text, now); action != Forward {
			return action
		}
	}
	if h.Status == 101 {
		if !x.flags.upgrade || x.Uploading || !x.askedFor(h.Upgrade.In(text)) {
			x.status = 0   // it does not count as a response
			return Invalid // the protocol was not asked for, or the request is not complete (RFC 9110, 7.8)
		}
		x.end(roost.StageDone, roost.NoFault, now)
		x.Record.Upgraded = true
		x.Close = true
		x.dropSnapshot()
		return Switch
	}
	// A body that ends with the connection can't be known to be complete. The client gets it in the same way: a last
	// chunk would claim that it is.
	x.Close = x.Close || x.Uploading || x.unframed()
	if x.retryBusy(now) {
		return Retry
	}
	x.dropSnapshot()
	return Forward
}

// retryBusy ends the attempt at a busy node if the pool retries those, and reports whether another follows.
func (x *Exchange) retryBusy(now int64) bool {
	return x.flags.busy && x.Pool.Settings.RetryOn503 != roost.RetryNone && x.end(roost.StageHead, roost.NoFault, now) == roost.StepRetry
}

// dropSnapshot lets go of the pool's table when there will be no other attempt. A response may take days, and would
// keep it in memory.
func (x *Exchange) dropSnapshot() {
	x.pool.ID, x.pool.Live = x.Pool.ID, x.Pool.Live
	x.Pool = &x.pool
}

// Shrink gives up the room for keys, once the response is being forwarded. The next request has to allocate it again.
func (x *Exchange) Shrink() {
	value, key := x.value(), x.Record.Key
	if bytes.Equal(value, key) {
		value = nil // one copy serves as both
	}
	x.scratch = slices.Concat(value, key)
	x.Record.Key = x.scratch[len(value):]
	x.Key.Bytes = x.Record.Key
}

// unframed reports whether the response's body has no framing of its own for the client.
func (x *Exchange) unframed() bool {
	f := x.ResBody.Body.Framing
	return f == h1.ByClose || f == h1.ByChunks && !x.ResBody.Chunked
}

// Unframed reports whether only the end of the connection tells the client where the body ends. Then a response that
// breaks off must end in a reset, or it would look complete.
func (x *Exchange) Unframed() bool { return x.Answered && x.unframed() }

func (x *Exchange) interim(h *h1.Head) Action {
	x.interims++
	switch {
	case x.interims > MaxInterim:
		return Invalid
	case x.Switched:
		return Skip
	case x.head.Minor == 0:
		return Skip // RFC 9110, 15.2: HTTP/1.0 has none
	case h.Status == 100 && x.flags.continued:
		return Skip // the client has it from an earlier attempt
	}
	x.flags.continued = x.flags.continued || h.Status == 100
	return Interim
}

// askedFor reports whether the client asked for the protocol that the node switched to.
func (x *Exchange) askedFor(protocol string) bool {
	if !x.mayUpgrade(protocol) {
		return false
	}
	list := x.head.Upgrade.In(x.text)
	for list != "" {
		var token string
		if token, list = cutList(list); sameFold(token, protocol) {
			return true
		}
	}
	return false
}

// AppendInterim appends a 1xx head for the client.
func (x *Exchange) AppendInterim(dst []byte, h *h1.Head, text string) []byte {
	dst = x.appendStatus(dst, h, text)
	dst = x.appendFields(dst, h, text)
	return append(dst, "\r\n"...)
}

// AppendResponse appends the response's head for the client.
func (x *Exchange) AppendResponse(dst []byte, h *h1.Head, text string, now int64) []byte {
	x.Record.Status = h.Status
	if x.Switched {
		return dst
	}
	dst = x.appendStatus(dst, h, text)
	dst = x.appendFields(dst, h, text)
	if via := x.listener.Settings.Via; via != "" {
		version := "1.1"
		if h.Minor == 0 {
			version = "1.0"
		}
		dst = x.appendVia(dst, via, version)
	}
	if x.listener.Settings.DebugHeader {
		dst = h1.AppendField(dst, "Roost-Node", string(x.Attempt.ID))
		dst = h1.AppendField(dst, "Roost-Why", x.Attempt.Why.String())
	}
	if !h.Seen.Has(h1.Date) {
		dst = appendDate(dst, now) // RFC 9110, 6.6.1: whoever forwards a response without one adds it
	}
	switch {
	case x.ResBody.Chunked:
		dst = append(dst, "Transfer-Encoding: chunked\r\n"...)
		if x.DeclaredLength > 0 && x.peer.HTTP2 && !x.GRPC() { // HTTP/2 can have both a length and trailers; a call may end early
			dst = appendLength(dst, x.DeclaredLength)
		}
	case h.Length >= 0 && h.Status != 204 && h.Status != 101: // RFC 9110, 8.6; HEAD and 304 say what GET would get
		dst = appendLength(dst, h.Length)
	}
	dst = x.appendConnection(dst, h, text)
	return append(dst, "\r\n"...)
}

// appendConnection appends the fields about the client's connection.
func (x *Exchange) appendConnection(dst []byte, h *h1.Head, text string) []byte {
	switch {
	case h.Status == 101:
		dst = append(dst, "Connection: Upgrade\r\n"...)
		return h1.AppendField(dst, "Upgrade", h.Upgrade.In(text))
	case h.Status == 426 && h.Upgrade.Len() > 0: // RFC 9110, 15.5.22: the response needs it
		dst = h1.AppendField(dst, "Upgrade", h.Upgrade.In(text))
		if x.Close {
			return append(dst, "Connection: Upgrade, close\r\n"...)
		}
		return append(dst, "Connection: Upgrade\r\n"...)
	}
	return x.appendPersistence(dst)
}

// appendPersistence appends whether the client's connection goes on, if that is not the default of its version.
func (x *Exchange) appendPersistence(dst []byte) []byte {
	switch {
	case x.Close:
		return append(dst, "Connection: close\r\n"...)
	case x.head != nil && x.head.Minor == 0:
		return append(dst, "Connection: keep-alive\r\n"...)
	}
	return dst
}

// appendStatus appends the status line, always in our version (RFC 9110, 2.5).
func (x *Exchange) appendStatus(dst []byte, h *h1.Head, text string) []byte {
	dst = x.appendVersion(dst)
	dst = strconv.AppendInt(dst, int64(h.Status), 10)
	dst = append(append(dst, ' '), h.Reason.In(text)...)
	return append(dst, "\r\n"...)
}

// appendFields appends the fields that go on to the client as they stand.
func (x *Exchange) appendFields(dst []byte, h *h1.Head, text string) []byte {
	lines, skip := h1.Lines{Text: text}, hopByHop|1<<h1.ProxyAuthenticate|loadFields
	if !x.ResBody.Chunked {
		skip |= 1 << h1.Trailer
	}
	for i := range h.Fields {
		f := &h.Fields[i]
		if !skip.Has(f.ID) && !namedInConnection(h, text, f) {
			dst = lines.Append(dst, f)
		}
	}
	return lines.Flush(dst)
}

// End ends the attempt, and says what follows: StepDone, StepRetry (Choose again) or StepFail (Failed is the reply, if
// nothing was sent to the client). cause is for operators, and may be nil. It changes nothing if HandleResponse has
// ended the attempt.
func (x *Exchange) End(stage roost.Stage, fault roost.Fault, cause error, now int64) roost.Step {
	if cause != nil {
		x.Record.Cause = cause.Error()
		x.flags.slow = cause == ErrTooSlow
		if r, ok := cause.(h1.Reason); ok && fault == roost.FaultClientFrames {
			x.reason = r
		}
	}
	x.fault, x.Record.Fault = fault, fault
	if x.Attempt.Ended {
		if fault != roost.NoFault {
			return roost.StepFail
		}
		return x.step
	}
	return x.end(stage, fault, now)
}

func (x *Exchange) end(stage roost.Stage, fault roost.Fault, now int64) roost.Step {
	until := x.headAt
	if until == 0 {
		until = now
	}
	o := roost.Outcome{Stage: stage, Fault: fault, Status: x.status, Reused: x.Reused, Sent: x.Sent,
		Answered: x.Answered, Busy: x.flags.busy, Nanos: until - x.began, Load: x.report.load}
	if o.Status == 0 && x.ResetStatus != 0 {
		o.Status = x.ResetStatus
		if x.ResetStatus < 500 {
			o.Stage = roost.StageBody // a response to this request, so no retry
		}
	}
	x.Record.NodeNanos, x.Record.Wait = o.Nanos, int64(x.report.wait)
	if x.Trace != nil {
		x.endAttemptSpan(fault, now)
	}
	if x.Excused {
		x.step = pick.FinishExcused(x.Pool, &x.Attempt, &o, x.replay(), &x.tried)
	} else {
		x.step = pick.Finish(x.Pool, &x.Attempt, &o, x.replay(), &x.tried, now)
	}
	return x.step
}

// RetryUnacked is for a node whose machine, or the balancer on the way to it, acknowledges nothing. If retry, the
// request can go to another node or another way, and the engine should End the attempt with the fault. It must make
// sure that what was sent does not arrive any more: an old PUT would overwrite a newer one. Otherwise the attempt goes
// on; ask again soon.
func (x *Exchange) RetryUnacked(s *roost.Snapshot, rnd uint64, now int64) (fault roost.Fault, retry bool) {
	if fault = roost.FaultConnect; x.Attempt.Via != nil {
		fault = roost.FaultRelay
	}
	replay := x.replay()
	if x.HTTP2() && x.head.Method != h1.GET && x.head.Method != h1.HEAD {
		replay.Idempotent = false // it shares the connection with other requests, so it can't be withdrawn
	}
	if x.Sent && x.Attempt.Via == nil && x.began < x.Attempt.Live.Back.Load() {
		// The node has sent something since then, so only the connection is dead. A firewall may have forgotten it.
		x.Reused = true
		return roost.FaultReset, !x.Answered && replay.Idempotent && replay.Replayable && !replay.EarlyData
	}
	retry = !x.Answered && x.hasAlternative(s, replay, rnd, now)
	if !retry && x.Sent && !x.flags.unacked { // a retry tells health in End
		x.flags.unacked = true
		pick.CountUnacked(x.Pool, &x.Attempt, x.began, now)
	}
	return fault, retry
}

// hasAlternative reports whether the snapshot has another node, or another way, for the request.
func (x *Exchange) hasAlternative(s *roost.Snapshot, replay roost.Replay, rnd uint64, now int64) bool {
	if limit := int64(x.Pool.Settings.HeadTimeout); limit > 0 && now-x.Record.Start > limit {
		return false // it was retried for long enough
	}
	for i := range s.Pools {
		if p := &s.Pools[i]; p.ID == x.Pool.ID {
			tried := x.tried
			translateTried(&tried, x.Pool, p)
			var k *roost.Key
			if x.keyed {
				k = &roost.Key{Bytes: x.Key.Bytes}
			}
			return pick.HasAlternative(p, &x.Attempt, k, x.Sent, replay, &tried, rnd, now)
		}
	}
	return false // its pool is gone
}

// NodeIdle returns how long the node keeps the connection open without a request, by the Keep-Alive field (RFC 2068,
// 19.7.1.1, which nothing replaced); 0: it does not say.
func NodeIdle(h *h1.Head, text string) time.Duration {
	if !h.Seen.Has(h1.KeepAlive) {
		return 0
	}
	for i := range h.Fields {
		f := &h.Fields[i]
		if f.ID != h1.KeepAlive {
			continue
		}
		list, param := f.Value.In(text), ""
		for list != "" {
			param, list = cutList(list)
			if name, v, _ := strings.Cut(param, "="); equalFold(trim(name), "timeout") {
				n, ok := number(trim(v))
				if ok && n < int64(time.Hour/time.Second) {
					return time.Duration(n) * time.Second
				}
			}
		}
	}
	return 0
}

// Finish completes the record. Its strings point into the request's bytes.
func (x *Exchange) Finish(now int64) *roost.Record {
	r := &x.Record
	r.Nanos = now - r.Start
	if !r.Upgraded { // else the Tunnel counts
		r.BytesIn = x.ReqBody.Bytes
		r.BytesOut += x.ResBody.Bytes
	}
	return r
}
