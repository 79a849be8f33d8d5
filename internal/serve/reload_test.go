package serve

import (
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
	"roost/internal/testkit/porttest"
)

// reloaded reloads the configuration, and fails the test if the reload fails.
func (lb *testBalancer) reloaded() api.Reload {
	lb.t.Helper()
	r := lb.Reload(lb.t.Context(), "api", false)
	if !r.OK {
		lb.t.Fatalf("reload failed: %+v", r.Errors)
	}
	return r
}

func TestConnectionsSurviveListenerRenameAndReorder(t *testing.T) {
	t.Parallel()
	node, release := echo(t, "n")
	a, b := porttest.Free(t), porttest.Free(t)
	lb := start(t, fmt.Sprintf(`
listeners: { one: { address: %q }, two: { address: %q } }
pools: { fn: { nodes: [ %s ] } }
`, a, b, node), testOptions{})
	idle := dial(t, a)
	busy := dial(t, a)
	tunnel := dial(t, b)
	busy.send("/slow")
	lb.await("the request is in flight", func(s core.Status) bool { return s.Pools[0].InFlight == 1 })
	idle.get("/x") // not earlier, because it may still count as in flight when its response arrives
	tunnel.upgrade("/ws")

	other, _ := echo(t, "other")
	lb.write(fmt.Sprintf(`
listeners: { second: { address: %q }, first: { address: %q, limits: { connections: 50 } } }
pools: { renamed: { nodes: [ %s ] } }
`, b, a, other))
	r := lb.reloaded()
	for _, want := range []string{"name one → first", "name two → second", "limits.connections auto → 50", "pool renamed: added", "pool fn: removed"} {
		if !strings.Contains(strings.Join(r.Changes, "\n"), want) {
			t.Errorf("reload changes = %q, want them to contain %q", r.Changes, want)
		}
	}
	if body, closes := idle.get("/y"); body != "other /y" || closes {
		t.Errorf("response on the idle connection = %q with close %v, want \"other /y\" without close", body, closes)
	}
	if err := tunnel.echoes(); err != nil {
		t.Errorf("the tunnel broke during the reload: %v", err)
	}
	release()
	if body, closes := busy.receive(); body != "n /slow" || closes {
		t.Errorf("response to the request in flight = %q with close %v, want \"n /slow\" without close", body, closes)
	}
	s := lb.Status()
	if len(s.Listeners) != 2 || s.Listeners[0].Name != "second" || s.Listeners[0].Address != b || s.Listeners[0].Connections != 1 {
		t.Errorf("listeners = %+v, want two, the first named \"second\" at %s with 1 connection", s.Listeners, b)
	}
	if s.Reload.By != "api" || !s.Reload.OK {
		t.Errorf("last reload in the status = %+v, want a successful one by \"api\"", s.Reload)
	}
}

func TestRemovedListenerRefusesNewConnectionsAndDrains(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	a, b := porttest.Free(t), porttest.Free(t)
	both := fmt.Sprintf(`
listeners: { one: { address: %q }, two: { address: %q } }
pools: { fn: { nodes: [ %s ] } }
`, a, b, node)
	lb := start(t, both, testOptions{})
	stays := dial(t, a)
	idle := dial(t, b)
	tunnel := dial(t, b)
	stays.get("/x")
	idle.get("/x")
	tunnel.upgrade("/ws")

	lb.write(fmt.Sprintf(`
listeners: { one: { address: %q } }
pools: { fn: { nodes: [ %s ] } }
`, a, node))
	lb.reloaded()
	refused(t, b)
	if err := tunnel.echoes(); err != nil {
		t.Errorf("the tunnel broke when its listener was removed: %v", err)
	}
	if err := idle.ended(); err != nil {
		t.Errorf("the removed listener's idle connection was not closed: %v", err)
	}
	s := lb.await("the removed listener has only the tunnel left", func(s core.Status) bool { return s.Listeners[1].Connections == 1 })
	if l := s.Listeners[1]; l.Name != "two" || !l.Retired {
		t.Errorf("status of the removed listener = %+v, want name \"two\" and retired", l)
	}

	// The address can be configured again while the tunnel is still open.
	lb.write(both)
	lb.reloaded()
	if body, _ := dial(t, b).get("/again"); body != "n /again" {
		t.Errorf("body at the restored address = %q, want \"n /again\"", body)
	}
	if err := tunnel.echoes(); err != nil {
		t.Errorf("the tunnel broke when its address was restored: %v", err)
	}
	tunnel.Close()
	lb.await("the retired listener is forgotten", func(s core.Status) bool { return len(s.Listeners) == 2 && !s.Listeners[1].Retired })
	if body, closes := stays.get("/y"); body != "n /y" || closes {
		t.Errorf("response on the unchanged listener's connection = %q with close %v, want \"n /y\" without close", body, closes)
	}
}

