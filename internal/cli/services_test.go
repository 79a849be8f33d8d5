package cli

import (
	"bytes"
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
)

// shop returns the status of a running service, with the given changes applied.
func shop(changes ...func(*core.ServiceStatus)) core.ServiceStatus {
	woken := testTime.Add(-200 * time.Second)
	s := core.ServiceStatus{ID: "shop", State: "running", Since: woken, Starts: 1, Wakes: 3, Started: &woken, Woken: &woken, WakeSeconds: 0.0712,
		Address: "0.0.0.0:80", Port: 3000, Connections: 1204, Instances: 1, Processes: 3, CPUSeconds: 2.5, Memory: 54 << 20}
	for _, change := range changes {
		change(&s)
	}
	return s
}

func in(state string, starts int, problem string) func(*core.ServiceStatus) {
	return func(s *core.ServiceStatus) {
		s.State = state
		s.Starts = starts
		s.Problem = problem
	}
}

func TestServicesAreShownWorstFirst(t *testing.T) {
	t.Parallel()
	all := []core.ServiceStatus{
		shop(func(s *core.ServiceStatus) {
			s.WokenBy = "192.0.2.7:51234"
			s.KeptUpBy = "a connection from 192.0.2.9:40000 is open"
		}),
		shop(func(s *core.ServiceStatus) {
			s.ID = "old"
			s.Relayed = "cannot hand over a listener: this kernel cannot intercept bind calls; Linux 5.9 or later is required"
			s.InstanceLimit = `can run only one instance although "instances" allows more, because each would bind port 3000 of this host; ` +
				"to run more, fix the cause of the failed handover, or define several services with different ports"
		}),
		shop(in("paused", 4, "exited with status 1 after 0.3 s; last output: Cannot find module 'express'"), func(s *core.ServiceStatus) {
			s.ID = "blog"
			s.Refusing = true
			s.Instances = 0
			s.Connections = 0
			s.Memory = 0
			s.WakeSeconds = 0
		}),
		shop(in("stopped", 0, ""), func(s *core.ServiceStatus) {
			s.ID = "rare"
			s.Woken = nil
			s.Started = nil
			s.Instances = 0
			s.Connections = 0
			s.Memory = 0
		}),
	}
	status := healthy()
	status.Services = all
	status.Announced = []core.AnnouncedStatus{
		{ID: "admin", State: "left_out", LeftOut: []core.LeftOut{{Name: "admin.example.net", From: "app7", Reason: `no rule of "announced" allows this name`}}},
		{ID: "wiki", State: "served", Protocol: "http", Domains: []string{"a.example.com", "b.example.com", "c.example.com", "d.example.com"},
			Nodes: []core.AnnouncedNode{{Address: "10.0.0.13:80", From: "app3", State: "up"}, {Address: "10.0.0.15:80", From: "app5", State: "down", Reason: "connection refused"}}},
	}
	with := recorded{"GET /services": all, "GET /announced": status.Announced, "GET /status": status}.serve(t)
	without := recorded{"GET /services": []core.ServiceStatus{}, "GET /announced": []core.AnnouncedStatus{}}.serve(t)
	for name, c := range map[string]struct{ socket, args string }{"services": {with, "services"}, "services-none": {without, "services ls"}, "status-services": {with, "status"}} {
		got := call(t.Context(), withSocket(c.socket, strings.Fields(c.args)...)...)
		golden(t, name+".txt", "$ roost "+c.args+"\n"+got.String())
	}
	got := call(t.Context(), withSocket(with, "services", "-o", "json")...)
	golden(t, "services.json", times.ReplaceAllString(got.out, `"TIME"`))
}

