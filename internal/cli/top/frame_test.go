package top

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/gdamore/tcell/v2"

	"roost/internal/admin/api"
	"roost/internal/core"
)

var rewrite = flag.Bool("update", false, "rewrite the golden frames")

// sample returns the view of a pool in which node-02 has failed.
func sample(nodes int) *api.View {
	now := time.Date(2026, 3, 4, 10, 41, 7, 0, time.UTC)
	id := func(i int) core.NodeID { return core.NodeID(fmt.Sprintf("node-%02d", i%nodes+1)) }
	failure := core.Problem{Code: "node_unhealthy", Severity: api.LevelWarn, Subject: core.Subject{Kind: api.KindPool, Name: "functions", Node: id(1)},
		Since: now.Add(-7 * time.Second), Text: "Node node-02 in pool functions is unhealthy: connection refused.", Fix: "Check the program at 10.0.0.12:8080."}
	v := &api.View{
		Screen: api.ScreenPool, Start: api.ScreenOverview, Time: now, Cluster: "production", Scope: "lb1 only, 1 of 2 balancers", Pool: "functions",
		Pools:    []api.ViewPool{{ID: "functions", Level: api.LevelWarn}, {ID: "rooms", Level: api.LevelInfo}},
		Headline: api.Headline{Level: api.LevelWarn, Short: failure.Text, Text: failure.Text + " 84 keys moved to 2 other nodes; all others stayed."},
		Problems: []core.Problem{failure}, ProblemCount: 1,
		History: api.History{StepSeconds: 30, CameHomeFloor: 0.5, RateCeiling: 8000},
		Totals: api.Totals{CameHome: &core.CameHome{Share: 0.909, Busy: 0.009, Gone: 0.082, About: nodes > 100},
			Keys: 85 * nodes, About: nodes > 100, Rate: 7555, Errors: 0.0001, P50: 2.4, P99: 168, InFlight: 139},
		Moves: []api.Move{{Time: now, Text: "node-02 failed: 84 keys moved to 2 other nodes", Keys: 84,
			From: []api.MovedKeys{{Node: id(1), Keys: 84}}, To: []api.MovedKeys{{Node: id(2), Keys: 50}, {Node: id(0), Keys: 34}}}},
		Events:    []api.EventLine{{Time: now.Add(-time.Minute), Level: api.LevelWarn, Text: "node-02 is degraded"}, {Time: now.AddDate(0, 0, -2), Text: "configuration reloaded"}},
		Balancers: []api.ViewBalancer{{ID: "lb1", Text: "this balancer, leader"}, {ID: "lb2", Text: "in sync"}},
	}
	for i := range 60 {
		v.History.CameHome = append(v.History.CameHome, 0.995-when(i%40 == 19, 0.086))
		v.History.Rate = append(v.History.Rate, float64(5000+i%20*130))
	}
	for i := range nodes {
		v.Nodes = append(v.Nodes, api.ViewNode{ID: id(i), Address: fmt.Sprintf("10.0.%d.%d:8080", i/200, 11+i%200), Zone: "a", Weight: 1, State: api.StateHealthy,
			Since: now.AddDate(0, 0, -3), Figures: api.Figures{Rate: float64(600 + i*53%200), Warm: 66 + i*37%50, P50: 2.2, P99: float64(30 + i*7%10), InFlight: 14}})
	}
	v.Nodes[0].MovedHere = 34
	v.Nodes[2].MovedHere = 50
	failed := &v.Nodes[1]
	failed.State = api.StateUnhealthy
	failed.Reason = "connection refused"
	failed.Since = now.Add(-7 * time.Second)
	failed.Figures = api.Figures{Left: 84}
	for i, key := range []string{"acme/billing", "acme/report", "東京/検索", "\x1b[2J\u202eevil", "#3fa9c1", "hooli/search"} {
		v.Keys = append(v.Keys, api.BusyKey{Key: key, Masked: i == 4, Pinned: i == 0, Homes: []core.NodeID{id(i + 2), id(i + 3)}, Rate: 310 / float64(i+1), Busy: 0.04 / float64(i+1)})
	}
	v.Keys[1].Spread = api.Spread{Homes: 5, Hot: true, Reason: "in_flight", Text: "the key has many requests in flight"}
	return v
}

