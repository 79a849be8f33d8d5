package main

import (
	"encoding/binary"
	"fmt"
	"strconv"
)

// request2 is like request, but builds an HTTP/2 request or a gRPC call.
func request2(c Case, key string) message {
	method := "GET"
	scheme := "http"
	if c.Post > 0 || c.GRPC {
		method = "POST"
	}
	if c.Front == TLS {
		scheme = "https"
	}
	head := fields{}.with(":method", method, ":scheme", scheme, ":authority", host, ":path", c.Path, "user-agent", "bench/1.0", "x-key", key)
	if c.GRPC {
		return message{head: head.with("content-type", "application/grpc", "te", "trailers"), body: grpcMessage(body(c.Post))}
	}
	head = head.with("accept", "*/*", "accept-encoding", c.acceptEncoding(), "cookie", "sid=0123456789abcdef")
	if c.Post > 0 {
		head = head.with("content-length", strconv.Itoa(c.Post))
	}
	return message{head: head, body: body(c.Post)}
}

// grpcResponse is like response, for gRPC.
func grpcResponse(node int, content []byte) message {
	return message{head: fields{}.with(":status", "200", "content-type", "application/grpc", "x-node", strconv.Itoa(node)),
		body: grpcMessage(content), trailers: fields{}.with("grpc-status", "0")}
}

// grpcMessage prepends gRPC's message prefix to content: a zero compression flag and the length.
func grpcMessage(content []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(content))), content...)
}

// grpcContent is the reverse of grpcMessage.
func grpcContent(b []byte) ([]byte, error) {
	if len(b) < 5 || b[0] != 0 || int(binary.BigEndian.Uint32(b[1:])) != len(b)-5 {
		return nil, errWrong
	}
	return b[5:], nil
}

// answered validates the response on a stream that has ended.
func (st *stream) answered(grpc bool) error {
	switch status := st.in.head.get(":status"); {
	case st.reset:
		return fmt.Errorf("stream %d was reset", st.id)
	case status != "200":
		return fmt.Errorf("status %s: %.200s", status, st.in.body)
	case grpc && st.in.trailers.get("grpc-status") != "0":
		return fmt.Errorf("no grpc-status 0 in the trailers %v", st.in.trailers)
	case st.wrong || st.got != len(st.want):
		return errWrong
	}
	return nil
}
