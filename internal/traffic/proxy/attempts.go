package proxy

import (
	"net/netip"
	"slices"

	"roost"
	"roost/internal/format/proxyproto"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/route"
)

// Peer is what an engine knows of the client's end of a connection.
type Peer struct {
	Listener roost.ListenerID
	Addr     netip.Addr     // the client's, unmapped: from the socket, or what [Peer.ReadProxyHeader] found; invalid for unix sockets
	Port     uint16         // likewise
	To       netip.AddrPort // where the client connected to, by a PROXY header; not valid: to the socket
	TLS      bool
	HTTP2    bool // heads were translated from HTTP/2
	SNI      string
	ALPN     string // the protocol agreed on, if TLS ends here
	Version  uint16 // of TLS, as on the wire
	Resumed  bool   // the client showed Cert in an earlier connection of its TLS session
	Cert     *roost.CertNames
	TLVs     string // of the PROXY header
}

// attempts are what an Exchange and a TCPSession have in common: the client, the key, its pool, and the attempts at its
// nodes.
type attempts struct {
	Request roost.Request
	Key     roost.Key
	Pool    *roost.PoolView
	Attempt roost.Attempt
	Record  roost.Record
	Lookup  *roost.Lookup // whose URL the engine must ask about Key before the first attempt; see LookedUp

	Sent    bool // set by the engine: part of what the client sent went to the node. Choose clears it
	Carried bool // set by the engine: its route redirects at the start, but not this client

	listener *roost.ListenerView
	peer     *Peer
	scratch  []byte
	tried    roost.Tried
	fault    roost.Fault
	began    int64 // the current attempt
	keyed    bool
	program  uint8  // as KeyRule.program
	valueLen uint16 // see value
}

// begin starts with a zero x. scratch is the buffer of the one before, or nil.
func (x *attempts) begin(scratch []byte, s *roost.Snapshot, p *Peer, start int64) {
	if cap(scratch) < roost.MaxKey {
		scratch = make([]byte, 0, roost.MaxKey)
	}
	x.scratch, x.listener, x.peer = scratch, s.Listener(p.Listener), p
	x.Request.SNI, x.Request.Cert, x.Request.TLVs = p.SNI, p.Cert, p.TLVs
	x.Record.Start, x.Record.Listener, x.Record.Client, x.Record.ClientPort = start, p.Listener, p.Addr, p.Port
}

// matchRoute finds the request's route and its pool. If there is none, reply says why.
func (x *attempts) matchRoute(s *roost.Snapshot) (reply LocalReply, ok bool) {
	rt := route.Match(x.listener, &x.Request)
	switch {
	case x.listener.Retry != nil:
		return LocalReply{503, "service_unavailable", "the service behind this address can't start now"}, false
	case rt == nil && x.listener.Name == "":
		return LocalReply{503, "listener_retired", "this listener is no longer served"}, false
	case rt == nil:
		return LocalReply{404, "no_route", "no route matches this request"}, false
	}
	x.Pool = pick.Pool(s, rt)
	x.Record.Route, x.Record.Pool = rt, x.Pool.ID
	return LocalReply{}, true
}

// findKey finds the key that the route asks for. If there is no key and must be one, reply says so.
func (x *attempts) findKey(now int64) (reply LocalReply, ok bool) {
	rt := x.Record.Route
	value, index, ok := route.ExtractValue(rt, &x.Request, x.scratch, now/1e9)
	if ok {
		x.useValue(value, index)
	} else if rt.OnMissing == roost.MissingReject {
		return LocalReply{400, "key_missing", "the request has no key that its route asks for"}, false
	}
	return LocalReply{}, true
}

// useValue sets the key from a value at the start of scratch. index is that of the key program that yielded the value, or -1.
func (x *attempts) useValue(value []byte, index int) {
	key := value
	if index >= 0 {
		program := &x.Record.Route.Keys[index]
		if program.Lookup != nil && program.Lookup.URL != "" {
			x.Lookup = program.Lookup
		} else {
			x.valueLen, x.program = uint16(len(value)), uint8(index+1)
		}
		if group := route.ListedGroup(program, value); group != "" {
			key = append(value[len(value):], group...) // in scratch, after the value
		}
	}
	x.Key, x.Record.Key, x.keyed = roost.Key{Bytes: key}, key, true
}

// value returns what the key program yielded, before its look_up file was applied.
func (x *attempts) value() []byte { return x.scratch[:x.valueLen] }

// LookedUp makes group the key, unless it is empty. After an error no node is known to be the right one, and reply says so.
func (x *attempts) LookedUp(group string, err error) (reply LocalReply, ok bool) {
	if err != nil {
		x.Record.Cause = err.Error()
		return LocalReply{503, "lookup_failed", "the group of this key can't be looked up now"}, false
	}
	if group != "" {
		x.Key = roost.Key{Bytes: append(x.scratch[:0], group...)}
		x.Record.Key = x.Key.Bytes
	}
	return LocalReply{}, true
}

func (x *attempts) choose(rnd uint64, now int64) roost.Refusal {
	var k *roost.Key
	if x.keyed {
		k = &x.Key
	}
	a, refused := pick.Begin(x.Pool, k, &x.tried, rnd, now)
	if refused != roost.NotRefused {
		return refused
	}
	if a.Port = x.Record.Route.Port; a.Port != "" {
		a.Addr = x.Pool.Nodes[a.Node].AddrOf(a.Port)
	}
	x.Attempt, x.Sent, x.began, x.fault = a, false, now, roost.NoFault
	r := &x.Record
	r.Node, r.Via, r.Why, r.Tries = a.ID, "", a.Why, x.tried.N
	if a.Via != nil {
		r.Via = a.Via.Member
	}
	r.Spilled = r.Spilled || a.Why == roost.WhySpill || a.Why == roost.WhyLeast
	r.Panic = r.Panic || a.Why == roost.WhyPanic
	return roost.NotRefused
}

