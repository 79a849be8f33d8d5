package deploy

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/render"
	"roost/internal/testkit/waittest"
)

// fixture is a target that the test drives step by step.
type fixture struct {
	*target
	t       *testing.T
	setting *core.Render
	config  core.Config
	known   core.Status
}

func newFixture(t *testing.T) *fixture {
	dir := t.TempDir()
	f := &fixture{t: t, known: core.Status{Pools: []core.PoolStatus{{ID: "fn"}}}}
	f.config = core.Config{Pools: []core.Pool{{ID: "fn"}}, Render: []core.Render{{Name: "x", File: filepath.Join(dir, "x.conf"), Dir: dir, Timeout: time.Minute,
		TemplateFile: "x.tmpl", Template: "{{range .Pools}}{{range .Nodes}}{{.Name}}{{end}}{{end}}", Reload: []string{"cp", "x.conf", "loaded"}}}}
	f.setting = &f.config.Render[0]
	f.write("x.conf", "old")
	f.start()
	t.Cleanup(func() { f.file.close() })
	return f
}

// start creates the target anew, as after a restart of Roost.
func (f *fixture) start() {
	if f.target != nil {
		f.file.close()
	}
	f.target = newTarget(&Options{Log: slog.New(slog.DiscardHandler), Config: func() *core.Config { return &f.config }, Status: func() core.Status { return f.known }}, *f.setting)
	if !f.lock(time.Time{}) {
		f.t.Fatalf("cannot lock the rendered file: %s", f.status.Problem)
	}
}

func (f *fixture) write(name, text string) string {
	name = filepath.Join(f.setting.Dir, name)
	if err := os.WriteFile(name, []byte(text), 0o700); err != nil {
		f.t.Fatal(err)
	}
	return name
}

// expect runs one step with the given node, if any, and checks the state, the file and the loaded copy.
func (f *fixture) expect(node core.NodeID, state, inFile, loaded string) {
	f.t.Helper()
	f.known.Pools[0].Nodes = nil
	if node != "" {
		f.known.Pools[0].Nodes = []core.NodeStatus{{ID: node, Address: "127.0.0.1:1"}}
	}
	f.rerender(f.t.Context())
	f.step(f.t.Context())
	text, _ := f.file.read()
	has, _ := os.ReadFile(filepath.Join(f.setting.Dir, "loaded"))
	if f.status.State != state || string(text) != inFile || string(has) != loaded {
		f.t.Fatalf("with node %q: state %q, file %q, loaded %q; want %q, %q, %q\nstatus: %+v", node, f.status.State, text, has, state, inFile, loaded, f.status)
	}
}

func (f *fixture) expectProblem(words string) {
	f.t.Helper()
	if !strings.Contains(f.status.Problem, words) {
		f.t.Errorf("reported problem = %q, want it to contain %q", f.status.Problem, words)
	}
}

func TestReloadsAreLimitedToOnePerInterval(t *testing.T) {
	f := newFixture(t)
	f.setting.Interval = time.Hour
	f.expect("a", core.RenderInForce, "a", "a")
	f.expect("b", core.RenderPending, "a", "a")
	f.expect("a", core.RenderInForce, "a", "a")
	f.pace.last = f.pace.last.Add(-time.Hour)
	f.expect("c", core.RenderInForce, "c", "c")
	before := f.status.Reloads
	f.start()
	if f.expect("c", core.RenderInForce, "c", "c"); before != 2 || f.status.Reloads != 0 {
		t.Errorf("%d reloads before the restart and %d after it, want 2 and 0", before, f.status.Reloads)
	}
}

func TestServersAreKeptUntilAPeerResponds(t *testing.T) {
	for name, set := range map[string]func(f *fixture, heard bool){
		"caller": func(f *fixture, heard bool) { f.o.SourcesReady = func() bool { return heard } },
		"member": func(f *fixture, heard bool) {
			f.config.Gossip.Listen = "127.0.0.1:1"
			f.known.Members = core.MembersStatus{Self: "a", Members: []core.MemberStatus{{ID: "a", Heard: true}, {ID: "b", Heard: heard}}}
		},
		"source": func(f *fixture, heard bool) {
			f.known.Pools[0].Sources = []core.SourceStatus{{Answered: map[bool]*time.Time{true: {}}[heard]}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			set(f, false)
			if f.expect("", core.RenderHeld, "old", ""); !f.mayEmptyAt.IsZero() {
				t.Error("a deadline for writing an empty node list is set before any peer or source has responded")
			}
			set(f, true)
			f.expect("", core.RenderHeld, "old", "")
			if f.mayEmptyAt.IsZero() {
				t.Fatal("no deadline for writing an empty node list is set after a peer or source has responded")
			}
			f.mayEmptyAt = f.mayEmptyAt.Add(-announceDelay)
			f.expect("", core.RenderInForce, "", "")
		})
	}
}

