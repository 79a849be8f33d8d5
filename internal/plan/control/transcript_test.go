package control

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
	"roost/internal/plan/edits/intent"
)

var update = flag.Bool("update", false, "rewrite the transcripts; review the diff afterwards")

// TestTranscripts replays each file in testdata against a world. A file consists of blocks separated by
// empty lines. A block has directives, a line of four dashes, and the expected output. The directives are:
//
//	configure [cluster=NAME] [digest=N]     apply the following pool, node, pin, listener and route lines
//	edit VERB POOL ...                      make a change with intent.Apply: add, remove, weight, drain, down,
//	                                        undrain, pin, unpin, homes
//	list SOURCE POOL [NODE=ADDRESS]...      deliver a source's listing for a pool
//	restart                                 start a new process with the stored edits and tables
//	probe POOL NODE [@ADDRESS] ok|REASON    deliver a probe result, optionally for another address; a REASON that
//	                                        begins with "refused" means that the machine responded
//	count POOL NODE|- FIELD=N...            add N to the live counters and gauges
//	run DURATION                            advance the time, at ten ticks a second
//	homes POOL KEY...                       print the homes of keys
//	status                                  print the status
func TestTranscripts(t *testing.T) {
	files, _ := filepath.Glob("testdata/*.txt")
	if len(files) == 0 {
		t.Fatal("no transcripts match testdata/*.txt")
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			s := player{t: t, w: NewWorld(newOrigin(0xa1, 0xb2, 0xc3, 0xd4))}
			var got strings.Builder
			for i, block := range strings.Split(strings.TrimSpace(string(text)), "\n\n") {
				if i > 0 {
					got.WriteString("\n")
				}
				directives, _, _ := strings.Cut(block+"\n", "----\n")
				got.WriteString(directives)
				if out := s.play(directives); directives != "" && !onlyComments(directives) {
					got.WriteString("----\n" + out)
				}
			}
			if *update {
				if err := os.WriteFile(file, []byte(got.String()), 0o644); err != nil {
					t.Fatal(err)
				}
			} else if got.String() != string(text) {
				t.Errorf("the output differs from %s (-update rewrites the file); got:\n%s", file, got.String())
			}
		})
	}
}

func onlyComments(s string) bool {
	for line := range strings.Lines(s) {
		if !strings.HasPrefix(line, "#") {
			return false
		}
	}
	return true
}

// player runs the directives of a transcript against a world in virtual time.
type player struct {
	t      *testing.T
	w      *World
	now    time.Duration
	out    strings.Builder
	edits  *core.Edits
	cfg    *core.Config
	listed []core.Listing
	disk   disk
}

func (s *player) play(directives string) string {
	s.out.Reset()
	lines := slices.DeleteFunc(strings.Split(strings.TrimSpace(directives), "\n"), func(l string) bool { return l == "" || l[0] == '#' })
	for i, line := range lines {
		f := strings.Fields(line)
		switch f[0] {
		case "configure":
			s.cfg = parseConfig(s.t, f[1:], lines[i+1:])
			s.step(Configured{s.cfg})
		case "pool", "node", "pin", "route", "listener": // parsed with the preceding configure directive
		case "edit":
			s.edit(parseChange(s.t, f[1:], s.now))
		case "list":
			l := core.Listing{Source: core.Source{Kind: f[1]}, Pool: core.PoolID(f[2])}
			for _, n := range f[3:] {
				id, addr, _ := strings.Cut(n, "=")
				l.Nodes = append(l.Nodes, core.Node{ID: core.NodeID(id), Addr: addr, Weight: core.WeightOne})
			}
			s.listed = append(slices.DeleteFunc(s.listed, func(o core.Listing) bool { return o.Pool == l.Pool && o.Source == l.Source }), l)
			s.step(Listed{l})
		case "restart":
			s.w = NewWorld(s.disk.origin(0xe5))
			s.listed = nil
			if s.edits != nil {
				s.step(Edited{s.edits})
			}
		case "probe":
			r := core.ProbeResult{Pool: core.PoolID(f[1]), Node: core.NodeID(f[2]), At: mono.Time(s.now)}
			if n := s.node(f[1], f[2]); n != nil {
				r.Addr = n.conf.Addr
			}
			words := f[3:]
			if addr, ok := strings.CutPrefix(words[0], "@"); ok {
				r.Addr = addr
				words = words[1:]
			}
			r.Reason = strings.Join(words, " ")
			if r.Reason == "ok" {
				r.OK = true
				r.Reason = ""
			}
			r.MachineAnswered = strings.HasPrefix(r.Reason, "refused")
			s.step(Probed{r})
		case "count":
			s.count(f[1], f[2], f[3:])
		case "run":
			d, err := time.ParseDuration(f[1])
			if err != nil {
				s.t.Fatalf("directive %q: %v", line, err)
			}
			for end := s.now + d; s.now < end; {
				s.now += tickEvery
				s.step(Tick{})
			}
		case "homes":
			s.homes(f[1], f[2:])
		case "status":
			s.status()
		default:
			s.t.Fatalf("unknown directive %q", line)
		}
	}
	return s.out.String()
}