func showing(v *api.View, width, height int) *state {
	s := &state{width: width, height: height, zone: time.UTC}
	s.show(v)
	return s
}

// typeIn presses keys, and returns the last API call that they triggered. ↑ ↓ ← → \n \t \b and \x1b stand for special keys.
func typeIn(s *state, keys string) (last call) {
	special := map[rune]rune{'↑': keyUp, '↓': keyDown, '←': keyLeft, '→': keyRight, '\n': keyEnter, '\t': keyTab, '\b': keyBackspace, 0x1b: keyEscape}
	for _, key := range keys {
		if k, ok := special[key]; ok {
			key = k
		}
		if c := s.press(key); c != nil {
			last = c
		}
	}
	return last
}

func text(s *state) string {
	var b strings.Builder
	for _, l := range s.frame() {
		b.WriteString(l.String() + "\n")
	}
	return b.String()
}

// drawn returns the contents of a simulated screen after draw, with colours as escape sequences, so that cat can display it.
func drawn(t *testing.T, s *state, colour bool) string {
	screen := tcell.NewSimulationScreen("UTF-8")
	if err := screen.Init(); err != nil {
		t.Fatal(err)
	}
	defer screen.Fini()
	screen.SetSize(s.width, s.height)
	(&terminal{Screen: screen, colour: colour}).draw(s.frame())
	all := ""
	for y := range s.height {
		row := ""
		was := ""
		for x := 0; x < s.width; {
			char, look, width := screen.Get(x, y)
			fg, _, attrs := look.Decompose()
			now := when(fg.Valid(), fmt.Sprintf(";3%d", fg-tcell.ColorBlack)) + when(attrs&tcell.AttrDim != 0, ";2") +
				when(colour, when(attrs&tcell.AttrBold != 0, ";1")+when(attrs&tcell.AttrReverse != 0, ";7"))
			row += when(now != was, "\x1b[0"+now+"m") + char
			x = x + width
			was = now
		}
		all += strings.TrimRight(row, " ") + when(was != "", "\x1b[0m") + "\n"
	}
	return all
}