func TestTestedFileWaitsForReloadPermission(t *testing.T) {
	f := newFixture(t)
	sudo := f.write("sudo", "#!/bin/sh\necho 'sudo: a password is required' >&2; exit 1")
	f.setting.Test = []string{sudo, "-n", "grep", "-v", "bad,*", "x.conf"}
	f.setting.Reload = []string{sudo, "-n", "cp", "x.conf", "loaded"}
	f.expect("bad", core.RenderFailed, "old", "")
	f.expect("a", core.RenderWaiting, "a", "")
	f.expectProblem("\n" + userName() + " ALL=(root) NOPASSWD: " + find("grep") + ` -v bad\,\* x.conf, ` + find("cp") + " x.conf loaded")
	f.expect("bad", core.RenderFailed, "a", "")
	f.start()
	f.expect("a", core.RenderWaiting, "a", "")
	f.write("sudo", "#!/bin/sh\nshift; exec \"$@\"")
	f.retryAt = time.Now()
	f.expect("a", core.RenderInForce, "a", "a")
}

func TestFileWaitsWhileTheProgramIsNotRunning(t *testing.T) {
	f := newFixture(t)
	f.setting.Reload = []string{"false"}
	f.rerender(f.t.Context())
	f.wanted.Addresses = []string{"unix:" + filepath.Join(f.setting.Dir, "nobody")}
	f.expect("", core.RenderWaiting, "", "")
}

func TestFailedChangeIsRolledBack(t *testing.T) {
	f := newFixture(t)
	f.setting.Check = []string{"sh", "-c", "echo not well; exit 1"}
	f.setting.Timeout = 2 * time.Second
	f.expect("a", core.RenderFailed, "old", "old")
	f.expectProblem("\nnot well")
	f.setting.Reload = []string{"sh", "-c", "seq 100000; exit 3"}
	f.setting.Timeout = waittest.HangTimeout
	f.expect("b", core.RenderFailed, "old", "old")
	if f.expectProblem("\n100000"); len(f.status.Problem) > 2*maxOutput {
		t.Errorf("the reported problem has %d bytes, want at most %d", len(f.status.Problem), 2*maxOutput)
	}
	os.Remove(f.path)
	f.setting.Test = []string{"sleep", "60"}
	f.setting.Timeout = 50 * time.Millisecond
	f.expect("c", core.RenderFailed, "", "old")
	if f.expectProblem("timed out after 50ms"); exists(f.path) {
		t.Error("the rollback left a file, although none existed before the change")
	}
}

func TestFileIsKeptIfARestrictionCannotBeRendered(t *testing.T) {
	f := newFixture(t)
	f.expect("a", core.RenderInForce, "a", "a")
	f.setting.Listeners = []string{"web"}
	f.config.Listeners = []core.Listener{{Name: "web", Routes: []*core.Route{{Name: "closed", Reply: &core.Reply{Status: 403}}}}}
	f.expect("b", core.RenderFailed, "a", "a")
	f.expectProblem("route closed: respond cannot be rendered")
}

func TestManualEditIsOverwrittenAndFileModeKept(t *testing.T) {
	f := newFixture(t)
	f.expect("a", core.RenderInForce, "a", "a")
	f.write("x.conf", "mine")
	f.audit(t.Context())
	f.expect("a", core.RenderInForce, "a", "a")
	if info, err := os.Stat(f.path); err != nil || info.Mode() != 0o700 {
		t.Errorf("Stat of the rewritten file = %v, %v; want mode 0700", info, err)
	}
}

func TestFileIsLockedAndAnUnfinishedChangeIsUndoneOnRestart(t *testing.T) {
	f := newFixture(t)
	if err := f.file.try([]byte("bad")); err != nil {
		t.Fatal(err)
	}
	if _, err := openFile(f.path, ""); !errors.Is(err, errLocked) || !fileEquals(f.path, []byte("bad")) {
		t.Errorf("second openFile = %v, want errLocked and an unchanged file", err)
	}
	if f.start(); !fileEquals(f.path, []byte("old")) {
		t.Error("a restart did not restore the old file")
	}
}

