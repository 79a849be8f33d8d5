package proxy

import (
	"strings"

	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/protocol/redirect"
)

// FollowStream makes ResBody track message boundaries if the response is a kind of stream that may
// be ended early, and returns that kind. h is the response head.
//
// An event stream qualifies only as the response to a GET, which EventSource repeats. The response
// to a POST is a single result in pieces, and its client would mistake a partial result for a
// complete one. Other formats, such as NDJSON, do not qualify because a subscription looks the same
// as a download.
func (x *Exchange) FollowStream(h *h1.Head, text string) redirect.StreamKind {
	body := &x.ResBody
	if framing := body.Body.Framing; h.Status != 200 || (framing != h1.ByChunks && framing != h1.ByClose) || x.DeclaredLength > 0 {
		return redirect.NoStream
	}
	mediaType, _, _ := strings.Cut(fieldValue(h, text, "content-type"), ";")
	switch {
	case x.GRPC() && body.Chunked && isGRPCType(mediaType):
		body.Stream.Kind = redirect.GRPC
	case !x.IsSubscription(h, text):
	case fieldValue(h, text, "content-encoding") != "":
		body.Stream.Kind = redirect.EncodedEvents
	default:
		body.Stream.Kind = redirect.Events
	}
	return body.Stream.Kind
}

// BetweenMessages reports whether a followed response can end here without cutting a message or the
// node's trailers.
func (x *Exchange) BetweenMessages() bool { return x.ResBody.Stream.Between() && !x.ResBody.trailers }

// AppendStreamEnd ends a followed response in a way that makes the client reconnect. For gRPC it
// appends the status UNAVAILABLE. For an event stream it appends a regular end of the body, because
// EventSource reconnects after that but not after a network error. EventSource discards an
// incomplete event (WHATWG HTML, 9.2.2 and 9.2.6).
func (x *Exchange) AppendStreamEnd(dst []byte) []byte {
	if x.ResBody.Stream.Kind == redirect.GRPC && !x.ResBody.trailers {
		return x.appendUnavailable(dst, "the stream was ended by the load balancer; call again")
	}
	return x.ResBody.appendEnd(dst)
}

// asksForEvents reports whether the request subscribes to an event stream, as a browser's EventSource does.
func (x *Exchange) asksForEvents() bool {
	for i := 0; x.method == h1.GET && x.head != nil && i < len(x.head.Fields); i++ {
		if f := &x.head.Fields[i]; f.ID == h1.Other && equalFold(f.Name.In(x.text), "accept") {
			return strings.Contains(f.Value.In(x.text), "text/event-stream")
		}
	}
	return false
}
