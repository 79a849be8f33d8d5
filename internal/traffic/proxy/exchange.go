package proxy

import (
	"strings"

	"roost"
	"roost/internal/traffic/h1"
)

// Exchange is one request and its response. An engine may use it again and again: Accept makes it new.
//
// The order of calls is Accept, and for each attempt Choose, AppendRequest, HandleResponse for each head that comes,
// AppendInterim or AppendResponse, and End; at last Finish. When Accept, Choose or End says that no node will respond,
// AppendReply writes a local reply.
type Exchange struct {
	attempts

	ReqBody Flow
	ResBody Flow

	// Set by the engine. Choose clears the first three, and Sent.
	Excused     bool   // the client brought about the attempt's fault, which must not count against the node
	Reused      bool   // the connection to the node has carried another exchange
	ResetStatus uint16 // the status that stands for a reset of this request's HTTP/2 stream; 0: there was none
	Answered    bool   // part of a final response was sent to the client
	Replayable  bool   // all of the request so far can be sent again
	Uploading   bool   // the request's body is not complete yet. A 101 goes to HandleResponse only after the whole request was sent

	// DeclaredLength is the Content-Length of a response that came in HTTP/2, and is in chunks only to make room for trailers. The
	// engine sets it before AppendResponse, and Choose clears it.
	DeclaredLength int64

	// Close: the client's connection ends with this exchange. Engines may set it before AppendResponse.
	Close bool

	KeyInMessage bool   // Accept has found no key yet: see Peek
	Switched     bool   // the client's upgrade to WebSocket was answered here. Replies are close frames, and the node's 101 is dropped
	Subprotocol  string // of that answer

	Trace      *roost.Trace // nil: the exchange is not sampled; see BeginTrace
	spareTrace *roost.Trace // kept for later requests

	head     *h1.Head
	text     string
	report   report
	pool     roost.PoolView // what Pool points to once the response is forwarded
	step     roost.Step     // that followed the last attempt
	reason   h1.Reason      // with FaultClientFrames
	headAt   int64          // when the response's head came; 0: not yet
	status   uint16         // of the node's response
	interims uint8
	flags    flags
}

// flags are what is found out about a request on its way.
type flags struct {
	trusted   bool // the peer's forwarding fields are trusted
	upgrade   bool // an allowed protocol was asked for
	grpc      bool
	earlyData bool
	continued bool // 100 (Continue) was forwarded
	expect    bool // Expect: 100-continue goes to the node
	busy      bool // the node responded 503 with Retry-After: it did not start
	slow      bool // with FaultClientSlow: by its Pace
	unacked   bool // the node's machine acknowledges nothing, and health knows
	narrowed  bool // after Switched: nodes are offered Subprotocol alone
	declined  bool // after Switched: the node's response does not fit
	probed    bool // see AppendProbe
	sentAhead bool // the client has the first byte of the next status line
	noBody    bool // a HEAD request was rejected before it was parsed; its reply has no content (RFC 9110, 9.3.2)
}

// MaxInterim is how many 1xx responses an exchange may have. A node that sends more and more of them would keep every
// timeout from ending the exchange.
const MaxInterim = 16

