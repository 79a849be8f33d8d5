package retry_test

import (
	"strings"
	"testing"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/traffic/pick/retry"
)

// outcomes names the ways in which an attempt ends.
var outcomes = map[string]core.Outcome{
	"200":      {Stage: core.StageDone, Status: 200, Sent: true, ResponseStarted: true},
	"500":      {Stage: core.StageHead, Status: 500, Sent: true},
	"503":      {Stage: core.StageHead, Status: 503, Sent: true},
	"busy":     {Stage: core.StageHead, Status: 503, Busy: true, Sent: true},
	"refused":  {Stage: core.StageConnect, Fault: core.FaultRefused},
	"silent":   {Stage: core.StageConnect, Fault: core.FaultConnect},
	"tls":      {Stage: core.StageConnect, Fault: core.FaultTLS},
	"unacked":  {Stage: core.StageHead, Fault: core.FaultConnect, Sent: true},
	"relay":    {Stage: core.StageHead, Fault: core.FaultRelay, Sent: true},
	"unsent":   {Stage: core.StageSend, Fault: core.FaultReset},
	"declined": {Stage: core.StageSend, Fault: core.FaultProtocol},
	"stale":    {Stage: core.StageHead, Fault: core.FaultReset, Sent: true, Reused: true},
	"drop":     {Stage: core.StageHead, Fault: core.FaultReset, Sent: true},
	"timeout":  {Stage: core.StageHead, Fault: core.FaultTimeout, Sent: true},
	"garbage":  {Stage: core.StageHead, Fault: core.FaultProtocol, Sent: true},
	"after1xx": {Stage: core.StageHead, Fault: core.FaultReset, Sent: true, ResponseStarted: true},
	"cut":      {Stage: core.StageBody, Status: 200, Fault: core.FaultReset, Sent: true},
	"left":     {Stage: core.StageHead, Fault: core.FaultClientGone, Sent: true},
}

type request struct {
	retry.History
	retry.Facts
}

// newRequest returns a GET to a working pool. settings is a line of the pool's YAML.
func newRequest(t *testing.T, settings string) *request {
	t.Helper()
	file := "listeners: { web: { address: ':80' } }\nroutes: [ { key: path, pool: app } ]\npools:\n  app:\n    nodes: [ '10.0.0.1:80' ]\n    " + settings
	cfg, problems := config.Parse("roost.yaml", []byte(file))
	if problems.Failed() {
		t.Fatalf("%q: %v", settings, problems)
	}
	conf := &cfg.Pools[0]
	p := &core.PoolView{Table: &core.Table{Policy: conf.Intent.Policy}, Settings: conf.Settings, Live: new(core.PoolLive), RecentlyUp: true}
	p.Seal()
	return &request{Facts: retry.Facts{Pool: p, Replay: core.Replay{Idempotent: true, Replayable: true}, Others: retry.OthersAccept}}
}

// attempt makes an attempt that ends with one of the outcomes.
func (r *request) attempt(node core.NodeRef, outcome string) (core.Step, retry.Reason) {
	o, ok := outcomes[outcome]
	if !ok {
		panic("unknown outcome " + outcome)
	}
	r.Add(node, nil)
	r.Attempt = &core.Attempt{Node: node, Addr: "10.0.0.1:80"}
	r.Outcome = &o
	return r.Next(&r.Facts)
}