func (s *player) printf(format string, args ...any) {
	fmt.Fprintf(&s.out, "%-7s", strconv.FormatFloat(s.now.Seconds(), 'f', -1, 64)+"s")
	s.out.WriteString(strings.TrimRight(fmt.Sprintf(format, args...), " ") + "\n")
}

// step feeds one event to the world, and prints the resulting actions.
func (s *player) step(e Event) {
	for _, a := range s.w.Step(mono.Time(s.now), e) {
		switch a := a.(type) {
		case Publish:
			s.printf("publish %d", a.Seq)
			for i := range a.Pools {
				s.printf("  %s", describe(&a.Pools[i]))
			}
		case Keep:
			s.disk.keep(a.Manifest, a.Tables)
			var fresh []string
			for _, t := range a.Tables {
				fresh = append(fresh, string(t.Pool))
			}
			s.printf("keep %d.%d.%d: %s", a.Epoch.Era, a.Epoch.Term, a.Epoch.Seq, strings.Join(fresh, " "))
		case Listeners:
			for id, v := range a.Views {
				s.printf("listener %d %s", id, describeListener(&v))
			}
		case Targets:
			var ts []string
			for _, t := range a.Nodes {
				ts = append(ts, fmt.Sprintf("%s/%s=%s", t.Pool, t.Node, t.Addr))
			}
			s.printf("targets %s", strings.Join(ts, " "))
		case ProbeNow:
			s.printf("probe now %s/%s", a.Pool, a.Node)
		case Refuse:
			s.printf("refuse: %v", a.Err)
		case Log:
			if a.Message == "new table" { // package place tests the contents
				a.Attrs = slices.DeleteFunc(slices.Clone(a.Attrs), func(a slog.Attr) bool { return a.Key == "digest" || a.Key == "slots" })
			}
			s.printf("%v %s: %s", a.Level, a.Message, slog.GroupValue(a.Attrs...))
		}
	}
}

// edit makes a change as the admin API does.
func (s *player) edit(c core.Change) {
	next, err := intent.Apply(s.cfg, s.edits, s.listed, c, s.w.lastSnapshot.Pool(c.On()).Starting()...)
	switch ce := (*core.ChangeError)(nil); {
	case errors.As(err, &ce):
		s.printf("not changed: %s: %s", ce.Code, ce.Text)
	case err != nil:
		s.t.Fatal(err)
	case next == s.edits:
		s.printf("nothing to change")
	default:
		s.edits = next
		s.step(Edited{next})
	}
}

