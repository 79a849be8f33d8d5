package config

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

func TestServicesReachTheConfiguration(t *testing.T) {
	cfg := read(t, `
listeners:
  web: { address: ":80", service: shop }
services:
  shop:
    command: [ node, server.js ]
    working_dir: shop
    user: "shop:www"
    environment: { NODE_ENV: production, HOST: ~, KEY: "${HOST}!" }
    port: 3000
    idle: { freeze: off, stop: 1h }
  jobs: { command: ./jobs --all, port: "81", instances: 1, stop_timeout: 1m, depends_on: shop, ready: { http: /up, command: test -e up, delay: 1s } }
`)
	want := []core.Service{
		{ID: "jobs", Command: []string{"./jobs", "--all"}, Dir: "/etc/roost", Port: 81, Min: 1, Max: 1, Stop: 15 * time.Minute,
			StopTimeout: time.Minute, DependsOn: []core.ServiceID{"shop"}, Ready: core.Readiness{Delay: time.Second, HTTP: "/up", Command: []string{"test", "-e", "up"}}},
		{ID: "shop", Command: []string{"node", "server.js"}, Dir: "/etc/roost/shop", User: "shop:www", Environment: []string{"HOST=10.0.0.7", "KEY=10.0.0.7!", "NODE_ENV=production"},
			Port: 3000, Max: 1, Stop: time.Hour, Listeners: []string{":80"}},
	}
	if !reflect.DeepEqual(cfg.Services, want) {
		t.Errorf("parsed services:\n%+v\nwant\n%+v", cfg.Services, want)
	}
	if l := cfg.Listeners[0]; l.Service != "shop" || len(l.Routes) > 0 || l.Settings.MaxHead == 0 {
		t.Errorf("listener = %+v, want service shop, no routes and the default limits", l)
	}
	effective := string(cfg.Effective)
	if strings.Contains(effective, "10.0.0.7") || !strings.Contains(effective, "${HOST}!") {
		t.Errorf("want ${HOST}! and not the variable's value in the effective configuration, got:\n%s", effective)
	}
	if strings.Contains(effective, "limits:") {
		t.Errorf("the effective configuration shows limits, which do not apply to a service's listener:\n%s", effective)
	}
}

func TestRoutesLeaveOutTheListenersOfServices(t *testing.T) {
	cfg := read(t, `
listeners: { web: { address: ":80", service: shop }, api: { address: ":81" } }
services: { shop: { command: [ run ], port: 1 } }
pools: { fn: { nodes: [ "a:1" ] } }
`)
	if len(cfg.Listeners[0].Routes) != 0 || len(cfg.Listeners[1].Routes) != 1 {
		t.Errorf("listeners = %+v, want no routes on web and one on api", cfg.Listeners)
	}
}

func TestPostgreSQLIsCheckedByDefault(t *testing.T) {
	for service, want := range map[string]string{
		"command: /usr/lib/postgresql/17/bin/postgres -D data":        "postgres",
		"command: postgres, ready: { protocol: none }":                "",
		"command: podman run postgres":                                "",
		"command: podman run postgres, ready: { protocol: postgres }": "postgres",
	} {
		if got := read(t, "listeners: { db: { address: ':5432', service: db } }\nservices: { db: { port: 5432, "+service+" } }").Services[0].Ready.Protocol; got != want {
			t.Errorf("%s: readiness protocol = %q, want %q", service, got, want)
		}
	}
}

func TestDependenciesMustExistAndHaveNoCycle(t *testing.T) {
	for name, want := range map[string]string{"shpo": `there is no service "shpo"`, "db": "both before and after", "shop": "both before and after"} {
		text := "services: { shop: { command: a, port: 1, depends_on: db }, db: { command: b, port: 1, depends_on: [ " + name + " ] } }"
		cfg, ds := parse("roost.yaml", []byte(text), testSystem(t))
		if cfg != nil || !slices.ContainsFunc(ds, func(d Diagnostic) bool { return strings.Contains(d.Message, want) }) {
			t.Errorf("db depends on %s: diagnostics %+v, want an error with %q", name, ds, want)
		}
	}
}

func TestVariableNameMustBeLiteral(t *testing.T) {
	cfg, ds := parse("roost.yaml", []byte(`services: { shop: { command: [ run ], port: 1, environment: [ "${HOST}" ] } }`), testSystem(t))
	if cfg != nil || !slices.ContainsFunc(ds, func(d Diagnostic) bool { return strings.Contains(d.Message, "name of a variable") }) {
		t.Errorf("diagnostics %+v, want an error with \"name of a variable\"", ds)
	}
}