// Each attempt goes to the first node that the history allows. All but the last must be retried.
func TestReasonAndCostOfTheLastAttempt(t *testing.T) {
	const noQueue, oneTry, twoTries = "queue: { length: 0 }", "retry: { tries: 1 }", "retry: { tries: 2 }"
	post := func(r *request) { r.Replay.Idempotent = false }
	upload := func(r *request) { r.Replay.Replayable = false }
	session := func(r *request) { r.Session = true }
	for _, c := range []struct {
		attempts, settings string
		change             func(*request)
		want               retry.Reason
		charged            int64 // retries taken from the budget
		avoids             int   // nodes, after the last attempt
	}{
		{attempts: "200", want: retry.Answered, avoids: 1},
		{attempts: "503", want: retry.Answered, avoids: 1},
		{attempts: "left", want: retry.NotNodesFault, avoids: 1},
		{attempts: "after1xx", want: retry.ResponseBegun, avoids: 1},
		{attempts: "cut", want: retry.ResponseBegun, avoids: 1},
		{attempts: "refused", change: func(r *request) { r.Replay.EarlyData = true }, want: retry.EarlyData, avoids: 1},

		{attempts: "refused refused refused refused", want: retry.NodeDown, avoids: 4},
		{attempts: "refused", change: func(r *request) { r.Excused = true }, want: retry.NotConnected, avoids: 1},
		{attempts: "refused refused refused", settings: noQueue, want: retry.NoTryLeft, avoids: 3},
		{attempts: "silent silent silent silent", settings: noQueue, want: retry.NoTryLeft, avoids: 4},
		{attempts: "silent", settings: oneTry, want: retry.NoTryLeft, avoids: 1},
		{attempts: "tls tls", change: upload, want: retry.NotConnected, avoids: 2},
		{attempts: "unacked relay unacked unacked", want: retry.Unacknowledged, avoids: 3},

		{attempts: "stale", want: retry.StaleConnection},
		{attempts: "stale", settings: oneTry, want: retry.TurnedOff, avoids: 1},
		{attempts: "stale", change: upload, want: retry.BodyGone, avoids: 1},
		{attempts: "stale", change: post, want: retry.MayHaveRun, avoids: 1},
		{attempts: "stale stale", want: retry.ConnectionBroke, charged: 1, avoids: 1},
		{attempts: "refused stale drop", want: retry.ConnectionBroke, charged: 1, avoids: 2},
		{attempts: "stale refused drop", want: retry.MayCrashNodes, avoids: 2},
		{attempts: "drop drop", change: session, want: retry.MayCrashNodes, charged: 1, avoids: 1},
		{attempts: "drop", change: func(r *request) { r.Pool.Live.Budget.Tenths.Store(-core.RetryCredit) }, want: retry.NoBudgetLeft, avoids: 1},
		{attempts: "unsent unsent", settings: twoTries, change: post, want: retry.NoTryLeft, charged: 1, avoids: 2},
		{attempts: "declined", change: post, want: retry.NotProcessed, charged: 1, avoids: 1},
		{attempts: "timeout", settings: "retry: { on_timeout: true }", want: retry.TimedOut, charged: 1, avoids: 1},
		{attempts: "timeout", settings: "retry: { on_timeout: true }", change: post, want: retry.MayHaveRun, avoids: 1},
		{attempts: "garbage", settings: "retry: { on_timeout: true }", want: retry.MayHaveRun, avoids: 1},

		{attempts: "busy busy", settings: twoTries, want: retry.NoTryLeft, avoids: 2},
		{attempts: "busy", change: func(r *request) { r.Others = retry.OthersRefuse }, want: retry.NodeBusy, charged: 1, avoids: 1},
		{attempts: "busy", change: func(r *request) { r.Others = retry.NoOthers }, want: retry.NoNodeLeft, avoids: 1},
		{attempts: "busy", settings: "retry: { on_503: false }", want: retry.TurnedOff, avoids: 1},
		{attempts: "busy", settings: oneTry, want: retry.TurnedOff, avoids: 1},
		{attempts: "busy", change: upload, want: retry.BodyGone, avoids: 1},
		{attempts: "busy", change: session, want: retry.BoundToNode, avoids: 1},
		{attempts: "busy", settings: "keeps: rooms", want: retry.BoundToNode, avoids: 1},
	} {
		t.Run(c.attempts, func(t *testing.T) {
			r := newRequest(t, c.settings)
			if c.change != nil {
				c.change(r)
			}
			budget := r.Pool.Live.Budget.Tenths.Load()
			step := core.StepRetry
			reason := retry.Answered
			for outcome := range strings.FieldsSeq(c.attempts) {
				if step != core.StepRetry {
					t.Fatalf("attempt %d was not retried, for reason %d", r.Attempts(), reason)
				}
				node := core.NodeRef(0)
				for r.Tried(node) {
					node++
				}
				step, reason = r.attempt(node, outcome)
			}
			charged := (budget - r.Pool.Live.Budget.Tenths.Load()) / 10
			if reason != c.want || charged != c.charged || r.NodesTried() != c.avoids {
				t.Errorf("reason %d, %d retries charged, %d nodes avoided; want %d, %d, %d", reason, charged, r.NodesTried(), c.want, c.charged, c.avoids)
			}
		})
	}
}

func TestRequestForAllNodesIsRepeatedOnceAfterAStaleConnection(t *testing.T) {
	var h retry.History
	for i, c := range []struct {
		outcome         string
		mayRepeat, want bool
	}{{"drop", true, false}, {"stale", false, false}, {"stale", true, true}, {"stale", true, false}, {"stale", true, true}} {
		h.Add(0, nil)
		got := h.RepeatsAtNode(&core.Attempt{}, new(outcomes[c.outcome]), c.mayRepeat)
		if got != c.want || h.MustRedial() != c.want || h.Tried(0) {
			t.Errorf("attempt %d: RepeatsAtNode = %t with history %+v, want %t", i+1, got, h, c.want)
		}
	}
}