func describeListener(v *core.ListenerView) string {
	if v.Name == "" {
		return "unused"
	}
	words := []string{v.Name}
	if v.Retired {
		words = append(words, "retired")
	}
	for _, r := range v.Routes {
		words = append(words, fmt.Sprintf("%s=%s/%d", r.Name, r.PoolID, r.Pool))
	}
	return strings.Join(words, " ")
}

func describe(p *core.PoolView) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s %d.%d.%d:", p.ID, p.Table.Epoch.Era, p.Table.Epoch.Term, p.Table.Epoch.Seq)
	for i := range p.Nodes {
		n := &p.Nodes[i]
		fmt.Fprintf(&b, " %s=%d/%v", n.ID, n.EffectiveWeight, n.Health)
		if n.AdminState != core.AdminUp {
			fmt.Fprintf(&b, "/%v", n.AdminState)
		}
		if n.Cut {
			b.WriteString("/cut")
		}
		if p.Liveness.IsDead(core.NodeRef(i)) {
			b.WriteString("/agreed")
		}
	}
	fmt.Fprintf(&b, "; weight %d of %d", p.EffectiveWeight, p.ActiveNodes)
	return b.String()
}

func (s *player) pool(id string) *pool {
	for _, p := range append(slices.Clone(s.w.pools), s.w.removedPools...) {
		if p.conf.ID == core.PoolID(id) {
			return p
		}
	}
	return nil
}

func (s *player) node(pool, id string) *node {
	if p := s.pool(pool); p != nil {
		return p.allNodes[core.NodeID(id)]
	}
	return nil
}

func (s *player) count(pool, id string, fields []string) {
	p := s.pool(pool)
	n := s.node(pool, id)
	if id == "-" {
		n = &node{conf: &core.Node{}, live: &core.Live{}}
	}
	if p == nil || n == nil {
		s.printf("nothing is kept of %s/%s", pool, id)
		return
	}
	for _, f := range fields {
		name, value, _ := strings.Cut(f, "=")
		by, err := strconv.ParseInt(value, 10, 64)
		if err != nil {
			s.t.Fatalf("counter %q: %v", f, err)
		}
		switch name {
		case "requests":
			n.live.Requests.Add(uint64(by))
		case "connect_fail":
			n.live.Requests.Add(uint64(by))
			n.live.ConnectFail.Add(uint64(by))
		case "broken":
			n.live.Requests.Add(uint64(by))
			n.live.Broken.Add(uint64(by))
			sample(n, core.Failed, 1, by) // each for another key
		case "errors":
			n.live.Requests.Add(uint64(by))
			n.live.Errors.Add(uint64(by))
			sample(n, core.Failed, 1, by)
		case "errors_of_one": // all for the same key
			n.live.Requests.Add(uint64(by))
			n.live.Errors.Add(uint64(by))
			sample(n, core.Failed, 1, 1)
		case "keys": // N keys with one successful request each
			n.live.Requests.Add(uint64(by))
			sample(n, core.Succeeded, 40, by)
		case "data": // received on an open connection
			n.live.LastData.Store(mono.Time(s.now))
		case "double_ends":
			n.live.DoubleEnds.Add(uint32(by))
		case "in_flight":
			n.live.InFlight.Add(by)
			p.live.InFlight.Add(by)
		case "conns":
			n.live.Conns.Add(by)
		case "early_errors": // counted before their requests are
			n.live.Errors.Add(uint64(by))
			sample(n, core.Failed, 1, by)
		case "waiting":
			p.live.Waiting.Add(by)
		default:
			s.t.Fatalf("unknown counter %q", name)
		}
	}
	s.printf("%s/%s: in flight %d, connections %d, requests %d; pool: in flight %d, waiting %d", pool, id, n.live.InFlight.Load(),
		n.live.Conns.Load(), n.live.Requests.Load(), p.live.InFlight.Load(), p.live.Waiting.Load())
}