func TestABroaderAddressReplacesANarrowerOneOfTheSamePort(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	a := porttest.Free(t)
	_, port, _ := net.SplitHostPort(a)
	conf := func(address string) string {
		return fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ %s ] } }\n", address, node)
	}
	lb := start(t, conf(a), testOptions{})
	tunnel := dial(t, a)
	tunnel.upgrade("/ws")
	for _, address := range []string{":" + port, a, "[::]:" + port, "0.0.0.0:" + port} {
		lb.write(conf(address))
		lb.reloaded()
		if body, _ := dial(t, a).get("/x"); body != "n /x" {
			t.Errorf("body after the reload to %s = %q, want \"n /x\"", address, body)
		}
	}
	if err := tunnel.echoes(); err != nil {
		t.Errorf("the tunnel broke during the reloads: %v", err)
	}
}

func TestInvalidFileChangesNothingAndIsReportedWithPositions(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	lb := start(t, fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ %s ] } }\n", node), testOptions{})
	before := lb.Status()
	conn := dial(t, lb.addr("web"))
	conn.get("/x")

	lb.write("listeners:\n  web: { adress: \":1\" }\npools:\n  fn: { nodes: [ a ], homes: 99 }\n")
	at := len(lb.log.String())
	r := lb.Reload(t.Context(), "api", false)
	if r.OK || len(r.Errors) != 3 || r.Digest != before.Config || len(r.Changes) != 0 {
		t.Fatalf("reload of an invalid file = %+v, want a failure with 3 errors, the old digest and no changes", r)
	}
	for i, want := range []struct {
		line int
		text string
	}{{2, "adress"}, {4, "a"}, {4, "99"}} {
		e := r.Errors[i]
		if e.Line != want.line || e.Column == 0 || e.File != lb.file || !strings.Contains(e.Message, want.text) {
			t.Errorf("error %d = %+v, want %q in the message, and a position with a column at %s:%d", i, e, want.text, lb.file, want.line)
		}
		lb.log.await(at, fmt.Sprintf("at=%s:%d:%d", lb.file, e.Line, e.Column))
	}
	lb.log.await(at, `reload failed; the previous configuration stays in use`)
	s := lb.Status()
	if s.Config != before.Config || s.Snapshot < before.Snapshot || s.Reload.OK || s.Reload.By != "api" || !slices.Equal(s.Reload.Errors, r.Errors) {
		t.Errorf("status has config %v, snapshot %v and last reload %+v; want config %v, snapshot at least %v and the failed reload by \"api\" with its errors",
			s.Config, s.Snapshot, s.Reload, before.Config, before.Snapshot)
	}
	if body, _ := conn.get("/y"); body != "n /y" {
		t.Errorf("body after the failed reload = %q, want \"n /y\"", body)
	}
}

func TestFailedReloadLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	old := porttest.Free(t)
	fresh := porttest.Free(t)
	lb := start(t, fmt.Sprintf("listeners: { web: { address: %q } }\npools: { fn: { nodes: [ %s ] } }\n", old, node), testOptions{})
	lb.write(fmt.Sprintf("listeners: { new: { address: %q }, taken: { address: %q } }\npools: { fn: { nodes: [ %s ] } }\n", fresh, busy.Addr(), node))
	for range 2 { // a socket leaked by the first attempt would add an error to the second
		r := lb.Reload(t.Context(), "api", false)
		if r.OK || len(r.Errors) != 1 || r.Errors[0].Path != "listeners.taken.address" || !strings.Contains(r.Errors[0].Message, "already in use") {
			t.Fatalf("reload = %+v, want one \"already in use\" error at listeners.taken.address", r)
		}
		refused(t, fresh)
	}
	if body, _ := dial(t, old).get("/x"); body != "n /x" {
		t.Errorf("body at the old address after the failed reloads = %q, want \"n /x\"", body)
	}
	busy.Close()
	lb.reloaded()
	if body, _ := dial(t, fresh).get("/x"); body != "n /x" {
		t.Errorf("body at the new address after the successful reload = %q, want \"n /x\"", body)
	}
	refused(t, old)
}

func TestReloadRejectsSettingsThatNeedRestart(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	lb := start(t, fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ %s ] } }\n", node), testOptions{})
	lb.write(fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ %s ] } }\nstate: %s\nadmin: off\n", node, t.TempDir()))
	r := lb.Reload(t.Context(), "api", false)
	if r.OK || len(r.Errors) != 2 || r.Errors[0].Path != "state" || r.Errors[1].Path != "store" || r.Errors[0].Code != codeRestart ||
		!strings.Contains(r.Errors[0].Fix, "roost upgrade") || r.Errors[0].File != lb.file {
		t.Errorf("reload = %+v, want errors for state and store, the first with code %s, the file's name and \"roost upgrade\" as its fix", r, codeRestart)
	}
}

func TestDryReloadReportsChangesWithoutApplyingThem(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	conf := "listeners: { web: { address: %q } }\npools: { fn: { nodes: [ %s ] } }\n"
	a, b := porttest.Free(t), porttest.Free(t)
	lb := start(t, fmt.Sprintf(conf, a, node), testOptions{})
	before := lb.Status()
	lb.write(fmt.Sprintf(conf, b, node))
	r := lb.Reload(t.Context(), "api", true)
	if want := []string{"listener " + b + ": added", "listener " + a + ": removed"}; !r.OK || !slices.Contains(r.Changes, want[0]) || !slices.Contains(r.Changes, want[1]) {
		t.Errorf("dry reload = %+v, want success with the changes %q", r, want)
	}
	after := lb.Status()
	if after.Config != before.Config || after.Reload.By != before.Reload.By || r.Digest != before.Config {
		t.Errorf("after a dry reload: config %v, last reload by %q, result digest %v; want %v, %q and the same digest",
			after.Config, after.Reload.By, r.Digest, before.Config, before.Reload.By)
	}
	refused(t, b)
}