func TestCommandFlagsDefineAService(t *testing.T) {
	w := testSystem(t)
	byFile := w
	w.env = nil
	cfg, ds := fromFlags(Flags{Listen: []string{":80"}, Command: []string{"/usr/bin/node", "a b", "${HOST}"}, Port: "3000", Env: []string{"A=b=${HOST}"}, Freeze: "off", State: off, Admin: off}, w)
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %v", ds)
	}
	want := []core.Service{{ID: "node", Command: []string{"/usr/bin/node", "a b", "${HOST}"}, Dir: "/etc/roost", Environment: []string{"A=b=${HOST}"},
		Port: 3000, Max: 1, Stop: 15 * time.Minute, Listeners: []string{":80"}}}
	if !reflect.DeepEqual(cfg.Services, want) || len(cfg.Pools) > 0 || len(ds) > 0 {
		t.Errorf("fromFlags gives services %+v, %d pools and diagnostics %v; want only the services %+v", cfg.Services, len(cfg.Pools), ds, want)
	}
	if diff := roundTrip(cfg, byFile); diff != "" {
		t.Errorf("round trip: %s\n%s", diff, cfg.Effective)
	}
	for _, f := range []Flags{{Command: []string{}, Port: "1"}, {Command: []string{"a"}}, {Command: []string{"a"}, Port: "x"}, {Command: []string{"a"}, Port: "1", Env: []string{"=x"}}} {
		if cfg, ds := fromFlags(f, w); cfg != nil || ds[0].Path == "" || ds[0].File != "" {
			t.Errorf("fromFlags(%s): diagnostics %+v, want an error that names a flag", describeFlags(f), ds)
		}
	}
}

func TestProgramInheritsEnvironmentExceptRoostVariables(t *testing.T) {
	all := []string{"PATH=/bin", "ROOST_LISTENERS=x", "LISTEN_FDS=1", "NOTIFY_SOCKET=/run/x", "A=1", "B=2", "=C:=x"}
	if got := ownEnvironment(all, []string{"A=3"}); !slices.Equal(got, []string{"PATH=/bin", "B=2"}) {
		t.Errorf("ownEnvironment = %q, want PATH=/bin and B=2", got)
	}
	t.Setenv("HOME", "/root")
	for user, want := range map[string]bool{"": true, "nobody": false} {
		cfg, ds := FromFlags(Flags{Command: []string{"a"}, Port: "1", User: user, State: "off", Admin: "off"})
		if cfg == nil || slices.Contains(cfg.Services[0].Environment, "HOME=/root") != want {
			t.Errorf("as user %q: FromFlags = %+v, %v; want HOME inherited: %t", user, cfg, ds, want)
		}
	}
}

func TestExclusiveServices(t *testing.T) {
	cfg := read(t, `
listeners: { web: { address: ":80" } }
pools: { big: { service: big } }
services: { big: { command: a, port: 1, exclusive: [ gpu0, gpu1 ] } }
`)
	if got := cfg.Services[0].Exclusive; !reflect.DeepEqual(got, []string{"gpu0", "gpu1"}) || cfg.Pools[0].Settings.IdleConns != 0 {
		t.Errorf("exclusive = %q with %d idle connections, want both GPUs and none", got, cfg.Pools[0].Settings.IdleConns)
	}
	for more, want := range map[string]string{"instances: 1": "has one instance", "instances: 0-2": "has one instance", "depends_on: b": "never run together"} {
		text := "services: { a: { command: a, port: 1, exclusive: gpu, " + more + " }, b: { command: b, port: 1, exclusive: gpu } }"
		if _, ds := parse("roost.yaml", []byte(text), testSystem(t)); !strings.Contains(fmt.Sprint(ds), want) {
			t.Errorf("%s: diagnostics %v, want %q", more, ds, want)
		}
	}
}

func TestUniqueContainerOptionWarnsOnlyWithSeveralInstances(t *testing.T) {
	for service, want := range map[string]string{
		"command: docker run --rm --name shop app, instances: 0-4": `allows 4, because two containers cannot both have "--name shop"`,
		"instances: 2, command: podman run -p 9090:90 app":         `allows 2, because two containers cannot both have "--publish 9090:90"`,
		"command: docker run --rm --name shop app, instances: 1":   "",
		"command: docker run --rm app, instances: 0-4":             "",
		"command: server --name shop, instances: 0-4":              "",
	} {
		text := "listeners: { web: { address: ':80', service: shop } }\nservices: { shop: { port: 1, " + service + " } }"
		cfg, ds := parse("roost.yaml", []byte(text), testSystem(t))
		if cfg == nil {
			t.Fatalf("%s: rejected with %v, want it accepted", service, ds)
		}
		if got := fmt.Sprint(ds); !strings.Contains(got, want) || (want == "" && len(ds) > 0) {
			t.Errorf("%s: diagnostics %s, want %q", service, got, want)
		}
	}
}