// sample records a result for consecutive keys, each from its own client.
func sample(n *node, result core.Result, firstKey keyload.Tag, count int64) {
	for i := range keyload.Tag(count) {
		n.live.Samples.Add(core.Sample{Key: firstKey + i, Result: result, Client: uint8(i)})
	}
}

func (s *player) homes(pool string, keys []string) {
	for _, key := range keys {
		p := s.pool(pool)
		var ids []string
		for _, r := range p.table.Homes(p.view.Liveness, p.table.Hash.Sum([]byte(key)), nil) {
			ids = append(ids, string(p.table.Roster[r].ID))
		}
		s.printf("%s: %s", key, strings.Join(ids, " "))
	}
}

func (s *player) status() {
	st := s.w.facts.Status(mono.Time(s.now))
	var listeners []string
	for _, l := range st.Listeners {
		listeners = append(listeners, l.Name+"="+l.Address)
	}
	s.printf("%s config=%s revision=%d snapshot=%d listeners=%v", st.Cluster, st.Config, st.Revision, st.Snapshot, listeners)
	for _, p := range st.Pools {
		s.printf("  %s: %d homes, %d pins, panic %v, in flight %d", p.ID, p.Homes, p.Pins, p.Panic, p.InFlight)
		for _, note := range p.Notes {
			s.printf("    note: %s", note)
		}
		for _, n := range p.Nodes {
			s.printf("    %s %s by %s %s %s since %v %v/%v in flight %d requests %d connect %d broken %d errors %d %s%s", n.ID, n.Address,
				cmp.Or(strings.Join(n.Sources, ","), "nobody"), n.AdminState, n.Health, n.Since.Sub(time.Unix(0, 0)), n.Effective, n.Weight, n.InFlight, n.Requests,
				n.ConnectFail, n.Broken, n.Errors, n.Reason, describeHeld(n.Held))
		}
	}
}

func describeHeld(h *core.Held) string {
	if h == nil {
		return ""
	}
	s := fmt.Sprintf("held by %s since %v", h.Cause, h.Since.Sub(time.Unix(0, 0)))
	if h.Deadline != nil {
		s += fmt.Sprintf(" until %v", h.Deadline.Sub(time.Unix(0, 0)))
	}
	return s
}

// parseChange reads an edit directive.
func parseChange(t *testing.T, f []string, now time.Duration) core.Change {
	verb := f[0]
	pool := core.PoolID(f[1])
	f = f[2:]
	hold := func(kind core.HoldKind) core.Change {
		c := core.SetHold{Pool: pool, Node: core.NodeID(f[0]), Hold: core.Hold{Kind: kind, Since: core.Stamp{Wall: uint64(now)}}}
		for _, word := range f[1:] {
			c.Force = c.Force || word == "force"
			if word != "force" {
				d, err := time.ParseDuration(word)
				if err != nil {
					t.Fatal(err)
				}
				c.Hold.Deadline = d
			}
		}
		return c
	}
	switch verb {
	case "add":
		return core.AddNode{Pool: pool, Node: parseNode(t, f)}
	case "remove":
		return core.RemoveNode{Pool: pool, Node: core.NodeID(f[0])}
	case "weight":
		return core.SetWeight{Pool: pool, Node: core.NodeID(f[0]), Weight: uint32(number(t, f[1]))}
	case "drain":
		return hold(core.Draining)
	case "down":
		return hold(core.Down)
	case "undrain":
		return core.LiftHold{Pool: pool, Node: core.NodeID(f[0])}
	case "pin":
		return core.SetPin{Pool: pool, Pin: parsePin(f)}
	case "unpin":
		return core.RemovePin{Pool: pool, Key: f[0]}
	case "homes":
		return core.SetHomes{Pool: pool, Homes: uint8(number(t, f[0]))}
	}
	t.Fatalf("unknown edit verb %q", verb)
	return nil
}

func parsePin(f []string) core.PinIntent {
	pin := core.PinIntent{Key: f[0]}
	for _, id := range f[1:] {
		pin.Nodes = append(pin.Nodes, core.NodeID(id))
	}
	return pin
}