func TestReloadWithoutFileRereadsCertificates(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	ca := pkitest.New(t, "ca")
	file := filepath.Join(t.TempDir(), "both.pem")
	issue := func(name string) {
		leaf := ca.Issue(t, nil, name)
		if err := os.WriteFile(file, slices.Concat(leaf.PEM, leaf.KeyPEM), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	issue("old.example.com")
	lb := start(t, fmt.Sprintf(`listeners: { web: { address: "127.0.0.1:0", tls: true } }
tls: { certificates: [ { cert: %s, key: %[1]s } ] }
pools: { fn: { nodes: [ %s ] } }
`, file, node), testOptions{before: func(b *Balancer) { b.o.Load = nil }})
	issue("new.example.com")
	if r := lb.Reload(t.Context(), BySignal, false); !r.OK || r.Note != noFileNote {
		t.Errorf("reload without a file = %+v, want success with the note %q", r, noFileNote)
	}
	if s := lb.Status(); !s.Reload.OK || len(s.Reload.Warnings) > 0 || s.Listeners[0].Certificates[0].Names[0] != "new.example.com" {
		t.Errorf("status has reload %+v and listeners %+v, want success without warnings and the certificate for new.example.com", s.Reload, s.Listeners)
	}
	lb.log.await(0, "there is no configuration file")
}

func TestTheAccessLogMovesToAnotherFileWithoutLosingLines(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	dir := t.TempDir()
	conf := func(file string) string {
		return fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ %s ] } }\nlog: { access: %s }\n", node, file)
	}
	one := filepath.Join(dir, "one.log")
	two := filepath.Join(dir, "two.log")
	lb := start(t, conf(one), testOptions{})
	conn := dial(t, lb.addr("web"))
	conn.get("/before")
	conn.get("/between") // ensures that /before is logged; this request's line may go to either file
	lb.write(conf(two))
	lb.reloaded()
	conn.get("/after")
	conn.Close()
	if err := lb.end(); err != nil {
		t.Fatal(err)
	}
	first, err1 := os.ReadFile(one)
	second, err2 := os.ReadFile(two)
	if err1 != nil || err2 != nil || !strings.Contains(string(first), `"/before"`) || !strings.Contains(string(second), `"/after"`) ||
		strings.Count(string(first)+string(second), "\n") != 3 {
		t.Errorf("want /before in the old access log, /after in the new one and 3 lines in total; old (error %v):\n%snew (error %v):\n%s", err1, first, err2, second)
	}
}

func TestLevelAndFormatOfTheLogFollowAReload(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	conf := "listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ %s ] } }\nlog: { level: %s, format: %s }\n"
	lb := start(t, fmt.Sprintf(conf, node, "info", "text"), testOptions{})
	with := lb.Balancer.log.With("part", "x").WithGroup("g")
	lb.write(fmt.Sprintf(conf, node, "error", "json"))
	lb.reloaded()
	at := len(lb.log.String())
	with.Warn("not worth a line")
	with.Error("worth a line", "k", 1)
	if got := lb.log.String()[at:]; strings.Contains(got, "not worth") || !strings.Contains(got, `"msg":"worth a line","part":"x","g":{"k":1}`) {
		t.Errorf("log after the reload = %q, want only the error, as JSON with its attributes", got)
	}
}

func TestChangedFileIsReloadedAndFailureIsLoggedOnce(t *testing.T) {
	t.Parallel()
	one, _ := echo(t, "one")
	two, _ := echo(t, "two")
	conf := func(node string) string {
		return fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ %s ] } }\n", node)
	}
	lb := start(t, conf(one), testOptions{watches: true})
	lb.write(conf(one))
	lb.write(conf(two))
	lb.await("the changed file is reloaded", func(s core.Status) bool { return s.Reload.By == ByFile && s.Reload.OK })
	if body, _ := dial(t, lb.addr("web")).get("/x"); body != "two /x" {
		t.Errorf("body after the file changed = %q, want \"two /x\"", body)
	}
	lb.write("pools: {")
	lb.await("the status reports the failed reload", func(s core.Status) bool { return !s.Reload.OK })
	at := lb.log.await(0, "reload failed")
	lb.Reload(t.Context(), ByFile, false) // the same invalid file
	lb.write(conf(two))
	lb.await("the corrected file is reloaded", func(s core.Status) bool { return s.Reload.OK })
	if n := strings.Count(lb.log.String()[at:], "reload failed"); n != 0 {
		t.Errorf("the same reload failure was logged %d more times, want 0", n)
	}
}

