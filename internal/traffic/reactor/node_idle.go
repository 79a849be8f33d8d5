package reactor

import (
	"cmp"
	"slices"
	"syscall"
	"time"

	"roost"
)

// idleConns are a loop's idle connections to one port of a node. The last one put is taken first, so that few stay in use and the
// rest time out.
type idleConns struct {
	port   string
	addr   string
	tls    *roost.NodeTLS
	via    roost.MemberID // "": they lead to the node itself
	list   []*conn
	closed bool // the node is gone, or is reached in another way

	// Of HTTP/2.
	sessions    []*session // that take more streams, idle or not
	dial        *dialing   // that will bring another
	maxStreams  int        // as the node said last
	connectedAt int64      // when the last one began

	// Through another balancer.
	lastPut int64
	yields  bool // the next one that is given back is closed, to make room there
}

// idleByNode has those of each port that was used.
type idleByNode map[*roost.Live][]*idleConns

const (
	// maxConnAge closes connections that are always in use, so that they follow when the node's name resolves
	// elsewhere.
	maxConnAge = 5 * time.Minute
	// freshFor is how long an idle connection is taken to be open still, for requests that must not be repeated.
	freshFor = time.Second
	// idleMargin is subtracted from the node's keep-alive time, for a request that is on its way.
	idleMargin = time.Second
	// sweepEvery is how often sweepIdle runs.
	sweepEvery = 5 * time.Second
)

// reuseNode gives the exchange a stream or an idle connection, if there is one.
func (l *loop) reuseNode(ex *exchange, conns *idleConns) bool {
	var node *conn
	if ex.HTTP2() {
		node = l.getStream(conns)
	} else if !ex.Attempt.Fresh {
		node = l.getIdle(conns, !ex.Idempotent())
	}
	if node != nil {
		ex.node, node.exchange, ex.Reused = node, ex, !node.isStream() || !node.stream.early
	}
	return node != nil
}

// getIdle returns an idle connection, or nil. once: the request must not be repeated, so the connection must have been used a moment ago.
func (l *loop) getIdle(conns *idleConns, once bool) *conn {
	for len(conns.list) > 0 {
		node := conns.list[len(conns.list)-1]
		switch {
		case node.canRead || node.deadline != 0 && node.deadline <= l.mono:
			l.close(node) // which removes it from the list
			continue
		case once && l.mono-node.idleSince.nanos() > int64(freshFor):
			return nil // the others are older; they will do for other requests
		}
		conns.list = conns.list[:len(conns.list)-1]
		l.idleCount--
		return node
	}
	return nil
}

// putIdle keeps a connection for other requests, or closes it. It must be reusable.
func (l *loop) putIdle(node *conn, settings *roost.PoolSettings) {
	l.freeInput(node) // what is left of a head that came in pieces would be taken for the next response
	conns := node.idleConns
	left := min(maxConnAge-time.Duration(l.mono-node.created), conns.idleTimeout(settings))
	if node.keepAlive > 0 {
		left = min(left, time.Duration(node.keepAlive)*time.Second-idleMargin)
	}
	if conns.via != "" {
		conns.lastPut, l.waitersDue = l.mono, true
	}
	if left <= 0 || len(conns.list)*len(l.engine.loops) >= settings.IdleConns || conns.closed || conns.yields {
		conns.yields = false
		l.close(node)
		return
	}
	node.served, node.state, node.idleSince = true, idle, coarsely(l.mono)
	node.listIndex = int32(len(conns.list))
	conns.list = append(conns.list, node)
	l.idleCount++
	l.arm(node, left)
}

func (conns *idleConns) idleTimeout(settings *roost.PoolSettings) time.Duration {
	limit := cmp.Or(settings.IdleTimeout, maxConnAge)
	if conns.via != "" {
		return min(limit, relayIdle)
	}
	return limit
}

// readIdleFirst handles the events of idle connections before all others of the turn. Else a request could take one on which something has
// come, and that would be its response.
func (l *loop) readIdleFirst(events []event) {
	for i := 0; i < len(events) && l.idleCount > 0; i++ {
		if c := l.slab.find(token{events[i].Fd, events[i].Pad}); c != nil && c.state == idle {
			l.onEvent(c, events[i].Events)
		}
	}
}

// readIdle closes an idle connection that the node has closed, or on which it sent what nobody asked for. TLS may send tickets and keys.
func (l *loop) readIdle(node *conn) {
	if node.tls != nil {
		if _, errno := l.recv(node, l.readBuf); errno == syscall.EAGAIN && !node.writeBlocked() {
			return
		}
	}
	l.close(node)
}

// remove takes a connection from the middle of the list.
func (conns *idleConns) remove(l *loop, node *conn) {
	copy(conns.list[node.listIndex:], conns.list[node.listIndex+1:])
	conns.list[len(conns.list)-1] = nil
	conns.list = conns.list[:len(conns.list)-1]
	for i := int(node.listIndex); i < len(conns.list); i++ {
		conns.list[i].listIndex = int32(i)
	}
	l.idleCount--
}

// closeIdle closes the connections. What comes back later is closed, too.
func (l *loop) closeIdle(conns *idleConns) {
	conns.closed = true
	for len(conns.sessions) > 0 {
		l.takeNoMore(conns.sessions[0])
	}
	for len(conns.list) > 0 {
		l.close(conns.list[len(conns.list)-1])
	}
}

// idleConnsOf returns where connections to the attempt's node wait when they are idle.
func (l *loop) idleConnsOf(a *roost.Attempt, secure *roost.NodeTLS) *idleConns {
	all, via := l.idleConns, roost.MemberID("")
	if a.Via != nil {
		all, via = l.relayedConns, a.Via.Member
	}
	ports := all[a.Live]
	if i := slices.IndexFunc(ports, func(conns *idleConns) bool { return conns.port == a.Port }); i >= 0 {
		if conns := ports[i]; conns.via == via && conns.leadsTo(a.Addr, secure) {
			return conns
		}
		l.closeIdle(ports[i])
		ports = slices.Delete(ports, i, i+1)
	}
	conns := &idleConns{port: a.Port, addr: a.Addr, tls: secure, via: via}
	all[a.Live] = append(ports, conns)
	return conns
}

func (conns *idleConns) leadsTo(addr string, secure *roost.NodeTLS) bool {
	return conns.addr == addr && (conns.tls == secure || conns.tls != nil && secure != nil && conns.tls.ID == secure.ID)
}

// sweepIdle closes idle connections to nodes that left the configuration, were cut, are lost, or have other settings of TLS.
func (l *loop) sweepIdle(snapshot *roost.Snapshot, all idleByNode) {
	if len(all) == 0 {
		return
	}
	keep := make(map[*idleConns]bool, len(all))
	for i := range snapshot.Pools {
		for j := range snapshot.Pools[i].Nodes {
			node := &snapshot.Pools[i].Nodes[j]
			for _, conns := range all[node.Live] {
				keep[conns] = !node.Cut && !node.Live.IsLost() && conns.leadsTo(node.AddrOf(conns.port), snapshot.Pools[i].Settings.TLS)
			}
		}
	}
	for live, ports := range all {
		for _, conns := range ports {
			if !keep[conns] {
				l.closeIdle(conns)
			}
		}
		if all[live] = slices.DeleteFunc(ports, func(conns *idleConns) bool { return conns.closed }); len(all[live]) == 0 {
			delete(all, live)
		}
	}
}