// parseConfig reads the lines below a configure directive, up to the next directive.
func parseConfig(t *testing.T, args, lines []string) *core.Config {
	cfg := &core.Config{Cluster: "test"}
	for _, a := range args {
		name, value, _ := strings.Cut(a, "=")
		switch name {
		case "cluster":
			cfg.Cluster = value
		case "digest":
			cfg.Digest = core.Digest{byte(number(t, value))}
		}
	}
	for _, line := range lines {
		f := strings.Fields(line)
		switch f[0] {
		case "pool":
			cfg.Pools = append(cfg.Pools, parsePool(t, f[1:]))
		case "node":
			p := &cfg.Pools[len(cfg.Pools)-1]
			p.Intent.Nodes = append(p.Intent.Nodes, parseNode(t, f[1:]))
		case "pin":
			p := &cfg.Pools[len(cfg.Pools)-1]
			p.Intent.Pins = append(p.Intent.Pins, parsePin(f[1:]))
		case "listener": // NAME ADDRESS [ID]
			l := core.Listener{ID: core.ListenerID(len(cfg.Listeners)), Name: f[1], Address: f[2]}
			if len(f) > 3 {
				l.ID = core.ListenerID(number(t, f[3]))
			}
			cfg.Listeners = append(cfg.Listeners, l)
		case "route": // NAME POOL
			r := &core.Route{Name: f[1], PoolID: core.PoolID(f[2])}
			for i := range cfg.Pools {
				if cfg.Pools[i].ID == r.PoolID {
					r.Pool = core.PoolRef(i)
				}
			}
			l := &cfg.Listeners[len(cfg.Listeners)-1]
			l.Routes = append(l.Routes, r)
			cfg.Routes = append(cfg.Routes, r)
		default:
			return cfg
		}
	}
	return cfg
}

func parsePool(t *testing.T, f []string) core.Pool {
	p := core.Pool{ID: core.PoolID(f[0]), Intent: core.Intent{Policy: core.Policy{Homes: 2, WalkFloor: core.DefaultWalkFloor}},
		Health: core.HealthSettings{Kind: core.HealthTCP, Interval: time.Second, Timeout: time.Second, Rise: 1, Fall: 2, Burst: 5,
			Eject: time.Second}}
	for _, a := range f[1:] {
		name, value, _ := strings.Cut(a, "=")
		switch name {
		case "homes":
			p.Intent.Policy.Homes = uint8(number(t, value))
		case "health":
			p.Health.Kind = map[string]core.HealthKind{"tcp": core.HealthTCP, "none": core.HealthNone}[value]
		case "fall":
			p.Health.Fall = number(t, value)
		case "rise":
			p.Health.Rise = number(t, value)
		case "slow_start":
			p.Health.SlowStart = time.Duration(number(t, value)) * time.Second
		default:
			t.Fatalf("unknown pool setting %q", a)
		}
	}
	return p
}

func parseNode(t *testing.T, f []string) core.Node {
	n := core.Node{ID: core.NodeID(f[0]), Addr: f[1], Weight: core.WeightOne, Sources: []core.Source{{Kind: "file"}}}
	for _, a := range f[2:] {
		name, value, _ := strings.Cut(a, "=")
		switch name {
		case "weight":
			n.Weight = uint32(number(t, value))
		case "draining":
			n.Holds = append(n.Holds, core.Hold{Kind: core.Draining, Cause: "operator"})
		case "sleeps":
			n.Sleeps = true
		case "down":
			n.Holds = append(n.Holds, core.Hold{Kind: core.Down, Cause: "operator"})
		default:
			t.Fatalf("unknown node setting %q", a)
		}
	}
	return n
}

func number(t *testing.T, s string) int {
	n, err := strconv.Atoi(s)
	if err != nil {
		t.Fatal(err)
	}
	return n
}