// Accept starts an exchange with a parsed request head; text holds the bytes it was parsed from. now and start (when
// the first byte came) are in Unix nanoseconds. If ok, the exchange has a pool and a key; else reply is the response.
func (x *Exchange) Accept(s *roost.Snapshot, p *Peer, h *h1.Head, text string, start, now int64) (reply LocalReply, ok bool) {
	x.reset(s, p, start)
	x.head, x.text = h, text
	x.flags.grpc = isGRPC(h, text)
	x.ReqBody.Body = h1.RequestBody(h)
	x.ReqBody.Chunked = h.Chunked
	x.ReqBody.Limit = x.listener.Settings.MaxBody
	x.Close = x.Close || !h.Persistent() || x.listener.Retired

	r, rec := &x.Request, &x.Record
	r.Method = h.MethodName.In(text)
	r.Scheme = "http"
	if p.TLS {
		r.Scheme = "https"
	}
	r.Host = h.Host.In(text)
	if h.Form == h1.AbsoluteForm || h.Form == h1.AuthorityForm {
		r.Host = h.Authority.In(text) // wins over Host (RFC 9112, 3.2.2)
	}
	r.Target = h.Origin.In(text)
	if h.Form == h1.AsteriskForm || h.Form == h1.AuthorityForm {
		r.Target = h.Target.In(text)
	} else if r.Target == "" {
		r.Target = "/"
	}
	rec.Method, rec.Host, rec.Target, rec.Proto = r.Method, r.Host, h.Target.In(text), x.proto()

	hops, limited := x.scanFields()
	r.Client = x.findClient()
	if r.Client != p.Addr {
		rec.Client, rec.ClientPort = r.Client, 0 // the port is that of the proxy in front
	}
	switch {
	case h.Method == h1.CONNECT:
		x.Close = true // what comes next may be meant for the tunnel
		return LocalReply{501, "method_connect", "CONNECT is not supported: this is not a forward proxy"}, false
	case limited && hops == 0 && h.Method == h1.TRACE:
		return LocalReply{405, "method_trace", "TRACE is not answered here"}, false
	case limited && hops == 0:
		return LocalReply{200, "", ""}, false // OPTIONS, and we are the last recipient
	case x.listener.Settings.RedirectPort != 0 && !x.cameByHTTPS():
		return x.redirect(), false
	case x.ReqBody.Limit > 0 && h.Length > x.ReqBody.Limit:
		return LocalReply{413, "body_too_large", "request body is over the limit"}, false
	}

	x.flags.upgrade = h.Upgrade.Len() > 0 && h.Minor > 0 && x.offersUpgrade()
	x.flags.expect = h.Expect100 && h.Minor > 0 && x.ReqBody.Body.Framing != h1.NoBody

	if reply, ok = x.matchRoute(s); !ok {
		x.Close = x.Close || x.listener.Name == "" // nobody serves it any more
		return reply, false
	}
	if x.KeyInMessage = x.needsMessage(now); x.KeyInMessage {
		return LocalReply{}, true
	}
	return x.findKey(now)
}

// RejectHead starts and ends an exchange whose head is invalid. h is as much of it as was understood, or nil.
func (x *Exchange) RejectHead(s *roost.Snapshot, p *Peer, h *h1.Head, why h1.Reason, start int64) LocalReply {
	x.reset(s, p, start)
	x.Close = true
	x.flags.noBody = h != nil && h.Method == h1.HEAD
	return LocalReply{uint16(why.Status()), why.Code(), why.Error()}
}

// RejectTLS is for a client that speaks TLS to a clear-text listener. It can't read the reply as HTTP, but who looks at
// its bytes, or at the log, sees what is wrong.
func (x *Exchange) RejectTLS(s *roost.Snapshot, p *Peer, start int64) LocalReply {
	x.reset(s, p, start)
	x.Close = true
	return LocalReply{400, "tls_on_clear_text", "this listener takes clear text, and the client speaks TLS"}
}

// RejectClearText is for a client that speaks clear text to a TLS listener; first is what it has sent so far. The reply
// is in clear text, too, for people who type http:// for https://.
func (x *Exchange) RejectClearText(s *roost.Snapshot, p *Peer, first string, start int64) LocalReply {
	x.reset(s, p, start)
	x.Close = true
	x.flags.noBody = strings.HasPrefix(first, "HEAD ")
	return LocalReply{400, "clear_text_on_tls", "The plain HTTP request was sent to HTTPS port: use https://"}
}

// RejectLate is for a head that did not come in time.
func (x *Exchange) RejectLate(s *roost.Snapshot, p *Peer, start int64) LocalReply {
	x.reset(s, p, start)
	x.Close = true
	return LocalReply{408, "head_timeout", "the request head did not come in time"}
}

// RejectOverLimit is for a connection over the listener's limit.
func (x *Exchange) RejectOverLimit(s *roost.Snapshot, p *Peer, start int64) LocalReply {
	x.reset(s, p, start)
	x.Close = true
	return overLimitReply()
}

func overLimitReply() LocalReply {
	return LocalReply{503, "too_many_connections", "the listener is at its limit of connections"}
}

func (x *Exchange) reset(s *roost.Snapshot, p *Peer, start int64) {
	scratch, trace := x.scratch, x.spareTrace
	*x = Exchange{Replayable: true} // so that nothing of the last exchange stays in memory
	x.spareTrace = trace
	x.begin(scratch, s, p, start)
}

