package proxy

import (
	"bytes"
	"math"
	"net/netip"
	"strings"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Tunnel is the state kept for a connection whose bytes are copied in both directions without
// parsing, possibly for weeks. It takes at most 104 bytes, plus one string with the text fields of
// its record.
//
// A tunnel counts in its node's Conns but not in InFlight, because idle connections must not make a
// node look full.
type Tunnel struct {
	Live *core.Live // the node's counters; nil if unused or finished

	route         *core.Route
	packedStrings string // concatenation of key, looked-up value (if different), host, method, target and relaying peer
	node          core.NodeID
	start         mono.Time
	client        [16]byte // as netip.Addr.As16, which is a third smaller than a netip.Addr
	hostEnd       uint32   // end of the host in packedStrings
	nodeTime      micros
	queued        micros
	wait          micros
	keyEnd        uint16 // at most core.MaxKey
	valueEnd      uint16
	port          uint16 // the client's port
	listener      core.ListenerID
	status        uint16
	why           core.Why
	tries         uint8
	methodLen     uint8 // length of the method in packedStrings
	viaLen        uint8
	program       uint8 // 1 + the index in route.Keys of the key's program; 0 if the key cannot be looked up again
	flags         tunnelFlags
}

type tunnelFlags uint8

const (
	tunnelSpilled tunnelFlags = 1 << iota
	tunnelLastResort
	tunnelAddressed // client holds a valid address
	tunnelTraced    // the relaying peer in packedStrings is followed by the trace ID
	tunnelLogged    // packedStrings ends with the output of packForLog
	tunnelRetried   // a further line follows, from packLeft
)

func (f tunnelFlags) has(flag tunnelFlags) bool { return f&flag != 0 }

func (f tunnelFlags) when(on bool) tunnelFlags {
	if on {
		return f
	}
	return 0
}

// micros is a duration in microseconds, at most 71 minutes.
type micros uint32

func microsOf(nanos int64) micros { return micros(min(max(nanos/1e3, 0), math.MaxUint32)) }

func (m micros) nanos() int64 { return int64(m) * 1e3 }

// StartTunnel initializes to from a connected session.
func (x *TCPSession) StartTunnel(to *Tunnel) { x.startTunnel(to) }

// StartTunnel initializes to from an exchange. Call it after Switch, once the response head has
// been appended.
func (x *Exchange) StartTunnel(to *Tunnel) {
	if x.peer.HTTP2 {
		x.Record.Status = 200 // the status that the client received (RFC 8441, 5)
	}
	x.startTunnel(to)
}

func (x *attempts) startTunnel(to *Tunnel) {
	r := &x.Record
	*to = Tunnel{Live: x.Attempt.Live, route: r.Route, node: r.Node,
		start: r.Start, nodeTime: microsOf(r.NodeNanos), queued: microsOf(r.Queued), wait: microsOf(r.Wait),
		port: r.ClientPort, listener: r.Listener, status: r.Status, why: r.Why, tries: r.Tries,
		flags: tunnelSpilled.when(r.Spilled) | tunnelLastResort.when(r.LastResort)}
	if r.Client.IsValid() {
		to.client = r.Client.As16()
		to.flags = to.flags | tunnelAddressed
	}
	var trace []byte
	if r.TraceID != (core.TraceID{}) {
		trace = r.TraceID[:]
		to.flags = to.flags | tunnelTraced
	}
	forLog := ""
	if x.listener.Settings.Logged && r.Method != "" {
		forLog = packForLog(r)
		to.flags = to.flags | tunnelLogged
	}
	if r.Left.Node != "" {
		forLog += packLeft(r.Left)
		to.flags |= tunnelRetried
	}
	via := r.Via[:min(len(r.Via), math.MaxUint8)]
	method := r.Method[:min(len(r.Method), math.MaxUint8)]
	value := x.value()
	if bytes.Equal(value, r.Key) {
		value = nil
	}
	to.packedStrings = string(r.Key) + string(value) + r.Host + method + r.Target + string(via) + string(trace) + forLog
	to.methodLen = uint8(len(method))
	to.viaLen = uint8(len(via))
	to.program = x.program
	to.keyEnd = uint16(len(r.Key))
	to.valueEnd = uint16(len(r.Key) + len(value))
	to.hostEnd = uint32(to.valueEnd) + uint32(len(r.Host))
	to.Live.Conns.Add(1)
}

// packForLog returns the fields that only the access log needs, each after a line break, which none
// of them can contain. They are truncated to a little more than the log shows.
func packForLog(r *core.Record) string {
	const most = 520
	return "\n" + string(r.RequestID.AppendTo(nil)) + "\n" + r.UserAgent[:min(len(r.UserAgent), most)] + "\n" + r.Referer[:min(len(r.Referer), most)] + "\n" + r.User
}

// packLeft returns a line with the node, followed by three bytes for the status and the fault.
func packLeft(l core.LeftNode) string {
	return "\n" + string(l.Node) + string([]byte{byte(l.Status >> 8), byte(l.Status), byte(l.Fault)})
}

// cutLeft removes the output of packLeft from packedStrings, and decodes it.
func (r *Tunnel) cutLeft() core.LeftNode {
	end := len(r.packedStrings) - 3
	b := r.packedStrings[end:]
	r.packedStrings = r.packedStrings[:end]
	return core.LeftNode{Node: core.NodeID(r.cutLine()), Status: uint16(b[0])<<8 | uint16(b[1]), Fault: core.Fault(b[2])}
}

// cutLine removes the last line from packedStrings, and returns it.
func (r *Tunnel) cutLine() (line string) {
	i := strings.LastIndexByte(r.packedStrings, '\n')
	r.packedStrings, line = r.packedStrings[:i], r.packedStrings[i+1:]
	return line
}

// Key returns the tunnel's key, or "" if it has none.
func (r *Tunnel) Key() string { return r.packedStrings[:r.keyEnd] }

// Route returns the matched route, which may belong to an earlier configuration.
func (r *Tunnel) Route() *core.Route { return r.route }

// Node returns the node that the tunnel leads to.
func (r *Tunnel) Node() core.NodeID { return r.node }

// Upgraded reports whether the tunnel began as an HTTP request.
func (r *Tunnel) Upgraded() bool { return r.status != 0 }

// Redirect returns the redirect settings of the tunnel's route in s, or the original settings if
// the route is gone. A tunnel may outlive many reloads.
func (r *Tunnel) Redirect(s *core.Snapshot) *core.Redirect {
	if rt := currentRoute(s, r.listener, r.route); rt != nil {
		return rt.Redirect
	}
	return r.route.Redirect
}

// Finish removes the tunnel from its node's count and fills in rec. in and out are the byte counts
// from and to the client. The engine then adds how the tunnel ended.
func (r *Tunnel) Finish(rec *core.Record, in, out int64, now mono.Time) {
	var left core.LeftNode
	if r.flags.has(tunnelRetried) {
		left = r.cutLeft()
	}
	var id, agent, referer, user string
	if r.flags.has(tunnelLogged) {
		user = r.cutLine()
		referer = r.cutLine()
		agent = r.cutLine()
		id = r.cutLine()
	}
	var trace core.TraceID
	if r.flags.has(tunnelTraced) {
		end := len(r.packedStrings) - len(trace)
		copy(trace[:], r.packedStrings[end:])
		r.packedStrings = r.packedStrings[:end]
	}
	methodEnd := r.hostEnd + uint32(r.methodLen)
	target := len(r.packedStrings) - int(r.viaLen)
	upgraded := r.methodLen > 0 // a raw connection has no method
	*rec = core.Record{Start: r.start, Listener: r.listener, Route: r.route, Pool: r.route.PoolID,
		Node: r.node, Via: core.MemberID(r.packedStrings[target:]), Why: r.why, Tries: r.tries, Left: left, Upgraded: upgraded,
		Spilled: r.flags.has(tunnelSpilled), LastResort: r.flags.has(tunnelLastResort), TraceID: trace,
		RequestID: core.RequestID{Given: id}, UserAgent: agent, Referer: referer, User: user,
		Host: r.packedStrings[r.valueEnd:r.hostEnd], Method: r.packedStrings[r.hostEnd:methodEnd], Target: r.packedStrings[methodEnd:target],
		ClientPort: r.port, Status: r.status, BytesIn: in, BytesOut: out, Nanos: int64(now.Sub(r.start)), NodeNanos: r.nodeTime.nanos(), Queued: r.queued.nanos(), Wait: r.wait.nanos()}
	rec.Proto = core.ProtoTCP
	if upgraded && r.status == 200 {
		rec.Proto = "HTTP/2.0"
	} else if upgraded {
		rec.Proto = "HTTP/1.1"
	}
	if r.flags.has(tunnelAddressed) {
		rec.Client = netip.AddrFrom16(r.client).Unmap()
	}
	if r.keyEnd > 0 {
		rec.Key = []byte(r.packedStrings[:r.keyEnd])
	}
	r.Live.Conns.Add(-1)
	*r = Tunnel{}
}