func TestADrainingBalancerRefusesReloadsAndChanges(t *testing.T) {
	t.Parallel()
	node, release := echo(t, "n")
	lb := start(t, fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ %s ] } }\n", node), testOptions{})
	idle := dial(t, lb.addr("web"))
	idle.get("/x")
	lb.await("the first request has ended", func(s core.Status) bool { return s.Pools[0].InFlight == 0 })
	conn := dial(t, lb.addr("web"))
	conn.send("/slow")
	lb.await("the request is in flight", func(s core.Status) bool { return s.Pools[0].InFlight == 1 })
	ended := make(chan error, 1)
	go func() { ended <- lb.end() }()
	lb.await("the balancer is draining and not ready", func(s core.Status) bool { return s.Draining && !s.Ready })
	if r := lb.Reload(t.Context(), BySignal, false); r.OK || r.Errors[0].Code != codeNotNow {
		t.Errorf("reload while draining = %+v, want a failure with code %s", r, codeNotNow)
	}
	_, err := lb.Change(t.Context(), core.SetHomes{Pool: "fn", Homes: 2}, nil)
	if c, ok := err.(*core.ChangeError); !ok || c.Code != core.CodeShuttingDown {
		t.Errorf("Change while draining = %v, want code %s", err, core.CodeShuttingDown)
	}
	// The status changes before the listener drains, so wait until the drain has closed an idle connection.
	if _, err := idle.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("read from an idle connection: %v, want EOF", err)
	}
	release()
	if body, closes := conn.receive(); body != "n /slow" || !closes {
		t.Errorf("response to the request in flight = %q with close %v, want \"n /slow\" with close", body, closes)
	}
	conn.Close()
	if err := <-ended; err != nil {
		t.Errorf("Run() = %v, want a clean shutdown", err)
	}
}

func TestStoreChangeErrorOmitsPassword(t *testing.T) {
	t.Parallel()
	a := &core.Config{Store: "postgres://roost:hush@db/roost"}
	b := &core.Config{Store: "postgres://roost:hush-hush@db/roost"}
	c := &core.Config{Store: "mysql://roost:hush@db/roost"}
	for now, want := range map[*core.Config]string{b: "the password", c: "to mysql://roost@db/roost"} {
		if ms := restartMistakes(a, now); len(ms) != 1 || !strings.Contains(ms[0].Message, want) || strings.Contains(ms[0].Message, "hush") {
			t.Errorf("restartMistakes() = %+v, want one that contains %q and no password", ms, want)
		}
	}
}

func TestConfigurationIsAppliedOnceItsMissingFilesAppear(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	conf := func(more string) string {
		return fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\" %s } }\npools: { fn: { nodes: [ %s ] } }\n", more, node)
	}
	leaf := pkitest.New(t, "ca").Issue(t, nil, "a.example")
	for name, arrive := range map[string]func(dir string, files map[string][]byte){
		"one after the other": func(dir string, files map[string][]byte) {
			for _, name := range slices.Sorted(maps.Keys(files)) {
				put(t, filepath.Join(dir, name), files[name])
			}
		},
		"as a mounted secret": func(dir string, files map[string][]byte) {
			for name, text := range files {
				put(t, filepath.Join(dir, "..1", name), text)
				if err := os.Symlink(filepath.Join("..data", name), filepath.Join(dir, name)); err != nil {
					t.Fatal(err)
				}
			}
			if err := os.Symlink("..1", filepath.Join(dir, "..data")); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			lb := start(t, conf(""), testOptions{watches: true})
			dir := filepath.Join(t.TempDir(), "not", "yet")
			lb.write(conf(fmt.Sprintf(", tls: { certificates: [ { cert: %[1]s/crt, key: %[1]s/key } ] }", dir)))
			lb.await("the reload fails for the missing files", func(s core.Status) bool { return !s.Reload.OK })
			arrive(dir, map[string][]byte{"crt": leaf.PEM, "key": leaf.KeyPEM})
			s := lb.await("the reload is retried and succeeds", func(s core.Status) bool { return s.Reload.OK && s.Reload.By == ByFile })
			if !s.Listeners[0].TLS {
				t.Errorf("listener status = %+v, want TLS", s.Listeners[0])
			}
		})
	}
}

func put(t *testing.T, file string, text []byte) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
}
