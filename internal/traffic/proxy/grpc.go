package proxy

import (
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/protocol/h1"
)

const (
	grpcStatusField = "grpc-status"

	grpcUnknown     core.GRPCStatus = 2 + 1
	grpcInternal    core.GRPCStatus = 13 + 1
	grpcUnavailable core.GRPCStatus = 14 + 1
	grpcDataLoss    core.GRPCStatus = 15 + 1
	grpcLastCode                    = 16
)

// parseGRPCStatus parses the value of a grpc-status field. As in gRPC clients, an invalid value
// means UNKNOWN. An empty value yields no status.
func parseGRPCStatus[T string | []byte](value T) core.GRPCStatus {
	if len(value) == 0 {
		return 0
	}
	code := 0
	for i := range len(value) {
		digit := int(value[i] - '0')
		code = 10*code + digit
		if digit > 9 || code > grpcLastCode {
			return grpcUnknown
		}
	}
	return core.GRPCStatus(code + 1)
}

// blamesServer reports whether a status corresponds to HTTP's 500 or 503.
func blamesServer(s core.GRPCStatus) bool {
	return s == grpcUnknown || s == grpcInternal || s == grpcUnavailable || s == grpcDataLoss
}

// GRPC reports whether the request is a gRPC call.
func (x *Exchange) GRPC() bool { return x.grpc }

func isGRPC(h *h1.Head, text string) bool {
	if !h.TETrailers || !h.Seen.Has(h1.ContentType) {
		return false // gRPC requests have both fields
	}
	for i := range h.Fields {
		if f := &h.Fields[i]; f.ID == h1.ContentType {
			return isGRPCType(f.Value.In(text))
		}
	}
	return false
}

func isGRPCType(v string) bool {
	const grpc = "application/grpc"
	return len(v) >= len(grpc) && equalFold(v[:len(grpc)], grpc) && (len(v) == len(grpc) || strings.IndexByte("+; ", v[len(grpc)]) >= 0)
}

// HasDeadline reports whether the request has a valid grpc-timeout.
func (x *Exchange) HasDeadline() bool {
	_, ok := grpcTimeout(fieldValue(x.head, x.text, "grpc-timeout"))
	return ok
}

// DeadlineExpired reports whether the request is a gRPC call whose grpc-timeout has run out. The
// last tenth of the timeout counts as expired, because servers round the value.
func (x *Exchange) DeadlineExpired(now mono.Time) bool {
	if !x.GRPC() {
		return false
	}
	timeout, ok := grpcTimeout(fieldValue(x.head, x.text, "grpc-timeout"))
	return ok && now.Sub(x.Record.Start) >= timeout-timeout/10
}

// grpcTimeout parses up to eight digits and a unit. It reports false for a value that is invalid or
// longer than a year.
func grpcTimeout(value string) (time.Duration, bool) {
	const year = 365 * 24 * time.Hour
	if len(value) < 2 || len(value) > 9 {
		return 0, false
	}
	n, ok := number(value[:len(value)-1])
	unit := strings.IndexByte("numSMH", value[len(value)-1])
	if !ok || unit < 0 {
		return 0, false
	}
	size := [...]time.Duration{time.Nanosecond, time.Microsecond, time.Millisecond, time.Second, time.Minute, time.Hour}[unit]
	return time.Duration(n) * size, time.Duration(n) <= year/size
}

// AppendUnavailable appends trailers that end a gRPC response with the status UNAVAILABLE, which
// clients retry. It appends nothing if the response is not gRPC or can no longer take trailers.
func (x *Exchange) AppendUnavailable(dst []byte) []byte {
	if !x.GRPC() || !x.ResBody.Chunked || x.ResBody.trailers {
		return dst
	}
	return x.appendUnavailable(dst, "the connection to the node was lost")
}

func (x *Exchange) appendUnavailable(dst []byte, message string) []byte {
	if x.Trace != nil {
		x.Trace.GRPC = grpcUnavailable
	}
	dst = append(h1.AppendLastChunk(dst), "Grpc-Status: 14\r\n"...)
	return append(h1.AppendField(dst, "Grpc-Message", message), "\r\n"...)
}
