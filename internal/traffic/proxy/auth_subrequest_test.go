package proxy

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h1"
)

func TestSubrequestLeavesTheClientsRequestUnchanged(t *testing.T) {
	w := newWorld(t)
	x := &w.x
	rt := w.snap.Listeners[0].Routes[0]
	rt.Auth = &core.Auth{PoolID: "p", Path: "/check", Timeout: time.Second}
	rt.SendToAll = true
	x.Env.Scratch.Text = func(b []byte) string { return string(b) }
	text := lines("POST /k HTTP/1.1", "Host: h", "Content-Length: 5")
	parse(t, h1.Request, text, &w.req)
	x.Accept(w.snap, &w.peer, &w.req, text, noon, noon)
	if need, _ := x.Next(noon); need != NeedService {
		t.Fatalf("Next = %d, want NeedService", need)
	}
	own := x.own

	x.BeginSubrequest(noon)
	x.Choose(1, noon)
	if !x.Idempotent() || !x.BodyDone() || x.sendToAll {
		t.Errorf("the subrequest is %+v, want a GET without a body for one node", *x.outgoing)
	}
	if x.own != own || x.Record.Route != rt || x.ReqBody.Body.Done() {
		t.Error("the subrequest has changed the client's request, route or body")
	}
	grant := lines("HTTP/1.1 204 No Content")
	parse(t, h1.Response, grant, &w.res)
	if action := x.HandleResponse(&w.res, grant, noon); action != Granted {
		t.Fatalf("HandleResponse = %d, want Granted", action)
	}
	x.TakeGrant(&w.res, grant)
	x.End(core.StageDone, core.NoFault, nil, noon)
	if !x.SubrequestPassed() || *x.outgoing != own {
		t.Errorf("after the grant, the current request is %+v, want %+v", *x.outgoing, own)
	}
	if need, _ := x.Next(noon); need != NeedBody {
		t.Errorf("Next = %d, want NeedBody, because the request is for all nodes", need)
	}
}
