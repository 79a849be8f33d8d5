package render_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/render"
)

func file(t testing.TB, r core.Render, cfg *core.Config) *render.Output {
	t.Helper()
	for _, l := range cfg.Listeners {
		r.Listeners = append(r.Listeners, l.Name)
	}
	out, err := render.File(&r, cfg, render.Machine{})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func withPool(t testing.TB, pool string) *core.Config {
	t.Helper()
	cfg, diags := config.Parse("roost.yaml", []byte("routes: [ { match: { host: [ b.test, a.test ], path: /x/* } } ]\npools: { fn: { "+pool+" } }"))
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %v", diags)
	}
	return cfg
}

var everyValue = core.Render{TemplateFile: "all.tmpl", Template: `{{range .Listeners}}{{.Name}},{{.Address}},{{.Host}},{{.Port}},{{.RedirectPort}},
{{- range .Certificates}}{{.Cert}},{{.Key}},{{end}}{{range .Routes}}{{.Name}},{{end}}{{end}}
{{- range .Routes}}{{join .Hosts "+"}},{{.PathRegexp}},{{.Pool.Name}},{{end}}
{{- range .Pools}}{{.Name}},{{.TLS}}{{range .Nodes}},{{.Name}},{{.Address}},{{.Host}},{{.Port}},{{.Weight}}{{end}}{{end}}`}

var unsafeInValues = regexp.MustCompile(`[^\w.,:/*~@=\[\]()^$|+-]|\$[^,)]`)

func checkTemplateValues(t *testing.T, cfg *core.Config) {
	t.Helper()
	if text := file(t, everyValue, cfg).Text; unsafeInValues.Match(text) {
		t.Errorf("template values contain the unsafe text %q: %q", unsafeInValues.Find(text), text)
	}
}

func TestTemplateData(t *testing.T) {
	got := file(t, everyValue, withPool(t, `nodes: [ "b=[::1]:81*2", "a=unix:/run/a" ]`)).Text
	if want := "web,:8080,,8080,0,fn,a.test+b.test,^/x(/|$),fn,fn,false,a,unix:/run/a,,0,10,b,[::1]:81,::1,81,20"; string(got) != want {
		t.Errorf("rendered template:\ngot  %s\nwant %s", got, want)
	}
}

