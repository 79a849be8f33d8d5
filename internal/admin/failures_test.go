package admin

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

func TestDefinitionOfAFailedRequest(t *testing.T) {
	// request returns one that has begun at a second, and has waited at a node.
	request := func(node core.NodeID, second int, took time.Duration) core.Record {
		start := mono.Time(time.Hour).Add(time.Duration(second) * time.Second)
		return core.Record{Node: node, Start: start, Nanos: int64(took), NodeNanos: int64(took), Status: 200}
	}
	abandoned := func(where core.GaveUp, after time.Duration) core.Record {
		r := request("a", 100, after)
		r.Status = 0
		r.Reason = "client_gone"
		r.GaveUp = where
		return r
	}
	quick := request("a", 99, time.Millisecond)
	hung := abandoned(core.GaveUpAtNode, 5*time.Second)
	for _, c := range []struct {
		name            string
		earlier, record core.Record
		want            bool
	}{
		{"404", quick, core.Record{Status: 404}, false},
		{"502", quick, core.Record{Status: 502}, true},
		{"error of gRPC", quick, core.Record{Status: 200, CallFailed: true}, true},
		{"the node breaks off", quick, core.Record{Status: 200, Aborted: true, Fault: core.FaultReset}, true},
		{"a quiet stream times out", quick, core.Record{Status: 200, Streamed: true, Aborted: true, Fault: core.FaultTimeout}, false},
		{"the node stalls in a page", quick, core.Record{Status: 200, Aborted: true, Fault: core.FaultTimeout}, true},
		{"the client leaves a download", quick, core.Record{Status: 200, Aborted: true, Fault: core.FaultClientGone}, false},
		{"a WebSocket ends", quick, core.Record{Status: 101, Upgraded: true, Aborted: true, Fault: core.FaultTimeout}, false},
		{"TCP without a node", quick, core.Record{Proto: core.ProtoTCP, Reason: "no_node"}, true},
		{"TCP over a rate limit", quick, core.Record{Proto: core.ProtoTCP, Reason: "too_many_requests"}, false},
		{"given up in the queue", quick, abandoned(core.GaveUpBeforeNode, time.Second), true},
		{"cancelled at once", quick, abandoned(core.GaveUpAtNode, 100*time.Millisecond), false},
		{"given up at a hung node", quick, hung, true},
		{"only another node has answered since", request("b", 101, time.Millisecond), hung, true},
		{"its node has answered since", request("a", 101, time.Millisecond), hung, false},
		{"long polls are usual", request("b", 50, 25*time.Second), hung, false},
		{"the last long response is old", request("b", 0, 6*time.Second), hung, true},
	} {
		var answers recentAnswers
		var starts latestStarts
		answers.judge(&c.earlier, &starts)
		if got := answers.judge(&c.record, &starts); got != c.want {
			t.Errorf("%s: failed = %v, want %v", c.name, got, c.want)
		}
	}
}
