package redirect

import (
	"encoding/json"
	"fmt"

	"roost/internal/core"
)

const (
	// MaxFirst is the number of a client's initial bytes that are kept for the callback.
	MaxFirst = 1 << 10
	// MaxAnswer is the maximum size of the message that the callback can return for a client.
	MaxAnswer = 16 << 10
)

// Payload returns up to MaxFirst of a client's initial bytes, with any WebSocket framing removed.
func (p Protocol) Payload(first []byte) []byte {
	if first = first[:min(len(first), MaxFirst)]; p.webSocket() {
		return unframe(first)
	}
	return first
}

// Question returns the body of the POST request to the user's callback. from is the client's
// current node, if any. first holds the client's initial bytes in wire format.
func (n *Notice) Question(p Protocol, pool core.PoolID, from core.NodeID, first []byte) []byte {
	when := "move"
	if n.AtStart {
		when = "start"
	}
	body, _ := json.Marshal(struct { // marshaling these types cannot fail
		When     string      `json:"when"`
		Protocol string      `json:"protocol"`
		Pool     core.PoolID `json:"pool"`
		Key      string      `json:"key"`
		First    []byte      `json:"first_bytes"`
		From     core.NodeID `json:"from,omitempty"`
		Targets  []Target    `json:"targets"`
		Balancer string      `json:"balancer"`
	}{when, p.String(), pool, n.Key, append([]byte{}, p.Payload(first)...), from, []Target{n.To}, n.Balancer})
	return body
}

// Answer is the callback's decision. The zero value means closing the client without a message.
type Answer struct {
	Message       []byte // sent to the client before it is closed
	NodeRedirects bool   // the client stays connected, and its node sends the redirect
}

// ReadAnswer parses the callback's response.
func ReadAnswer(status int, body []byte) (Answer, error) {
	switch {
	case status == 200 && len(body) > MaxAnswer:
		return Answer{}, fmt.Errorf("response is larger than %d bytes", MaxAnswer)
	case status == 200:
		return Answer{Message: body}, nil
	case status == 202, status == 204:
		return Answer{NodeRedirects: status == 202}, nil
	}
	return Answer{}, fmt.Errorf("unexpected status %d; want 200, 202 or 204", status)
}