func TestServiceActionsCompleteOrReportFailure(t *testing.T) {
	t.Parallel()
	running := in("running", 1, "")
	frozen := in("frozen", 1, "")
	stopped := in("stopped", 1, "")
	starting := in("starting", 2, "")
	saving := func(s *core.ServiceStatus) {
		s.State = "ending"
		s.KeptUpBy = core.SavesData
	}
	const old, problem = "listens on no port", `listens on port 3001, not 3000; set "port: 3001"`
	for _, c := range []struct {
		verb   string
		states []func(*core.ServiceStatus) // before the action, in its response, and on each later poll
		code   int
		want   string
	}{
		{"wake", []func(*core.ServiceStatus){stopped, starting, starting, in("running", 2, "")}, exitOK, "shop is running; waking took 71 ms\n"},
		{"wake", []func(*core.ServiceStatus){running, running}, exitOK, "shop is already running\n"},
		{"wake", []func(*core.ServiceStatus){in("paused", 1, old), in("starting", 2, old), in("starting", 2, problem)}, exitFail, "roost: shop: " + problem + "\n"},
		{"wake", []func(*core.ServiceStatus){in("paused", 1, old), in("paused", 2, old)}, exitFail, "roost: shop: " + old + "\n"},
		{"wake", []func(*core.ServiceStatus){stopped, starting}, exitTimeout, "roost: not done after 2s; shop is starting, and the operation continues\n"},
		{"sleep", []func(*core.ServiceStatus){running, frozen}, exitOK, "shop is frozen; the next byte wakes it\n"},
		{"sleep", []func(*core.ServiceStatus){running, running}, exitFail,
			"roost: shop: still running: it was not idle for a second, or cannot be frozen; see 'roost events'\n"},
		{"stop", []func(*core.ServiceStatus){running, in("draining", 1, ""), in("ending", 1, ""), stopped}, exitOK, "shop is stopped; the next connection starts it\n"},
		{"stop", []func(*core.ServiceStatus){running, in("draining", 1, ""), starting}, exitOK, "shop was stopped, and a connection has started it again\n"},
		{"restart", []func(*core.ServiceStatus){running, in("draining", 1, ""), running, starting, in("running", 2, "")}, exitOK, "shop is running again; starting took 71 ms\n"},
		{"restart", []func(*core.ServiceStatus){running, saving, saving, in("running", 2, "")}, exitOK,
			"shop is running again; starting took 71 ms\nwaiting for service shop: " + core.SavesData + "\n"},
		{"restart", []func(*core.ServiceStatus){running, in("draining", 1, ""), in("paused", 2, problem)}, exitFail, "roost: shop: " + problem + "\n"},
	} {
		look := 0
		next := func() any {
			s := shop(c.states[min(look, len(c.states)-1)])
			look++
			return s
		}
		rec := recorded{"GET /services/shop": next, "POST /services/shop/" + c.verb: next}
		timeout := "1m" // only guards against a hang
		if c.code == exitTimeout {
			timeout = "2s"
		}
		got := call(t.Context(), withSocket(rec.serve(t), "services", c.verb, "shop", "--timeout", timeout)...)
		if got.code != c.code || got.out+got.err != c.want {
			t.Errorf("roost services %s: want exit %d and %q, got %s", c.verb, c.code, c.want, got)
		}
	}
}

func TestUnknownServiceIsAnError(t *testing.T) {
	t.Parallel()
	gone := api.Problem{Status: 404, Code: core.CodeNoService, Detail: `there is no service "shop"`}
	rec := recorded{"GET /services/shop": gone, "GET /services/shop/logs?lines=50&follow=false": gone}
	for _, verb := range []string{"wake", "logs"} {
		if got := call(t.Context(), withSocket(rec.serve(t), "services", verb, "shop")...); got.code != exitFail || got.err != "roost: there is no service \"shop\"\n" {
			t.Errorf("roost services %s of an unknown service: want exit %d and the API's message, got %s", verb, exitFail, got)
		}
	}
}

func TestServiceLogsArePrintedUnchanged(t *testing.T) {
	t.Parallel()
	rec := recorded{"GET /services/shop/logs?lines=50&follow=false": output("\x1b[1mready\x1b[0m\n"), "GET /services/shop/logs?lines=0&follow=true": output("more\n")}
	socket := rec.serve(t)
	if got := call(t.Context(), withSocket(socket, "services", "logs", "shop")...); got.code != exitOK || got.out != "\x1b[1mready\x1b[0m\n" {
		t.Errorf("roost services logs: want exit 0 and the output with its escape sequences, got %s", got)
	}
	if got := call(t.Context(), withSocket(socket, "services", "logs", "shop", "-f", "-n", "0")...); got.code != exitFail || got.out != "more\n" {
		t.Errorf("roost services logs -f when the balancer ends the stream: want \"more\" and exit %d, got %s", exitFail, got)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	code := run(ctx, withSocket(socket, "services", "logs", "shop", "-f", "-n", "0"), writer(func(b []byte) (int, error) {
		cancel()
		return len(b), nil
	}), new(bytes.Buffer))
	if code != exitOK {
		t.Errorf("interrupted roost services logs -f: exit %d, want 0", code)
	}
	if got := call(t.Context(), "services", "logs", "shop", "-n", "-1"); got.code != exitUsage {
		t.Errorf("roost services logs -n -1: want a usage error, got %s", got)
	}
}

func TestNamesOfServicesAreCompleted(t *testing.T) {
	t.Parallel()
	socket := recorded{"GET /services": []core.ServiceStatus{shop()}}.serve(t)
	for args, want := range map[string]string{"wake": "shop\trunning\n:4\n", "logs": "shop\trunning\n:4\n", "stop shop": ":4\n"} {
		words := append([]string{"__complete", "services", "--socket", socket}, append(strings.Fields(args), "")...)
		if got := call(t.Context(), words...); got.out != want {
			t.Errorf("completions of services %s = %q, want %q", args, got.out, want)
		}
	}
}

// output is a plain text response with a service's log.
type output string

func (o output) answer(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Write([]byte(o))
}
