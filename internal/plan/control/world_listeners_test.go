package control

import (
	"reflect"
	"testing"

	"roost/internal/core"
)

// retire returns the view of a listener after a reload has removed it, along with the first of two pools.
func retire(t *testing.T, l core.Listener, successors ...core.Listener) core.ListenerView {
	before := cacheConfig("", func(p *core.Pool) { p.ID = "gone" })
	after := cacheConfig("")
	before.Pools = append(before.Pools, after.Pools...)
	l.Name = "old"
	l.Address = ":80"
	before.Listeners = []core.Listener{l}
	after.Listeners = successors
	snap, _ := steps(t, NewWorld(newOrigin(1)), Configured{before}, Configured{after})
	return snap.Listeners[0]
}

func TestRetiredListenerLetsNoRequestBypassAuthentication(t *testing.T) {
	password := &core.Auth{Users: "/users"}
	service := &core.Auth{PoolID: "fn", Pool: 1}
	v := retire(t, core.Listener{Routes: []*core.Route{
		{PoolID: "gone", Auth: password},
		{PoolID: "fn", Pool: 1, Auth: &core.Auth{PoolID: "gone"}},
		{PoolID: "fn", Pool: 1, Auth: password},
		{PoolID: "fn", Pool: 1, Auth: service},
		{Reply: &core.Reply{Status: 204}},
	}})
	want := []*core.Route{
		{Reply: &core.Reply{Status: 404}},
		{Reply: &core.Reply{Status: 404}},
		{PoolID: "fn", Auth: password},
		{PoolID: "fn", Auth: &core.Auth{PoolID: "fn"}},
		{Reply: &core.Reply{Status: 204}},
	}
	for i := range want {
		if !reflect.DeepEqual(v.Routes[i], want[i]) {
			t.Errorf("route %d = %+v, want %+v", i, v.Routes[i], want[i])
		}
	}
	if bare := v.WithoutRoutes; bare == nil || bare.Name != "old" || bare.Routes != nil {
		t.Errorf("WithoutRoutes = %+v, want the listener old without routes", bare)
	}
}

func TestRetiredTCPListenerSendsNoHTTPReply(t *testing.T) {
	v := retire(t, core.Listener{Settings: core.ListenerSettings{Protocol: core.ServesTCP}, Routes: []*core.Route{{PoolID: "gone", Allow: core.Networks{}}}})
	if len(v.Routes) != 0 {
		t.Errorf("route = %+v, want none", v.Routes[0])
	}
}

func TestRetiredListenerTakesRestrictionsOnlyFromASuccessorOfItsKind(t *testing.T) {
	for name, l := range map[string]core.Listener{"http": {}, "service": {Service: "db"}, "tcp": {Settings: core.ListenerSettings{Protocol: core.ServesTCP}}} {
		l.ID = 1
		l.Address = ":80"
		l.ByValue = &core.ValueIndex{}
		l.Settings.Restricted = true
		v := retire(t, core.Listener{}, l)
		want := name == "http"
		if hasIndex := v.ByValue != nil; v.Settings.Restricted != want || hasIndex != want {
			t.Errorf("successor %s: Restricted = %t, has its index = %t; want both %t", name, v.Settings.Restricted, hasIndex, want)
		}
	}
}