// Refresh goes on with a later snapshot. It may be called before Choose. If the pool is gone from it, the old one is
// used.
func (x *attempts) Refresh(s *roost.Snapshot) {
	for i := range s.Pools {
		if p := &s.Pools[i]; p.ID == x.Pool.ID {
			translateTried(&x.tried, x.Pool, p)
			x.Pool = p
			x.Key.Hash = 0 // the table may have another hash key
			return
		}
	}
}

// translateTried makes t, the nodes that were tried, refer to the node list of another snapshot. Nodes are recognised
// by their counters.
func translateTried(t *roost.Tried, from, to *roost.PoolView) {
	if from.Table == to.Table {
		return
	}
	for i, ref := range t.Refs[:t.N] {
		if ref == roost.NoNode {
			continue
		}
		t.Refs[i] = roost.NodeRef(len(to.Nodes)) // no node: it is gone, perhaps since the last snapshot
		if int(ref) >= len(from.Nodes) {
			continue
		}
		live := from.Nodes[ref].Live
		if at := slices.IndexFunc(to.Nodes, func(n roost.NodeView) bool { return n.Live == live }); at >= 0 {
			t.Refs[i] = roost.NodeRef(at)
		}
	}
}

// OutOfResources returns the reply when this balancer can't make an attempt.
func (x *attempts) OutOfResources() LocalReply {
	x.fault, x.Record.Fault = roost.FaultLocal, roost.FaultLocal
	return faultReply(x.fault)
}

// Abandon ends an attempt of which nothing is known, because the engine failed or hands it off.
func (x *attempts) Abandon() {
	if x.Attempt.Live != nil && !x.Attempt.Ended {
		pick.Release(&x.Attempt)
	}
}

// AppendProxy appends the PROXY header for a new connection to the node, if the pool wants one. local is the address
// that the client has connected to. Such a connection must not be used for another client.
//
// Version 2 also says what is known of the client's TLS, and has the TLVs of the header that came in, except for those
// that are about that header or host alone.
func (x *attempts) AppendProxy(dst []byte, local netip.AddrPort) []byte {
	version := x.Pool.Settings.SendProxy
	if version == 0 {
		return dst
	}
	p := x.peer
	h := proxyproto.Header{Dst: local, TLVs: proxyproto.TLVs(p.TLVs)}
	if p.Addr.IsValid() {
		h.Src = netip.AddrPortFrom(p.Addr, p.Port)
	}
	if p.To.IsValid() {
		h.Dst = p.To
	}
	if version == 1 {
		return proxyproto.AppendV1(dst, &h)
	}
	authority, alpn := proxyproto.TLV{Type: proxyproto.TypeAuthority, Value: x.Request.SNI}, proxyproto.TLV{Type: proxyproto.TypeALPN, Value: p.ALPN}
	if !p.TLS {
		return proxyproto.AppendV2(dst, &h, authority, alpn)
	}
	t := proxyproto.TLS{Version: p.Version, Cert: p.Cert != nil, Resumed: p.Resumed}
	if t.Cert {
		t.CommonName = p.Cert.CommonName
	}
	return proxyproto.AppendV2(dst, &h, authority, alpn, proxyproto.SSL(t))
}

// refusalReply is for when no node may be tried.
func refusalReply(r roost.Refusal) LocalReply {
	switch r {
	case roost.RefusedFull:
		return LocalReply{503, "pool_full", "every node is at its limit of requests"}
	case roost.RefusedOwner, roost.RefusedForNow:
		return LocalReply{503, "owner_unreachable", "the only node that may serve this key is out of reach"}
	}
	return LocalReply{503, "pool_empty", "no node can take this request"}
}

// faultReply is for when a node, or this balancer, was at fault.
func faultReply(f roost.Fault) LocalReply {
	switch f {
	case roost.FaultRefused:
		return LocalReply{502, "node_refused", "the node refused the connection"}
	case roost.FaultConnect:
		return LocalReply{502, "node_unreachable", "the node could not be reached"}
	case roost.FaultResolve:
		return LocalReply{502, "node_unresolved", "the node's name did not resolve"}
	case roost.FaultForbidden:
		return LocalReply{502, "node_forbidden", "the node's address is one that is never dialled"}
	case roost.FaultTLS:
		return LocalReply{502, "node_tls", "there is no TLS with the node"}
	case roost.FaultRelay:
		return LocalReply{502, "relay_unreachable", "the node is out of reach, and so it is through another balancer"}
	case roost.FaultReset:
		return LocalReply{502, "node_reset", "the node broke the connection before it answered"}
	case roost.FaultTimeout:
		return LocalReply{504, "node_timeout", "the node did not answer in time"}
	case roost.FaultProtocol:
		return LocalReply{502, "node_protocol", "the node's answer is not valid HTTP"}
	case roost.FaultTooLarge:
		return LocalReply{502, "node_head_too_large", "the head of the node's answer is over the limit"}
	case roost.FaultLocal:
		return LocalReply{503, "out_of_resources", "this balancer is out of resources"}
	}
	return LocalReply{}
}