// HAProxy starts with all servers up after each reload.
func TestUnhealthyNodesAreLeftOutForHAProxyToo(t *testing.T) {
	f := newFixture(t)
	f.setting.Name = core.HAProxy
	f.setting.TemplateFile = ""
	f.config.Routes = []*core.Route{{PoolID: "fn"}}
	f.setting.Listeners = []string{"web"}
	f.config.Listeners = []core.Listener{{Name: "web", Address: ":80", Routes: f.config.Routes}}
	f.start()
	f.known.Pools[0].Nodes = []core.NodeStatus{{ID: "a", Address: "127.0.0.1:1"}, {ID: "b", Address: "127.0.0.1:2", Health: core.Unhealthy.String()}}
	f.rerender(f.t.Context())
	if text := string(f.wanted.Text); !strings.Contains(text, "127.0.0.1:1") || strings.Contains(text, "127.0.0.1:2") {
		t.Errorf("want the healthy node 127.0.0.1:1 but not the unhealthy 127.0.0.1:2 in the file, got:\n%s", text)
	}
}

func TestStandbyIsLeftOutWhileItsPrimaryRestarts(t *testing.T) {
	f := newFixture(t)
	f.known.Pools[0].Panic = true
	for primaryDeclines, want := range map[bool]int{false: 1, true: 2} {
		failed := core.NodeStatus{Address: "127.0.0.1:1", Health: core.Unhealthy.String(), Phase: core.PhaseFailed.String(), AdminState: core.AdminUp.String()}
		primary, standby := failed, failed
		primary.Declines = primaryDeclines
		standby.Declines = true
		f.known.Pools[0].Nodes = []core.NodeStatus{primary, standby}
		f.rerender(t.Context())
		nodes := f.pools[0].Intent.Nodes
		if got := len(nodes) - len(nodes[1].Holds); got != want || len(nodes[0].Holds) > 0 {
			t.Errorf("the primary declines too: %v; the file has the nodes %+v, want the first %d in use", primaryDeclines, nodes, want)
		}
	}
}

func TestInspectReadsTheVersionOfNginx(t *testing.T) {
	f := newFixture(t)
	f.setting.Name, f.setting.Test = core.Nginx, []string{f.write("nginx", "#!/bin/sh\necho nginx version: nginx/1.25.1 '(Ubuntu)' >&2\n"), "-t"}
	if got := Inspect(&f.config, f.setting, nil).Nginx; got != 1025001 {
		t.Errorf("Inspect: nginx version = %d, want 1025001", got)
	}
	f.setting.Test = []string{"docker", "exec", "web", "nginx", "-t"}
	if got := Inspect(&f.config, f.setting, nil).Nginx; got != 0 {
		t.Errorf("Inspect: version of an nginx in a container = %d, want 0 (unknown)", got)
	}
}

func TestHAProxyFileHasTheLastAddressWhileTheResolverFails(t *testing.T) {
	f := newFixture(t)
	f.setting.Name = core.HAProxy
	f.setting.TemplateFile = ""
	f.setting.Listeners = []string{"web"}
	f.config.Routes = []*core.Route{{PoolID: "fn"}}
	f.config.Listeners = []core.Listener{{Name: "web", Address: ":80", Routes: f.config.Routes}}
	f.start()
	f.known.Pools[0].Nodes = []core.NodeStatus{{ID: "a", Address: "app:3000", Weight: 1}}
	renderWith := func(last netip.Addr) *render.Output {
		f.o.Unresolved = func(context.Context, string, time.Duration) netip.Addr { return last }
		f.rerender(t.Context())
		return f.wanted
	}
	resolved := renderWith(netip.Addr{})
	stale := renderWith(netip.MustParseAddr("192.0.2.1"))
	if !bytes.Contains(stale.Text, []byte("init-addr 192.0.2.1")) || stale.Mark != resolved.Mark {
		t.Errorf("during the outage, want the last address and the mark %s, got %s:\n%s", resolved.Mark, stale.Mark, stale.Text)
	}
	if after := renderWith(netip.Addr{}); !bytes.Equal(after.Text, resolved.Text) {
		t.Errorf("after the outage, want the earlier file, got:\n%s", after.Text)
	}
}
