package tracing

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	commonpb "go.opentelemetry.io/proto/otlp/common/v1"
	resourcepb "go.opentelemetry.io/proto/otlp/resource/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// exchange is an entry of the queue. Its strings are constants or belong to a configuration or a
// table, so they are safe to retain.
type exchange struct {
	core.Trace
	id                    core.TraceID
	start, end            mono.Time
	offset                mono.Offset
	queued                int64
	listener, route, pool string
	method, proto, reason string
	status                uint16
	tries                 uint8
	aborted               bool
}

func (x *exchange) fill(r *core.Record, t *core.Trace, listener string) {
	*x = exchange{Trace: *t, id: r.TraceID, start: r.Start, end: r.End(), offset: r.Offset, queued: r.Queued, listener: listener, pool: string(r.Pool),
		method: knownMethod(r.Method), proto: r.Proto, reason: r.Reason, status: r.Status, tries: r.Tries, aborted: r.Aborted}
	if r.Route != nil {
		x.route = r.Route.Name
	}
}

func (x *exchange) unixNano(t mono.Time) uint64 { return uint64(x.offset.UnixNano(t)) }

// knownMethod returns a constant equal to method, or "" if OpenTelemetry's conventions do not list
// the method.
func knownMethod(method string) string {
	for _, known := range [...]string{"GET", "POST", "PUT", "DELETE", "HEAD", "OPTIONS", "PATCH", "CONNECT", "TRACE"} {
		if method == known {
			return known
		}
	}
	return ""
}

// batch holds the spans of one request to the collector. Span names and status follow
// OpenTelemetry's conventions for HTTP spans.
type batch struct{ spans []*tracepb.Span }

func (b *batch) add(queued *exchange) {
	x := *queued // copy, because spans point to its IDs and the queue cell is reused
	b.spans = append(b.spans, x.serverSpan())
	for try := range x.spans() {
		b.spans = append(b.spans, x.clientSpan(try))
	}
}

// spans returns the number of attempts that have a span: the first ones and the last.
func (x *exchange) spans() int { return min(int(x.tries), len(x.Attempts)) }

func (x *exchange) serverSpan() *tracepb.Span {
	var a attributes
	a.text("http.request.method", cmp.Or(x.method, "_OTHER"))
	a.number("http.response.status_code", int64(x.status))
	a.text("network.protocol.version", strings.Replace(strings.TrimPrefix(x.proto, "HTTP/"), "2.0", "2", 1))
	a.text("roost.listener", x.listener)
	a.text("roost.route", x.route)
	a.text("roost.pool", x.pool)
	a.text("roost.reason", x.reason)
	a.number("roost.queued_ns", x.queued)
	if x.Key != 0 {
		a.text("roost.key_hash", fmt.Sprintf("%016x", uint64(x.Key)))
	}
	grpc := x.GRPC
	if grpc == 0 && x.tries > 0 && x.reason == "" {
		grpc = x.Attempts[x.spans()-1].GRPC
	}
	call := a.grpc(grpc)
	span := &tracepb.Span{TraceId: x.id[:], SpanId: x.Span[:], Flags: uint32(x.Flags), Kind: tracepb.Span_SPAN_KIND_SERVER,
		Name: strings.TrimSpace(cmp.Or(x.method, "HTTP") + " " + x.route), StartTimeUnixNano: x.unixNano(x.start), EndTimeUnixNano: x.unixNano(x.end), Attributes: a}
	if x.Parent != (core.SpanID{}) {
		span.ParentSpanId = x.Parent[:]
	}
	switch {
	case x.status >= 500:
		setError(span, cmp.Or(x.reason, strconv.Itoa(int(x.status))))
	case isServerError(call):
		setError(span, call)
	case x.aborted:
		setError(span, "aborted")
	}
	return span
}

func (x *exchange) clientSpan(try int) *tracepb.Span {
	at := &x.Attempts[try]
	if try == x.spans()-1 {
		try = int(x.tries) - 1
	}
	var a attributes
	a.text("http.request.method", cmp.Or(x.method, "_OTHER"))
	a.number("http.request.resend_count", int64(try))
	a.number("http.response.status_code", int64(at.Status))
	if path, ok := strings.CutPrefix(at.Addr, "unix:"); ok {
		a.text("server.address", path)
	} else if host, port, err := net.SplitHostPort(at.Addr); err == nil {
		n, _ := strconv.ParseInt(port, 10, 32) // a port of 0 is omitted
		a.text("server.address", host)
		a.number("server.port", n)
	}
	a.text("roost.node", string(at.Node))
	a.text("roost.why", at.Why.String())
	call := a.grpc(at.GRPC)
	span := &tracepb.Span{TraceId: x.id[:], SpanId: at.Span[:], ParentSpanId: x.Span[:], Flags: uint32(x.Flags), Kind: tracepb.Span_SPAN_KIND_CLIENT,
		Name: cmp.Or(x.method, "HTTP"), StartTimeUnixNano: x.unixNano(at.Start), EndTimeUnixNano: x.unixNano(cmp.Or(at.End, x.end)), Attributes: a}
	switch {
	case at.Fault != core.NoFault:
		setError(span, at.Fault.String())
	case at.Status >= 400:
		setError(span, strconv.Itoa(int(at.Status)))
	case call != "" && call != "OK":
		setError(span, call)
	}
	return span
}

func setError(span *tracepb.Span, kind string) {
	span.Status = &tracepb.Status{Code: tracepb.Status_STATUS_CODE_ERROR}
	(*attributes)(&span.Attributes).text("error.type", kind)
}

// encode returns the request body. TracesData has the same encoding as the collector's
// ExportTraceServiceRequest.
func (b *batch) encode(settings *core.Tracing, version, instance string) ([]byte, error) {
	resource := map[string]string{"service.version": version, "service.instance.id": instance}
	maps.Copy(resource, settings.Resource)
	resource["service.name"] = settings.ServiceName
	var a attributes
	for _, key := range slices.Sorted(maps.Keys(resource)) {
		a.text(key, resource[key])
	}
	return proto.Marshal(&tracepb.TracesData{ResourceSpans: []*tracepb.ResourceSpans{{
		Resource:   &resourcepb.Resource{Attributes: a},
		ScopeSpans: []*tracepb.ScopeSpans{{Scope: &commonpb.InstrumentationScope{Name: "roost", Version: version}, Spans: b.spans}},
	}}})
}

// attributes is a list of span attributes that omits empty and zero values.
type attributes []*commonpb.KeyValue

func (a *attributes) text(key, value string) {
	if value != "" {
		value = strings.ToValidUTF8(value, "\ufffd") // invalid UTF-8 would make the whole batch fail to encode
		*a = append(*a, &commonpb.KeyValue{Key: key, Value: &commonpb.AnyValue{Value: &commonpb.AnyValue_StringValue{StringValue: value}}})
	}
}

func (a *attributes) number(key string, value int64) {
	if value != 0 {
		*a = append(*a, &commonpb.KeyValue{Key: key, Value: &commonpb.AnyValue{Value: &commonpb.AnyValue_IntValue{IntValue: value}}})
	}
}
