package proxy

import (
	"crypto/sha1"
	"encoding/base64"
	"encoding/binary"
	"strconv"
	"strings"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/protocol/wsframe"
	"roost/internal/traffic/route"
)

// A WebSocket client sends its first message only after the upgrade. If the key is in that message,
// this balancer accepts the upgrade itself, and the node's later response must be compatible with
// that 101.

const (
	keyField        = "sec-websocket-key"
	protocolField   = "sec-websocket-protocol"
	extensionsField = "sec-websocket-extensions"

	keySize    = 24                                     // 16 bytes in base64
	acceptSalt = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11" // RFC 6455, 1.3
)

// fieldValue returns the value of the first field with the given lower-case name, or "".
func fieldValue(h *h1.Head, text, name string) string {
	for i := range h.Fields {
		if f := &h.Fields[i]; equalFold(f.Name.In(text), name) {
			return f.Value.In(text)
		}
	}
	return ""
}

// OpensWebSocket reports whether the request is a valid upgrade to WebSocket that the listener
// allows.
func (x *Exchange) OpensWebSocket() bool {
	return x.upgrade && x.ReqBody.Body.Done() && x.head.Method == h1.GET && x.upgradeRequested("websocket") &&
		fieldValue(x.head, x.text, "sec-websocket-version") == "13" && len(fieldValue(x.head, x.text, keyField)) == keySize
}

// AppendSwitch appends this balancer's own 101 response to a WebSocket upgrade, and sets Switched.
func (x *Exchange) AppendSwitch(dst []byte, now mono.Time) []byte {
	x.Subprotocol = x.chooseSubprotocol()
	x.Switched = true
	x.Close = true
	var salted [keySize + len(acceptSalt)]byte
	copy(salted[:], fieldValue(x.head, x.text, keyField))
	copy(salted[keySize:], acceptSalt)
	sum := sha1.Sum(salted[:])
	dst = append(x.appendVersion(dst), "101 Switching Protocols\r\n"...)
	start := len(dst)
	dst = append(dst, "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: "...)
	dst = append(base64.StdEncoding.AppendEncode(dst, sum[:]), "\r\n"...)
	if x.Subprotocol != "" {
		dst = h1.AppendField(dst, "Sec-WebSocket-Protocol", x.Subprotocol)
	}
	return append(x.editResponse(appendDate(dst, x.unixNano(now)), start, nil, "", route.AnyCaching), "\r\n"...)
}

// chooseSubprotocol returns the first offered subprotocol whose name suggests the format that the
// route reads, such as mqttv3.1 or wamp.2.json. If there is none, it returns the first one offered.
func (x *Exchange) chooseSubprotocol() (first string) {
	readsMQTT := x.Record.Route.Reads(core.FromMQTT)
	readsJSON := x.Record.Route.Reads(core.FromJSON)
	for i := range x.head.Fields {
		f := &x.head.Fields[i]
		if !equalFold(f.Name.In(x.text), protocolField) {
			continue
		}
		for name, list := "", f.Value.In(x.text); list != ""; {
			name, list = cutList(list)
			if (readsMQTT && hasPrefixOrSuffix(name, "mqtt")) || (readsJSON && hasPrefixOrSuffix(name, "json")) {
				return name
			}
			if first == "" {
				first = name
			}
		}
	}
	return first
}

func hasPrefixOrSuffix(name, word string) bool {
	return strings.HasPrefix(name, word) || strings.HasSuffix(name, word)
}

// isRuledOutField reports whether a field must not be forwarded because it offers options that our
// own 101 has ruled out.
func (x *Exchange) isRuledOutField(name string) bool {
	return equalFold(name, extensionsField) || (x.flags.oneSubprotocol && equalFold(name, protocolField))
}

// handleNodeUpgrade handles the node's final response after our own 101. It returns Forward if the
// two are compatible.
//
// The node is first offered all subprotocols, because browsers put credentials in that list. If the
// node selects a different subprotocol than we did, the request is repeated once with only ours.
// Clients can provoke all of these cases, so none counts as a fault of the node.
func (x *Exchange) handleNodeUpgrade(h *h1.Head, text string, now mono.Time) Action {
	protocol := fieldValue(h, text, protocolField)
	upgraded := h.Status == 101 && equalFold(h.Upgrade.In(text), "websocket") && fieldValue(h, text, extensionsField) == ""
	if upgraded && (protocol == x.Subprotocol || (protocol == "" && !x.flags.oneSubprotocol)) {
		return Forward
	}
	if x.retryBusy(h, text, now) {
		return Retry
	}
	if !x.Attempt.Ended {
		x.end(core.StageDone, core.NoFault, now)
	}
	if upgraded && !x.flags.oneSubprotocol && x.Subprotocol != "" {
		x.flags.oneSubprotocol = true
		x.tried.History.Allow(x.Attempt.Node)
		x.step = core.StepRetry
	} else {
		x.flags.declined = true
		x.step = core.StepFail
	}
	return Drop
}

// declinedReply returns the reply for a node whose response is incompatible with our own 101. An error keeps the node's status.
func (x *Exchange) declinedReply() LocalReply {
	switch {
	case x.status == 101:
		return LocalReply{502, "upgrade_refused", "the node selected another subprotocol or an extension"}
	case x.status < 400:
		return LocalReply{502, "upgrade_refused", "the node responded without an upgrade"}
	}
	return LocalReply{x.status, "upgrade_refused", "the node refused the WebSocket"}
}

// appendClose appends a reply as a close frame, whose reason begins with the status and the code.
func appendClose(dst []byte, r LocalReply) []byte {
	dst = wsframe.AppendHeader(dst, wsframe.Close, 0)
	at := len(dst)
	dst = binary.BigEndian.AppendUint16(dst, closeCode(r))
	if r.Status != 101 {
		dst = append(strconv.AppendInt(dst, int64(r.Status), 10), ' ')
		dst = append(append(append(dst, r.Code...), ": "...), r.Text...)
	}
	dst = dst[:min(len(dst), at+wsframe.MaxControl)]
	dst[at-1] = byte(len(dst) - at)
	return dst
}

func closeCode(r LocalReply) uint16 {
	switch {
	case r.Status == 101:
		return 1000 // normal closure
	case r.Code == "websocket_invalid":
		return 1002 // protocol error
	case r.Status == 503 || r.Status == 429:
		return 1013 // try again later
	case r.Status < 500:
		return 1008 // policy violation
	}
	return 1011 // internal error
}
