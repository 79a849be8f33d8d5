package services

import (
	"bytes"
	"context"
	"io"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/services/supervisor/protocol"
)

func config(service core.ServiceID) *core.Config {
	return &core.Config{Pools: []core.Pool{{ID: "web", Service: service}},
		Services: []core.Service{{ID: "mail", Max: 2, Listeners: []string{":25"}}, {ID: "shop", Min: 1, Max: 2}}}
}

func TestPoolInstancesMapToServicesAndNodes(t *testing.T) {
	want := []core.Service{{ID: "mail", Max: 2, Group: "mail", Listeners: []string{":25"}}, {ID: "shop@1", Min: 1, Max: 1, Group: "shop"}, {ID: "shop@2", Max: 1, Group: "shop"}}
	if got := supervised(config("shop")); !reflect.DeepEqual(got, want) {
		t.Errorf("supervised() = %+v, want %+v", got, want)
	}
	s := Services{states: map[core.ServiceID]protocol.Status{"shop@1": {Address: "127.0.0.1:4001"}}, locals: map[core.ServiceID]*localNode{}}
	source := core.Source{Kind: "service"}
	nodes := []core.Node{{ID: "shop-1", Addr: "127.0.0.1:4001", Weight: core.WeightOne, Sleeps: true, Local: s.local("shop@1")},
		{ID: "shop-2", Addr: "unix:/shop-2", Weight: core.WeightOne, Sleeps: true, Local: s.local("shop@2")}}
	for _, c := range []struct {
		was, now core.ServiceID
		want     []core.Listing
	}{
		{"", "", nil},
		{"", "shop", []core.Listing{{Source: source, Pool: "web", Nodes: nodes}}},
		{"shop", "", []core.Listing{{Source: source, Pool: "web"}}},
	} {
		if got := s.Nodes(config(c.was), config(c.now)); !reflect.DeepEqual(got, c.want) {
			t.Errorf("Nodes after the pool's service changed from %q to %q = %+v, want %+v", c.was, c.now, got, c.want)
		}
	}
}

func TestInstanceStatusesAreMerged(t *testing.T) {
	at := time.Unix(1e9, 0)
	later := at.Add(time.Minute)
	got := mergeStatuses([]core.ServiceStatus{
		{ID: "mail", State: "stopped", Address: ":25"},
		{ID: "shop@1", State: "stopped", Since: at, Starts: 1, Address: "127.0.0.1:1", Woken: &later, WakeSeconds: 2},
		{ID: "shop@2", State: "running", Since: later, Starts: 2, Address: "127.0.0.1:2", Instances: 1, Memory: 5, Woken: &at, WakeSeconds: 1},
		{ID: "shop@3", State: "paused", Since: at, Starts: 3, Address: "127.0.0.1:3", Problem: "no luck", Refusing: true},
	})
	want := []core.ServiceStatus{{ID: "mail", State: "stopped", Address: ":25"},
		{ID: "shop", State: "running", Since: later, Starts: 6, Address: "127.0.0.1:1 and 2 more", Instances: 1, Memory: 5, Woken: &later, WakeSeconds: 2,
			Problem: "instance 3: no luck", Refusing: true}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("mergeStatuses() = %+v, want %+v", got, want)
	}
}

func TestServiceIsStoppedSinceItsLastInstanceStopped(t *testing.T) {
	first, last := time.Unix(1000, 0), time.Unix(2000, 0)
	for state, want := range map[string]time.Time{"stopped": last, "running": first} {
		if got := sum([]core.ServiceStatus{{State: state, Since: first}, {State: state, Since: last}}).Since; !got.Equal(want) {
			t.Errorf("a service with two instances is %s since %v, want %v", state, got, want)
		}
	}
}

func TestMergedLogsKeepLinesIntact(t *testing.T) {
	var out bytes.Buffer
	var half sync.WaitGroup
	half.Add(2)
	err := mergeLogs(t.Context(), []core.ServiceID{"shop@1", "shop@2"}, &out, func(_ context.Context, id core.ServiceID, to io.Writer) error {
		to.Write([]byte("one\nhal"))
		half.Done()
		half.Wait()
		_, err := to.Write([]byte("f"))
		return err
	})
	for _, name := range []string{"shop-1 | ", "shop-2 | "} {
		if got := strings.Count(out.String(), name+"one\n") + strings.Count(out.String(), name+"half\n"); err != nil || got != 2 {
			t.Errorf("mergeLogs returned %v, want nil and the lines \"one\" and \"half\" with the prefix %q; output:\n%s", err, name, out.String())
		}
	}
}

func TestVersionHasNotFailedWhileAnInstanceServesIt(t *testing.T) {
	failed := core.ServiceStatus{ID: "chat@1", State: "paused", Refusing: true, Problem: "locked", DeployError: "locked"}
	for state, want := range map[string]string{"running": "", "frozen": "", "stopped": "locked"} {
		got := mergeStatuses([]core.ServiceStatus{failed, {ID: "chat@2", State: state}})[0]
		if got.DeployError != want || got.Problem == "" {
			t.Errorf("beside a %s instance, DeployError = %q and Problem = %q; want %q and a problem", state, got.DeployError, got.Problem, want)
		}
	}
}

func TestServiceBehindATCPListenerIsMarked(t *testing.T) {
	for serves, want := range map[core.ListenProtocol]bool{core.ServesHTTP: false, core.ServesTCP: true} {
		cfg := config("shop")
		cfg.Listeners = []core.Listener{{Settings: core.ListenerSettings{Protocol: serves}, Routes: []*core.Route{{PoolID: "web"}}}}
		if got := supervised(cfg)[1].GetsRawTCP; got != want {
			t.Errorf("with protocol %d, GetsRawTCP = %v, want %v", serves, got, want)
		}
	}
}

func TestServiceHangsOnlyWhileNoInstanceResponds(t *testing.T) {
	for other, want := range map[core.ServiceState]bool{"stopped": true, "starting": true, "running": false, "frozen": false} {
		s := New(&core.Config{}, Options{})
		s.note(protocol.Status{ID: "shop@2", State: "running", Hangs: true})
		s.note(protocol.Status{ID: "shop@1", State: other})
		for id, l := range s.locals {
			if got := l.Hang.Load() != nil; got != want {
				t.Errorf("with a hung and a %s instance, %s counts as hung: %v, want %v", other, id, got, want)
			}
		}
		s.note(protocol.Status{ID: "shop@2", State: "removed"})
		if s.local("shop@1").Hang.Load() != nil {
			t.Errorf("a %s instance counts as hung after the hung one was removed", other)
		}
	}
}