func TestTemplateErrorsAreReported(t *testing.T) {
	for text, want := range map[string]string{"\n{{.Pols}}": "x.tmpl:2", " \n": "is empty", "{{range 100}}" + strings.Repeat("x", 1<<20) + "{{end}}": "more than 64 MiB"} {
		if _, err := render.File(&core.Render{TemplateFile: "x.tmpl", Template: text}, &core.Config{}, render.Machine{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("File with template %.30q = %v, want an error with %q", text, err, want)
		}
	}
}

var bySocket = core.Render{Name: core.HAProxy, Socket: "/run/x"}

func TestChangesThatRequireHAProxyReload(t *testing.T) {
	const one = `nodes: [ "a=10.0.0.1:80" ]`
	for pool, reload := range map[string]bool{`nodes: []`: false, `nodes: [ "a=10.0.0.2:81*3", "[::1]:80" ]`: false,
		`nodes: [ "a=localhost:80" ]`: true, `nodes: [ "a=unix:/run/a" ]`: true, one + ", health: { rise: 7 }": true} {
		differs := func(r core.Render) bool {
			return file(t, r, withPool(t, one)).Mark != file(t, r, withPool(t, pool)).Mark
		}
		if with, without := differs(bySocket), differs(core.Render{Name: core.HAProxy}); with != reload || !without {
			t.Errorf("change to { %s }: needs a reload: %v with a socket, %v without; want %v and true", pool, with, without, reload)
		}
	}
}

const serversState = `1
# be_id be_name srv_id srv_name srv_addr ...
3 roost_fn 1 a 10.0.0.9 2 0 1 1 5 6 3 4 6 0 0 0 - 80 - 0 0 - - 0
3 roost_fn 2 gone 10.0.0.3 2 0 1 1 5 6 3 4 6 0 0 0 - 80 - 0 0 - - 0
3 roost_fn 3 stopped 10.0.0.4 0 1 1 1 5 6 3 4 14 0 0 0 - 80 - 0 0 - - 0
4 theirs 1 a 10.0.0.5 2 0 1 1 5 6 3 4 6 0 0 0 - 80 - 0 0 - - 0
`

func TestServersAreAddedBeforeOthersAreRemoved(t *testing.T) {
	changes, deletions, err := file(t, bySocket, withPool(t, `nodes: [ "a=10.0.0.1:80*2", "z=[::1]:80" ]`)).ServerCommands(serversState)
	want := []string{"set server roost_fn/a addr 10.0.0.1 port 80", "set server roost_fn/a weight 64", "add server roost_fn/z [::1]:80 id ", "enable health roost_fn/z",
		"set server roost_fn/z state ready", "set server roost_fn/gone state maint"}
	if err != nil || !slices.EqualFunc(changes, want, strings.HasPrefix) || !slices.Equal(deletions, []string{"del server roost_fn/stopped"}) {
		t.Errorf("ServerCommands = %q, %q, %v; want changes that begin with %q, and the deletion of roost_fn/stopped", changes, deletions, err, want)
	}
}

func FuzzServersState(f *testing.F) {
	f.Add(serversState)
	out := file(f, bySocket, withPool(f, `nodes: [ "a=10.0.0.1:80" ]`))
	f.Fuzz(func(t *testing.T, state string) {
		changes, deletions, _ := out.ServerCommands(state)
		for _, command := range append(changes, deletions...) {
			if strings.ContainsAny(command, ";\n\\<") || !strings.Contains(command, " roost_fn/") {
				t.Errorf("ServerCommands returned %q, want a single command for the backend roost_fn", command)
			}
		}
	})
}

func TestHasServers(t *testing.T) {
	for program := range programs {
		r := core.Render{Name: program}
		for pool, want := range map[string]bool{`nodes: []`: false, `nodes: [ "10.0.0.1:80" ]`: true} {
			if got := render.HasServers(&r, file(t, r, withPool(t, pool)).Text); got != want {
				t.Errorf("HasServers of the %s file for { %s } = %v, want %v", program, pool, got, want)
			}
		}
	}
	for text, want := range map[string]bool{"upstream a { server [::1]:80; }": true, "# server a:80;\nserver\r\n{ return 503; }": false} {
		if got := render.HasServers(&core.Render{Name: core.Nginx}, []byte(text)); got != want {
			t.Errorf("HasServers(%q) = %v, want %v", text, got, want)
		}
	}
}

func TestDeadNodesStayOnlyWhenAllAreDead(t *testing.T) {
	pools := []core.PoolStatus{
		{Nodes: []core.NodeStatus{{Address: "10.0.0.1:80", Health: "unhealthy"}, {Address: "10.0.0.2:80", Health: "checking"}}},
		{Nodes: []core.NodeStatus{{Address: "gone.test:80", Health: "unhealthy"}, {Address: "10.0.0.2:80", Health: "unhealthy"}}, Panic: true},
		{Nodes: []core.NodeStatus{{Address: "10.0.0.1:80", Health: "checking"}, {Address: "10.0.0.2:80", Health: core.Healthy.String()}}, MustPass: true},
	}
	render.TakeDownDead(pools, core.Nginx)
	for _, p := range pools {
		if p.Nodes[0].AdminState != "down" || p.Nodes[1].AdminState == "down" {
			t.Errorf("nodes after TakeDownDead: %+v, want only the first one down", p.Nodes)
		}
	}
}

func TestOnlyHAProxyKeepsAnUnhealthyNodeForItsSessions(t *testing.T) {
	for program, want := range map[string]string{core.HAProxy: "up down down", core.Nginx: "down down down"} {
		pools := []core.PoolStatus{{Nodes: []core.NodeStatus{{KeepsSessions: true}, {KeepsSessions: true, Declines: true}, {}}}}
		for i := range pools[0].Nodes {
			pools[0].Nodes[i].Health = core.Unhealthy.String()
			pools[0].Nodes[i].AdminState = core.AdminUp.String()
		}
		render.TakeDownDead(pools, program)
		if n := pools[0].Nodes; n[0].AdminState+" "+n[1].AdminState+" "+n[2].AdminState != want {
			t.Errorf("%s: nodes after TakeDownDead: %+v, want the states %s", program, n, want)
		}
	}
}
