package retry

// Reason is the reason for the step that follows an attempt.
type Reason uint8

// These are reasons against a retry.
const (
	Answered      Reason = iota // the node's response stands
	NotNodesFault               // the client or this balancer has caused the fault
	ResponseBegun               // the response has begun, and cannot be taken back
	EarlyData                   // the request may be a replay of an attacker (RFC 8470)
	BodyGone                    // the request's body is no longer buffered
	MayHaveRun                  // the node may have processed the request, or may still be working on it
	MayCrashNodes               // a second connection has broken, so the request is the likely cause
	TurnedOff                   // the pool's settings forbid this retry
	BoundToNode                 // only this node has the request's session or room
	NoNodeLeft                  // the request has tried all nodes that it may use
	NoTryLeft                   // the request has used up retry.tries
	NoBudgetLeft                // the pool has used up its retry budget
)

// These are reasons for a retry.
const (
	NodeDown        Reason = firstForRetry + iota // the connect has failed, and the request may wait for a node or go to a fallback pool
	OwnNodeSilent                                 // the node of the request's session or room is silent, perhaps only briefly
	OwnNodeRefuses                                // the node of the request's session refuses connections, perhaps only for a restart
	NodeLoading                                   // an unhealthy node has responded with 503, and the request may wait for it
	NotConnected                                  // the connect or the TLS handshake has failed
	Unacknowledged                                // the node's host has not acknowledged the request
	StaleConnection                               // the node had closed the connection while it was idle
	ConnectionBroke                               // the connection broke before the response
	NotProcessed                                  // the node has not received the request, or has declined it
	TimedOut                                      // the node did not respond in time
	NodeBusy                                      // the node has responded with 503 and Retry-After

	firstForRetry = NoBudgetLeft + 1
)

func (r Reason) retries() bool { return r >= firstForRetry }
