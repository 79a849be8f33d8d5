package agent

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/plan/health/probe"
)

// startAnnouncer runs an announcer until the test ends. faults maps an address to the result of its health check: "refuses", "hangs",
// "fails once", or "unprobed" for a local error. next checks the next announcement, and takes "nothing" for none.
func startAnnouncer(t *testing.T) (faults *sync.Map, files chan reading, leave chan struct{}, next func(within time.Duration, want string)) {
	faults = new(sync.Map)
	published := make(chan string, 100)
	o := &Options{Drain: 10 * time.Second, Log: slog.New(slog.DiscardHandler)}
	a := &announcer{o: o, host: netip.MustParseAddr("10.0.0.1"), programs: newPrograms(o),
		check: func(_ context.Context, target *core.Target, _ *probe.Dialect) (string, bool) {
			how, faulty := faults.Load(target.Addr)
			if !faulty {
				return "", true
			}
			if faults.CompareAndDelete(target.Addr, "fails once"); how == "hangs" {
				time.Sleep(target.Settings.Timeout)
			}
			return how.(string), how != "unprobed"
		},
		publish: func(msg control.Announcements) error {
			var words []string
			for _, s := range msg.Services {
				if words = append(words, string(s.Service), s.Down); s.Draining != 0 {
					words = append(words, "drains")
				}
			}
			published <- strings.Join(strings.Fields(strings.Join(words, " ")), " ")
			return nil
		}}
	files = make(chan reading)
	leave = make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() { a.run(t.Context(), files, leave) })
	t.Cleanup(running.Wait)
	return faults, files, leave, func(within time.Duration, want string) {
		t.Helper()
		got := "nothing"
		select {
		case got = <-published:
		case <-time.After(within):
		}
		if got != want {
			t.Fatalf("announcement within %v = %q, want %q", within, got, want)
		}
	}
}

// servicesOf returns the services described by lines of "NAME DOMAIN PORT".
func servicesOf(lines ...string) (r reading) {
	for _, line := range lines {
		f := strings.Fields(line)
		one, _ := config.ServiceFromFlags(config.ServiceFlags{Name: f[0], Domains: f[1:2], Port: f[2]})
		r.services = append(r.services, one...)
	}
	return r
}

func TestAnnouncementContentAndTiming(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		faults, files, leave, next := startAnnouncer(t)
		one, _ := config.ServiceFromFlags(config.ServiceFlags{Domains: []string{"a"}, Port: "1"})
		two, _ := config.ServiceFromFlags(config.ServiceFlags{Domains: []string{"b"}, Port: "2"})

		next(time.Minute, "nothing") // before the files are read
		faults.Store("10.0.0.1:2", "fails once")
		files <- reading{services: append(one, two...)}
		next(time.Second, "a b")
		faults.Store("10.0.0.1:1", "fails once")
		next(time.Minute, "nothing")
		faults.Store("10.0.0.1:1", "hangs")
		faults.Store("10.0.0.1:2", "refuses")
		next(1300*time.Millisecond, "a b refuses")
		next(4*time.Second, "a hangs b refuses")
		faults.Delete("10.0.0.1:2")
		next(1200*time.Millisecond, "a hangs b")
		files <- reading{services: two}
		next(time.Millisecond, "a hangs drains b")
		next(9*time.Second, "nothing")
		next(3*time.Second, "b")
		close(leave)
		next(time.Millisecond, "b drains")
	})
}

func TestSlowServiceDoesNotBlockOthersAtStart(t *testing.T) {
	for how, want := range map[string]string{"hangs": "a", "unprobed": "a b unprobed"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				faults, files, _, next := startAnnouncer(t)
				faults.Store("10.0.0.1:2", how)
				r := servicesOf("a a 1", "b b 2")
				r.services[1].Health.Timeout = time.Minute
				files <- r
				next(6*time.Second, want)
			})
		})
	}
}

func TestNewServicesAreAnnouncedTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		faults, files, _, next := startAnnouncer(t)
		files <- servicesOf("a a 1")
		next(time.Millisecond, "a")
		files <- servicesOf("a a 1", "b b 2", "c c 3")
		next(time.Millisecond, "a b c")
		faults.Store("10.0.0.1:4", "hangs")
		files <- servicesOf("a a 1", "b b 2", "d d 4")
		next(300*time.Millisecond, "a b c drains")
	})
}

func TestRenamedServiceServesUntilReplacementIsUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		faults, files, _, next := startAnnouncer(t)
		files <- servicesOf("old a 1")
		next(time.Second, "old")
		faults.Store("10.0.0.1:2", "refuses")
		files <- servicesOf("new a 2")
		next(time.Second, "old drains")
		next(9*time.Second, "nothing")
		next(3*time.Second, "new refuses")
	})
}

func TestInvalidFileDoesNotAffectOthers(t *testing.T) {
	dir := t.TempDir()
	var log strings.Builder
	f := &files{o: &Options{Files: []string{dir}, Log: slog.New(slog.NewTextHandler(&log, nil))}, listed: map[string][]string{}}
	for _, step := range [][3]string{
		{"a.yaml", "a: { domains: a.org, port: 1 }", "a:1"},
		{"a.yaml~", "old: { domains: a.org, port: 1 }", "a:1"},
		{"B.YML", "\nb: { domains: b.org, prot: 2 }", "a:1, B.YML: the file has an error in line 2; see the agent's log"},
		{"B.YML", "b: { domains: b.org, port: 2 }", "b:2, a:1"},
		{"B.YML", "b: {", "b:2, a:1, B.YML: the file has an error in line 1; see the agent's log; its previous content stays in use"},
		{"B.YML", "# b: { domains: b.org, port: 2 }", "a:1"},
		{"c.json", `{"a": {"domains": "a.org", "port": 1}}`, "a:1, c.json: service a is already defined; a second definition needs a different port and no command"},
		{"c.json", `{"a": {"domains": "a.org", "port": 3}}`, "a:1, a:3"},
	} {
		if err := os.WriteFile(filepath.Join(dir, step[0]), []byte(step[1]), 0o600); err != nil {
			t.Fatal(err)
		}
		var got []string
		r := f.read()
		for _, s := range r.services {
			got = append(got, fmt.Sprintf("%s:%d", s.ID, s.Port))
		}
		for _, m := range r.mistakes {
			got = append(got, fmt.Sprintf("%s: %s", m.Service, m.FileError))
		}
		if strings.Join(got, ", ") != step[2] {
			t.Errorf("after writing %q to %s: read = %q, want %s", step[1], step[0], got, step[2])
		}
	}
	if strings.Count(log.String(), "a.yaml~ is ignored") != 1 || !strings.Contains(log.String(), "B.YML:2:22: b: unknown setting") {
		t.Errorf("want one warning that a.yaml~ is ignored, and the unknown setting at B.YML:2:22; the log is:\n%s", &log)
	}
}
