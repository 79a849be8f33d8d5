package e2e

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// TestAHundredReloadsDropNothing reloads by signal, API and file change, under 500 WebSockets and 1,000 requests/s. The reloads
// change nodes, weights, homes, keys, routes, pools, limits, listeners and logs.
func TestAHundredReloadsDropNothing(t *testing.T) {
	const reloads, sockets, rate = 100, 500, 1000
	nodes := lounges(t, 3)
	dir := t.TempDir()
	file := filepath.Join(dir, "roost.yaml")
	more := porttest.Free(t)
	web := porttest.Free(t)
	admin := porttest.Free(t)
	// NUMBER is replaced by a value that differs in each reload, so that no two configurations are equal.
	versions := []string{
		`listeners: { web: { address: "WEB" } }
pools: { fn: { nodes: [ "n1=N1", "n2=N2*2", "n3=N3" ], homes: 2, limits: { idle_timeout: NUMBERs } } }`,
		// A wildcard address that overlaps the previous one, a second listener, and an access log.
		`listeners: { web: { address: "WIDE", limits: { idle_timeout: NUMBERs } }, more: { address: "MORE" } }
pools: { fn: { nodes: [ "n1=N1", "n3=N3" ] } }
log: { access: DIR/access.log }`,
		// Different keys, a route for each kind of traffic, and a renamed listener.
		`cluster: other
listeners: { front: { address: "WEB", debug_header: true, upgrades: [] } }
routes:
  - { match: { path: "/rooms/**" }, key: "{path[1]}", pool: rooms }
  - { key: "query:ms", on_missing_key: balance, pool: fn }
pools:
  fn: { keeps: sessions, nodes: [ "n1=N1", "n2=N2" ], homes: 1, limits: { idle_timeout: NUMBERs } }
  rooms: { keeps: sessions, nodes: [ "n3=N3" ] }`,
		// The pool of the WebSockets is gone, and only one node is left.
		`listeners: { web: { address: "WEB", http2: false } }
pools: { other: { nodes: [ "n1=N1" ], retry: { tries: 2 }, limits: { idle_timeout: NUMBERs } } }`,
	}
	write := func(i int) {
		text := strings.NewReplacer("WEB", web, "WIDE", web[strings.LastIndex(web, ":"):], "MORE", more, "N1", nodes[0], "N2", nodes[1], "N3", nodes[2], "DIR", dir,
			"NUMBER", fmt.Sprint(20+i)).Replace(versions[i%len(versions)] + "\nadmin: { listen: ADMIN }\n")
		replaceFile(t, file, strings.ReplaceAll(text, "ADMIN", admin))
	}
	write(0)
	b := launchIn(t, 1, shortDir(t), admin, "-c", file)
	c := gather(t, sockets, rate, b.url)
	c.load.begun(t, rate)
	digest := b.status(t).Config
	for i := 1; i <= reloads; i++ {
		write(i)
		switch i % 4 { // in case 3, the balancer notices the changed file by itself
		case 0:
			b.signal(t, syscall.SIGHUP)
		case 1, 2:
			b.must(t, "reload")
		}
		waittest.Within(t, promptly, func() string {
			if s := b.status(t); s.Config == digest || !s.Reload.OK {
				return fmt.Sprintf("reload %d has not been applied: %+v", i, s.Reload)
			}
			return ""
		})
		digest = b.status(t).Config
		if i%len(versions) == 1 { // the version with the second listener
			if resp, _ := get(t, newClient(t, false), "http://"+more+"/more"); resp.Header.Get("Node") == "" {
				t.Errorf("reload %d: the response from the new listener has no Node header, want one from a node", i)
			}
		} else if conn, err := net.Dial("tcp", more); err == nil {
			conn.Close()
			t.Errorf("reload %d: the removed listener still accepts connections", i)
		}
	}
	c.load.begun(t, rate)
	c.disperse(t)
	_, _, metrics := b.ask(t, "/metrics")
	for _, by := range []string{"api", "signal", "file"} {
		if !regexp.MustCompile(`(?m)^roost_config_reloads_total\{by="` + by + `",result="done"\} \d\d`).MatchString(metrics) {
			t.Errorf("the metrics count fewer than 10 reloads by %s, want at least 10", by)
		}
	}
	waittest.Within(t, promptly, func() string {
		if s := b.status(t); len(s.Listeners) != 1 || len(s.Pools) != 1 || s.Listeners[0].Connections > 100 {
			return fmt.Sprintf("after the last reload: %d pools and the listeners %+v; want 1 pool, and 1 listener with at most 100 connections", len(s.Pools), s.Listeners)
		}
		return ""
	})
	if code := b.term(t); code != 0 {
		t.Errorf("exit code after SIGTERM = %d, want 0", code)
	}
}