func golden(t *testing.T, name, got string) {
	t.Helper()
	file := filepath.Join("testdata", name)
	if *rewrite {
		if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(file); err != nil || got != string(want) {
		t.Errorf("%s differs (%v); -update rewrites it. Got:\n%s", file, err, got)
	}
}

func TestGoldenFrames(t *testing.T) {
	for _, size := range [][2]int{{80, 24}, {200, 50}, {40, 10}} {
		name := fmt.Sprintf("%dx%d", size[0], size[1])
		s := showing(sample(12), size[0], size[1])
		typeIn(s, "↓")
		golden(t, name+".txt", drawn(t, s, false))
		golden(t, name+".ansi", drawn(t, s, true))
		if drawn(t, s, false) != text(s) {
			t.Errorf("%s: the screen without colour differs from the frame's text", name)
		}
		golden(t, name+"-1000-nodes.txt", text(showing(sample(1000), size[0], size[1])))
		if size[0] >= wideFrom {
			continue
		}
		scenes := ""
		for _, keys := range []string{"\t", "f", "↓d", "\n", "\t\n", "/acme", "\tp\t↓", "!", "r", "?"} {
			s := showing(sample(3), size[0], size[1])
			newBalancer(t).use(s, keys)
			scenes += fmt.Sprintf("== after %q\n%s", keys, text(s))
		}
		golden(t, name+"-scenes.txt", scenes)
	}
}

func TestPrintHasEveryNodeAndNoControls(t *testing.T) {
	v := sample(1000)
	v.Nodes[7].ID = core.NodeID(strings.Repeat("long", 15))
	var b strings.Builder
	if err := Print(&b, v); err != nil {
		t.Fatal(err)
	}
	for _, n := range v.Nodes {
		if !strings.Contains(b.String(), "\n "+string(n.ID)+" ") {
			t.Fatalf("the output of Print lacks node %s", n.ID)
		}
	}
	if strings.ContainsAny(b.String(), "\x1b\u202e>") || strings.Contains(b.String(), "quit") {
		t.Error("the output of Print contains control characters, a cursor or key hints")
	}
}

func TestEscape(t *testing.T) {
	for in, want := range map[string]string{
		"a\x1b]0;x\a": `a\x1b]0;x\a`, "\u009b2J": `\u009b2J`, "\x9b": `\x9b`, "a\r\n\tb": `a\r\n\tb`, "\u202ea\u2066": `\u202ea\u2066`, "a\u200bb": `a\u200bb`,
		"\u0301": `\u0301`, "❤\ufe0f": `\u2764\ufe0f`, "\u3164": `\u3164`, "東京 e\u0301 🐔": "東京 e\u0301 🐔",
	} {
		if got := escape(in); got != want {
			t.Errorf("escape(%q) = %q, want %q", in, got, want)
		}
	}
}

// FuzzScreen checks that a frame exactly fills the window with printable characters, for any view and any key presses.
func FuzzScreen(f *testing.F) {
	for i, size := range [][2]uint8{{0, 0}, {1, 1}, {32, 8}, {33, 18}, {72, 17}, {81, 24}, {140, 8}, {141, 30}} {
		for screen := range uint8(4) {
			untrusted := when((i+int(screen))%3 > 0, "\x1b[2J\u202e\x9b\n"+strings.Repeat("東", 30+i))
			f.Add(untrusted, "\n\x1brG\x1b!G\x1b?G\x1b/東\b\n\x1b↑dn\tp\t\nnfsss", size[0], size[1], screen)
		}
	}
	f.Fuzz(func(t *testing.T, untrusted, keys string, width, height, screen uint8) {
		v := sample(30)
		id := core.NodeID(untrusted)
		v.Cluster = untrusted
		v.Scope = untrusted
		v.Origin = untrusted
		v.Pool = core.PoolID(untrusted)
		v.Headline = api.Headline{Text: untrusted, Short: untrusted}
		p := core.Problem{Code: untrusted, Severity: api.LevelError, Subject: core.Subject{Kind: untrusted, Name: untrusted}, Text: untrusted, Fix: untrusted, Details: []string{untrusted}}
		v.Problems = []core.Problem{p, p}
		v.ProblemCount = 2
		v.Nodes[1] = api.ViewNode{ID: id, Address: untrusted, Zone: untrusted, State: untrusted, Reason: untrusted, Agent: untrusted}
		v.Keys[0] = api.BusyKey{Key: untrusted, Homes: []core.NodeID{id, id}}
		v.Moves[0].Text = untrusted
		v.Moves[0].To[0].Node = id
		v.Events[0].Text = untrusted
		v.Balancers[0].Text = untrusted
		if untrusted == "" {
			v = &api.View{}
		}
		n := min(len(untrusted), 3)
		switch screen % 4 {
		case 1:
			v.Screen, v.Items = api.ScreenOverview, slices.Repeat([]api.Item{{Kind: untrusted, Name: untrusted, State: untrusted, Detail: untrusted, Problems: 3}}, n)
		case 2:
			v.Service = &api.ViewService{ID: core.ServiceID(untrusted), State: untrusted, NoOutput: untrusted,
				Facts: slices.Repeat([]api.Fact{{Name: untrusted, Text: untrusted}}, n), Output: slices.Repeat([]string{untrusted}, n)}
		case 3:
			v.Groups = &api.Groups{Balance: untrusted, Largest: slices.Repeat([]api.Group{{Name: untrusted, Node: id}}, n),
				Progress: slices.Repeat([]api.Progress{{Text: untrusted}}, n)}
		}
		s := showing(v, int(width), int(height))
		for _, key := range "g" + keys[:min(len(keys), 40)] {
			typeIn(s, string(key))
			if q, ok := s.dialog.(*question); ok {
				q.shown = &api.Preview{Lines: []string{untrusted}}
			}
			frame := s.frame()
			if len(frame) != s.height {
				t.Fatalf("the frame has %d lines, want %d", len(frame), s.height)
			}
			for _, l := range frame {
				if l.width() != s.width || !utf8.ValidString(l.String()) || strings.ContainsFunc(l.String(), func(r rune) bool { return !unicode.IsPrint(r) }) {
					t.Fatalf("line %q has %d columns, want %d printable ones", l, l.width(), s.width)
				}
			}
		}
	})
}

func BenchmarkFrameOf1000Nodes(b *testing.B) {
	s := showing(sample(1000), 160, 50)
	for b.Loop() {
		s.show(s.view)
		s.frame()
	}
}
