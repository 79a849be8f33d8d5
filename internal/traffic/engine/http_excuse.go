package engine

import (
	"errors"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h2"
)

// Some attempts fail on a healthy node because of the particular request that the client sent. If
// those failures counted against the node's health, one client could get every node of a pool
// ejected.

var errOnlyHTTP2 = errors.New("the node responded in HTTP/2 to a request in HTTP/1.1")

// clientPause is how long an upload must have been idle for a close by the node to be attributed to
// the node's own body timeout.
const clientPause = time.Second

// causedByClient reports whether the client is responsible for an attempt's fault. The attempt must
// have a node connection.
func (l *loop) causedByClient(ex *exchange, fault core.Fault, err error) bool {
	node := ex.node
	u := &ex.upload
	switch {
	case ex.phase == phaseResponseBody: // the response status decides
		return false
	// Nodes use these codes to reject oversized heads.
	case err == peerReset(h2.FrameSizeError), err == peerReset(h2.EnhanceYourCalm):
		return true
	// A node counts canceled streams against its limit until it has cleaned them up.
	case err == peerReset(h2.RefusedStream):
		return node.stream.session.lastReset > 0
	// A subscription may send no head until its first message. But a node that has not even sent
	// SETTINGS is hung.
	case err == errHeadTimeout:
		return ex.GRPC() && node.isStream() && node.stream.session.hasSettings
	case fault == core.FaultReset && ex.Sent && !u.complete && !u.stopped && !node.writeBlocked() && l.now.Sub(u.lastProgress) >= clientPause:
		return true
	}
	return ex.choseWrongProtocol(fault, err)
}

// choseWrongProtocol reports whether the request determined the HTTP version and the node does not
// support that version.
func (ex *exchange) choseWrongProtocol(fault core.Fault, err error) bool {
	refusedALPN := fault == core.FaultTLS && (err == errNoHTTP2 || strings.Contains(err.Error(), "no application protocol"))
	switch ex.Settings().Protocol {
	case core.ProtocolAuto:
		return err == errNotHTTP2 || err == errOnlyHTTP2 || refusedALPN
	case core.ProtocolH2C: // some servers immediately close a connection that lacks the preface
		return !ex.HTTP2() && (fault == core.FaultReset || fault == core.FaultProtocol || refusedALPN)
	}
	return false
}

// startsWithSettings reports whether b begins with a SETTINGS frame, as the first bytes of an
// HTTP/2 server do.
func startsWithSettings(b []byte) bool {
	var f h2.Frame
	n, err := f.Parse(b)
	return n > 0 && err == nil && f.Type == h2.Settings
}