func TestAReloadWithThreeMistakesChangesNothingAndNamesThemEverywhere(t *testing.T) {
	t.Parallel()
	nodes := echoes(t, 2)
	admin := porttest.Free(t)
	file := filepath.Join(t.TempDir(), "roost.yaml")
	// No health checks, because the first result would publish a new snapshot at an arbitrary time.
	good := fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\" } }\npools:\n  fn:\n    nodes: [ %s ]\n    health: { probe: none }\nadmin: { listen: %s }\n", nodes[0], admin)
	bad := strings.Replace(good, "  fn:\n", "  fn:\n    hoems: 2\n    homes: three\n    queue: { timeout: soon }\n", 1)
	mistakes := []struct{ at, message string }{
		{":4:5", `unknown setting "hoems"; did you mean "homes"?`},
		{":5:12", `"three" is not a whole number`},
		{":6:23", `"soon" is not a duration`},
	}
	replaceFile(t, file, good)
	b := launchIn(t, 1, shortDir(t), admin, "-c", file)
	before := b.status(t)
	replaceFile(t, file, bad)

	out, stderr, code := b.roost(t, "reload")
	if code != 1 || out != "" {
		t.Errorf("roost reload of an invalid file: exit code %d, stdout %q; want 1 and no output", code, out)
	}
	for _, m := range mistakes {
		if !strings.Contains(stderr, file+m.at+": ") || !strings.Contains(stderr, m.message) {
			t.Errorf("the output of roost reload lacks the position %s or the message %q:\n%s", m.at, m.message, stderr)
		}
	}
	checkMistakes := func(where string, got []core.Mistake) {
		t.Helper()
		if len(got) != len(mistakes) {
			t.Errorf("%s reports %d mistakes, want %d: %+v", where, len(got), len(mistakes), got)
			return
		}
		for i, m := range mistakes {
			if at := fmt.Sprintf(":%d:%d", got[i].Line, got[i].Column); got[i].File != file || at != m.at || !strings.Contains(got[i].Message+"; "+got[i].Fix, m.message[:20]) {
				t.Errorf("%s reports the mistake %+v, want %s: %s", where, got[i], m.at, m.message)
			}
		}
	}
	var answer api.Reload
	if code, body := b.post(t, "/api/v1/reload"); code != http.StatusOK || json.Unmarshal([]byte(body), &answer) != nil || answer.OK {
		t.Errorf("POST /api/v1/reload = %d %s, want 200 with a failed reload in the body", code, body)
	}
	checkMistakes("the API", answer.Errors)
	after := b.status(t)
	checkMistakes("the status", after.Reload.Errors)
	if after.Reload.OK || after.Config != before.Config || after.Snapshot != before.Snapshot || after.Pools[0].Digest != before.Pools[0].Digest {
		t.Errorf("status after the invalid reload = %+v, want a failed reload with the earlier configuration, snapshot and table: %+v", after, before)
	}
	for _, m := range mistakes {
		b.stderr.await(t, 1, "a log line for "+m.at, func(line string) bool {
			return strings.Contains(line, "level=ERROR") && strings.Contains(line, "at="+file+m.at+" ")
		})
	}
	_, _, metrics := b.ask(t, "/metrics")
	for _, want := range []string{`(?m)^roost_config_last_reload_success 0$`, `(?m)^roost_config_reloads_total\{by="api",result="refused"\} [1-9]`,
		`(?m)^roost_config_error_info\{code="[a-z_]+",column="5",file="` + regexp.QuoteMeta(file) + `",line="4"\} 1$`,
		`(?m)^roost_config_error_info\{code="[a-z_]+",column="12",file=".*",line="5"\} 1$`,
		`(?m)^roost_config_error_info\{code="[a-z_]+",column="23",file=".*",line="6"\} 1$`} {
		if !regexp.MustCompile(want).MatchString(metrics) {
			t.Errorf("no line of the metrics matches %s", want)
		}
	}
	get(t, newClient(t, false), b.url("/traffic/goes/on"))

	replaceFile(t, file, good)
	b.must(t, "reload")
	if s := b.status(t); !s.Reload.OK || len(s.Reload.Errors) > 0 || s.Config != before.Config {
		t.Errorf("after the file was restored: reload %+v, configuration %v; want OK without errors, and %v", s.Reload, s.Config, before.Config)
	}
	if _, _, metrics := b.ask(t, "/metrics"); !strings.Contains(metrics, "\nroost_config_last_reload_success 1\n") || strings.Contains(metrics, "roost_config_error_info{") {
		t.Error("after the file was restored, want roost_config_last_reload_success 1 and no roost_config_error_info in the metrics")
	}
}
