package tracing

import (
	"slices"
	"testing"

	commonpb "go.opentelemetry.io/proto/otlp/common/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"roost/internal/core"
)

func attribute(all []*commonpb.KeyValue, key string) string {
	for _, a := range all {
		if a.Key == key {
			return a.Value.GetStringValue()
		}
	}
	return ""
}

func TestGRPCStatusSetsSpanStatus(t *testing.T) {
	for _, c := range []struct {
		own, node                        core.GRPCStatus
		status, serverError, clientError string
	}{
		{0, 0, "", "", ""},
		{0, 0 + 1, "OK", "", ""},
		{0, 5 + 1, "NOT_FOUND", "", "NOT_FOUND"},
		{0, 13 + 1, "INTERNAL", "INTERNAL", "INTERNAL"},
		{14 + 1, 0, "UNAVAILABLE", "UNAVAILABLE", ""},
	} {
		x := exchange{status: 200, tries: 1}
		x.GRPC, x.Attempts[0] = c.own, core.AttemptSpan{Status: 200, GRPC: c.node}
		server, client := x.serverSpan().Attributes, x.clientSpan(0).Attributes
		if attribute(server, "rpc.response.status_code") != c.status || attribute(server, "error.type") != c.serverError || attribute(client, "error.type") != c.clientError {
			t.Errorf("server span has %v and client span %v; want the status code %q, and the error types %q and %q", server, client, c.status, c.serverError, c.clientError)
		}
	}
}

func TestGRPCSpansHaveCurrentAndDeprecatedAttributes(t *testing.T) {
	x := exchange{status: 200, tries: 1}
	x.Attempts[0] = core.AttemptSpan{Status: 200, GRPC: 5 + 1}
	for _, span := range []*tracepb.Span{x.serverSpan(), x.clientSpan(0)} {
		for key, want := range map[string]string{"rpc.system.name": "grpc", "rpc.system": "grpc",
			"rpc.status_code": "NOT_FOUND", "rpc.response.status_code": "NOT_FOUND"} {
			if got := attribute(span.Attributes, key); got != want {
				t.Errorf("%v: %s = %q, want %q", span.Kind, key, got, want)
			}
		}
	}
}

func TestOnlyTheFirstAndLastOfManyAttemptsHaveSpans(t *testing.T) {
	var b batch
	b.add(&exchange{status: 200, tries: 20})
	var counts []int64
	for _, span := range b.spans[2:] { // after the server's span and the first attempt
		for _, a := range span.Attributes {
			if a.Key == "http.request.resend_count" {
				counts = append(counts, a.Value.GetIntValue())
			}
		}
	}
	if want := []int64{1, 2, 19}; !slices.Equal(counts, want) {
		t.Errorf("resend counts of 20 attempts = %v, want %v", counts, want)
	}
}

func TestResourceAttributesAreExported(t *testing.T) {
	body, err := new(batch).encode(&core.Tracing{ServiceName: "edge", Resource: map[string]string{"team": "a", "service.instance.id": "pod-1"}}, "v1", "lb1")
	var sent tracepb.TracesData
	if err != nil || proto.Unmarshal(body, &sent) != nil {
		t.Fatalf("encode returned %q, %v; want a valid TracesData message", body, err)
	}
	got := sent.ResourceSpans[0].Resource.Attributes
	for key, want := range map[string]string{"service.name": "edge", "service.version": "v1", "service.instance.id": "pod-1", "team": "a"} {
		if attribute(got, key) != want {
			t.Errorf("resource attribute %s = %q, want %q", key, attribute(got, key), want)
		}
	}
}
