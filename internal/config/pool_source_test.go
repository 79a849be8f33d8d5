package config

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/core/sourcekind"
)

func TestSourcesCanBeMixedWithNodes(t *testing.T) {
	cfg := read(t, `
pools:
  api:
    nodes: [ "10.0.0.11:80", "srv:_http._tcp.API.internal", "dns:api.internal:8080", " Docker:app=api ", "docker:com.example/role=web:api:80", 'docker:a="b*2"', "consul:api?tag=v2&dc=eu",
      "kubernetes:default/api:http", "kubernetes:api", "srv:api.service.consul?server=::1" ]
    pins: { /big: { nodes: "10.0.0.99:80" } }
`)
	want := []core.NodeSource{{Scheme: "srv", Name: "_http._tcp.api.internal"}, {Scheme: "dns", Name: "api.internal", Port: "8080"},
		{Scheme: "docker", Name: "app=api"}, {Scheme: "docker", Name: "com.example/role=web:api", Port: "80"}, {Scheme: "docker", Name: `a="b*2"`}, {Scheme: "consul", Name: "api", Query: "dc=eu&tag=v2"},
		{Scheme: "kubernetes", Name: "default/api", Port: "http"}, {Scheme: "kubernetes", Name: "api"},
		{Scheme: "srv", Name: "api.service.consul", Query: "server=[::1]:53"}}
	p := cfg.Pools[0]
	if !reflect.DeepEqual(p.Sources, want) || len(p.Intent.Nodes) != 1 {
		t.Errorf("sources:\n%+v\nwant\n%+v\nnodes %+v, want one", p.Sources, want, p.Intent.Nodes)
	}
	again := read(t, string(cfg.Effective))
	if !reflect.DeepEqual(again.Pools[0].Sources, want) {
		t.Errorf("sources in the effective configuration:\n%+v\nwant\n%+v", again.Pools[0].Sources, want)
	}
}

// Versions without node sources read these as addresses.
func TestHostsNamedLikeSourcesStayHosts(t *testing.T) {
	cfg := read(t, `pools: { fn: { nodes: [ "consul:8500", "dns:53", "srv=docker:2375*2", "http://kubernetes", "[d5::1]:80", "docker:2376*2", "srv1:80*1.5", "k8s:80 * 2" ] } }`)
	var got []string
	for _, n := range cfg.Pools[0].Intent.Nodes {
		got = append(got, n.Addr)
	}
	if text := strings.Join(got, " "); text != "consul:8500 dns:53 docker:2375 kubernetes:80 [d5::1]:80 docker:2376 srv1:80 k8s:80" || len(cfg.Pools[0].Sources) > 0 {
		t.Errorf("got the addresses %s and the sources %v, want all eight entries as addresses", text, cfg.Pools[0].Sources)
	}
}

func TestEverySourceKindParsesItsExample(t *testing.T) {
	for kind := range sourcekind.All() {
		sources := read(t, fmt.Sprintf("pools: { api: { nodes: [ %q ] } }", kind.Example)).Pools[0].Sources
		if len(sources) != 1 || sources[0].Scheme != kind.Scheme || sources[0].String() != kind.Example {
			t.Errorf("%s: example %q was parsed as %#v, want one source that prints as the example", kind.Scheme, kind.Example, sources)
		}
	}
}
