package proxy

import (
	"strings"

	"roost/internal/traffic/protocol/h1"
)

// answerChallenge returns the reply to an ACME authority that validates a name (RFC 8555, 8.3).
// Requests with other tokens are routed as usual, because a node may have its own ACME client.
func (x *Exchange) answerChallenge() (reply LocalReply, ok bool) {
	token, ok := strings.CutPrefix(x.Request.Target, "/.well-known/acme-challenge/")
	if !ok || x.Env.Challenge == nil || x.head.Method != h1.GET {
		return LocalReply{}, false
	}
	response := x.Env.Challenge(token)
	x.flags.challenge = response != ""
	return LocalReply{Status: 200, Text: response}, x.flags.challenge
}
