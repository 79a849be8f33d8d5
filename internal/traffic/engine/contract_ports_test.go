package engine_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"roost/internal/core"
	. "roost/internal/traffic/engine/enginetest"
)

func (engine subject) TestNamedPortsDoNotShareConnections(t *testing.T) {
	port := func(name string) string {
		return Node(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, name+" "+r.RemoteAddr) })
	}
	for name, protocol := range toNodes() {
		p := engine.start(t, func(s *Setup) {
			s.Pool.Protocol = protocol
			s.Routes = []*core.Route{{Match: core.Match{Hosts: []string{"web"}}, Port: "web"}, {}}
			s.Ports = []*core.NodePorts{{Addrs: map[string]string{"web": port("web")}}}
		}, port("own"))
		c, br := p.Send("")
		ask := func(host string) string {
			io.WriteString(c, CRLF("GET / HTTP/1.1", "Host: "+host))
			_, body := ReadAnswer(t, br, "GET")
			return body
		}
		web := ask("web")
		own := ask("own")
		p.Engine.Housekeeping()
		if !strings.HasPrefix(web, "web ") || !strings.HasPrefix(own, "own ") || ask("web") != web || ask("own") != own {
			t.Errorf("%s: the first responses were %q and %q, want ports web and own, each on a connection that is then reused", name, web, own)
		}
		p.turn(func(v *core.PoolView) {
			v.Nodes[0].Ports = &core.NodePorts{Addrs: map[string]string{"web": port("new")}}
		})
		if web = ask("web"); !strings.HasPrefix(web, "new ") || ask("own") != own {
			t.Errorf("%s: after the web port changed, it responded %q; want the new port, and the same connection to the other port", name, web)
		}
	}
}

func (engine subject) TestMissingNamedPortIsNotANodeFault(t *testing.T) {
	for name, protocol := range toNodes() {
		p := engine.start(t, func(s *Setup) {
			s.Pool.Protocol, s.Routes = protocol, []*core.Route{RouteBy(t, "path")}
			s.Routes[0].Port = "web"
			s.Ports = []*core.NodePorts{nil, {Addrs: map[string]string{"web": Node(t, func(http.ResponseWriter, *http.Request) {})}}}
		}, refusing(t), refusing(t))
		status, _ := p.getOnce()
		if l := p.First.Pools[0].Nodes[0].Live; status != 200 || l.Requests.Load() != 0 || l.BackoffUntil.Load() != 0 {
			t.Errorf("%s: status %d, and the node without the port counts %d requests; want 200, 0 requests and no hold", name, status, l.Requests.Load())
		}
	}
}