// proto returns the client's protocol, as logs have it.
func (x *Exchange) proto() string {
	switch {
	case x.peer.HTTP2:
		return "HTTP/2.0"
	case x.head.Minor == 0:
		return "HTTP/1.0"
	}
	return "HTTP/1.1"
}

// scanFields finds the fields that routes look at, Early-Data, and Max-Forwards. limited: Max-Forwards applies (RFC
// 9110, 7.6.2).
func (x *Exchange) scanFields() (hops int64, limited bool) {
	h, t, want := x.head, x.text, x.listener.Want
	if len(want) == 0 && h.Seen&(1<<h1.MaxForwards|1<<h1.EarlyData) == 0 {
		return 0, false
	}
	for i := range h.Fields {
		f := &h.Fields[i]
		switch f.ID {
		case h1.MaxForwards:
			if h.Method == h1.OPTIONS || h.Method == h1.TRACE {
				if n, ok := number(f.Value.In(t)); ok {
					hops, limited = n, true
				}
			}
		case h1.EarlyData:
			x.flags.earlyData = x.flags.earlyData || f.Value.In(t) == "1"
		}
		name := f.Name.In(t)
		for slot, w := range want {
			if len(w) == len(name) && x.Request.Has&(1<<slot) == 0 && equalFold(name, w) {
				x.Request.Want[slot] = f.Value.In(t)
				x.Request.Has |= 1 << slot
			}
		}
	}
	return hops, limited
}

// offersUpgrade reports whether the client asked for a protocol that the listener allows.
func (x *Exchange) offersUpgrade() bool {
	list := x.head.Upgrade.In(x.text)
	for list != "" {
		var token string
		token, list = cutList(list)
		if x.mayUpgrade(token) {
			return true
		}
	}
	return false
}

// mayUpgrade reports whether the listener allows a protocol. Clear-text HTTP/2 by Upgrade is never allowed: it would
// carry requests past every rule here, and RFC 9113 has dropped it.
func (x *Exchange) mayUpgrade(token string) bool {
	if token == "" || equalFold(token, "h2c") {
		return false
	}
	for _, u := range x.listener.Settings.Upgrades {
		if equalFold(token, u) {
			return true
		}
	}
	return false
}

// Choose starts the next attempt, or says why there is none. rnd is any random number.
func (x *Exchange) Choose(rnd uint64, now int64) roost.Refusal {
	x.pool.Settings = x.Pool.Settings
	refused := x.choose(rnd, now)
	if refused == roost.NotRefused {
		x.Excused, x.Reused, x.ResetStatus, x.flags.busy, x.flags.unacked = false, false, 0, false, false
		x.headAt, x.status, x.report, x.DeclaredLength = 0, 0, report{}, 0
		if x.Trace != nil {
			x.beginAttemptSpan(now)
		}
	}
	return refused
}

// Settings are a copy of the pool's, for the current attempt. The engine may change them.
func (x *Exchange) Settings() *roost.PoolSettings { return &x.pool.Settings }

// Refused returns the reply when Choose starts no attempt. If an earlier attempt failed, it is about that.
func (x *Exchange) Refused(r roost.Refusal) LocalReply {
	if x.fault != roost.NoFault {
		return x.Failed()
	}
	return refusalReply(r)
}

// Idempotent reports whether the request's method may be repeated (RFC 9110, 9.2.2).
func (x *Exchange) Idempotent() bool {
	switch x.head.Method {
	case h1.GET, h1.HEAD, h1.OPTIONS, h1.TRACE, h1.PUT, h1.DELETE:
		return true
	}
	return false
}

// HTTP2 reports whether the node is to be spoken to in HTTP/2.
func (x *Exchange) HTTP2() bool {
	switch set := &x.Pool.Settings; {
	case set.SendProxy != 0:
		return false // a connection with a PROXY header speaks for one client; HTTP/2 ones are shared
	case set.Protocol == roost.ProtocolH2C:
		return !x.flags.upgrade // HTTP/2 has no Upgrade
	case set.Protocol == roost.ProtocolHTTP1:
		return false
	}
	return x.GRPC()
}
