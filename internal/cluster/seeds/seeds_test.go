package seeds

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"

	"roost/internal/cluster/gossip"
	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// member gossips on loopback.
type member struct {
	*gossip.Cluster
	*Finder
	stop func()
}

func options(name string) gossip.Options {
	o := gossip.Options{Self: core.Member{ID: core.MemberID(name), Roles: core.Balancer}, Cluster: "test", Bind: "127.0.0.1:0",
		Seeds: func(context.Context) []string { return nil }, Log: slog.New(slog.DiscardHandler)}
	if name == "agent" {
		o.Self.Roles = core.Agent
	}
	rand.Read(o.Self.Incarnation[:])
	return o
}

func keys(b byte) [][]byte { return [][]byte{bytes.Repeat([]byte{b}, 32)} }

func start(t *testing.T, name, dir string, keys [][]byte, sources ...core.SeedSource) *member {
	t.Helper()
	o := options(name)
	o.Keys = keys
	f := Attach(&o, sources, dir)
	c, err := gossip.New(o)
	must(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { c.Run(ctx) })
	m := &member{c, f, func() { cancel(); running.Wait() }}
	t.Cleanup(m.stop)
	return m
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (m *member) awaitPeer(t *testing.T, other *member) {
	t.Helper()
	waittest.For(t, fmt.Sprint(m.Self().ID, " reaches ", other.Self().ID), func() bool { return slices.Contains(m.Finder.reachableAddresses(), other.Self().Addr) })
}

func (m *member) awaitStatus(t *testing.T, text string) {
	t.Helper()
	waittest.For(t, "the status has "+text, func() bool { return strings.Contains(fmt.Sprint(m.Status()), text) })
}

func (m *member) awaitSource(t *testing.T) *member {
	t.Helper()
	waittest.For(t, "the seed source has responded", func() bool { s := m.Status()[0]; return s.Answered != nil && s.FailingSince == nil })
	return m
}

func TestHangingCommandDoesNotBlockLateFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "seeds")
	lb := start(t, "lb", "", keys(1))
	agent := start(t, "agent", "", keys(1), core.SeedSource{Command: []string{"sh", "-c", "sleep 600; true"}},
		core.SeedSource{Command: []string{"sh", "-c", "true"}}, core.SeedSource{Text: "file", File: file})
	agent.awaitStatus(t, "no such file")
	must(t, os.WriteFile(file, []byte(lb.Self().Addr), 0o600))
	agent.awaitPeer(t, lb)
	if s := agent.Status(); s[0].Source != "exec:sh" || s[1].Source != "exec:sh (2)" || s[2].Seeds != 1 || s[2].Problem != "" {
		t.Errorf("Status() = %+v, want the sources exec:sh and exec:sh (2), then a file with 1 seed and no problem", s)
	}
}

func TestSourcesArePolledEveryMinuteAndSoonerOnFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		var polls []time.Time
		ctx, cancel := context.WithCancel(t.Context())
		s := &source{writes: true, ask: func(context.Context, *gossip.Cluster) answer {
			if polls = append(polls, time.Now()); len(polls) <= 20 {
				return answer{addresses: []string{"a:1"}}
			} else if len(polls) == 30 {
				cancel()
			}
			return answer{err: errors.New("away")}
		}}
		f := &Finder{log: slog.New(slog.NewTextHandler(&log, nil)), sources: []*source{s}}
		f.run(ctx, &gossip.Cluster{})
		pauses := map[time.Duration]bool{}
		for i := 7; i < len(polls); i++ {
			pause := polls[i].Sub(polls[i-1])
			want := time.Minute
			if i > 20 {
				want = 10 * time.Second
			}
			pauses[pause] = true
			if (pause - want).Abs() > want/10 {
				t.Errorf("pause %d is %v, want %v", i, pause, want)
			}
		}
		if len(pauses) < 10 || len(f.addresses()) != 1 || !s.status.FailingSince.Equal(polls[20]) || strings.Count(log.String(), "away") != 1 {
			t.Errorf("%d distinct pauses, seeds %v, status %+v; want at least 10, 1 seed, and a failure since poll 20 that is logged once:\n%s", len(pauses), f.addresses(), s.status, &log)
		}
	})
}

func TestCommandAndFileSources(t *testing.T) {
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, "large"), make([]byte, maxList+1), 0o600))
	run := func(script string) answer { return runCommand(t.Context(), []string{"sh", "-c", script}, dir) }
	for want, a := range map[string]answer{
		"[a:7946] <nil>": run("echo a; echo b >&2"),
		`[] exit status 3; last output: "denied"`: run("echo a; echo denied >&2; exit 3"),
		"the list has more":                       run("cat large large"),
		"more than 65536 bytes":                   readFile(filepath.Join(dir, "large")),
		"not a regular file":                      readFile(dir),
	} {
		if got := fmt.Sprint(a.addresses, a.err); !strings.Contains(got, want) {
			t.Errorf("the source returned %q, want it to contain %q", got, want)
		}
	}
}

func TestSRVRecordsGiveHostsAndPorts(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	server := &dns.Server{Listener: ln, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		r := new(dns.Msg).SetReply(q)
		for _, data := range []string{"2 0 7947 b.test.", "1 0 7946 a.test.", "3 0 1 ."} {
			record, _ := dns.NewRR("_roost._tcp.test. 5 SRV " + data)
			r.Answer = append(r.Answer, record)
		}
		w.WriteMsg(r)
	})}
	var serving sync.WaitGroup
	serving.Go(func() { server.ActivateAndServe() })
	defer serving.Wait()
	defer ln.Close()
	resolver := &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return net.Dial("tcp", ln.Addr().String()) }}
	if a := lookUpSRV(t.Context(), resolver, "_roost._tcp.test."); a.err != nil || !slices.Equal(a.addresses, []string{"a.test.:7946", "b.test.:7947"}) {
		t.Errorf("lookUpSRV = %v, %v; want [a.test.:7946 b.test.:7947]", a.addresses, a.err)
	}
}
