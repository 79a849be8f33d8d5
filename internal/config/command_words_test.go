package config

import (
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	"roost/internal/testkit/seedtest"
)

func TestCommandsAreSplitAsAShellDoes(t *testing.T) {
	for text, want := range map[string][]string{
		"node server.js":            {"node", "server.js"},
		"  a\tb\n c ":               {"a", "b", "c"},
		`a 'b c' "d e" f\ g`:        {"a", "b c", "d e", "f g"},
		`a '' ""`:                   {"a", "", ""},
		`a 'b\n' "c\n" "d\"" e\n`:   {"a", `b\n`, `c\n`, `d"`, "en"},
		`--x="a b"c`:                {"--x=a bc"},
		`a '&&' \| x&y`:             {"a", "&&", "|", "x&y"},
		`curl http://a/?b&c=d#four`: {"curl", "http://a/?b&c=d#four"},
		`a \#b '#c' ''#d`:           {"a", "#b", "#c", "#d"},
		"a \\\n  b \\\r\nc \\\n":    {"a", "b", "c"},
		"a\\\nb c\\\n#d":            {"ab", "c#d"},
		"\"a\\\nb\" 'c\\\nd'":       {"ab", "c\\\nd"},
		"a\\\\\nb":                  {`a\`, "b"},
		"a\x00b":                    {"a\x00b"},
	} {
		if got, err := splitWords(text); err.fault != noFault || !slices.Equal(got, want) {
			t.Errorf("splitWords(%q) = %q, %+v; want %q", text, got, err, want)
		}
	}
	for text, at := range map[string]int{"a && b": 2, "a 'b": 2, "a >b > c": 5, "a 2>&1": 2, "a |": 2, "a &\\\n& b": 2,
		"a #b": 2, "a \\\n#b": 4, "a \\ \nb": 2, "a\\\t \r\nb": 1, `a \ b`: 2, `a\ `: 1, `a \ # b`: 2, `a \`: 2} {
		if got, err := splitWords(text); err.fault == noFault || err.off != at {
			t.Errorf("splitWords(%q) = %q, %+v; want an error at offset %d", text, got, err, at)
		}
	}
}

// commandFile returns a configuration whose service has the given scalar as its command. That begins at 5:14, and its
// further lines begin in column 7.
func commandFile(scalar string) string {
	return "listeners: { web: { address: ':80', service: app } }\nservices:\n  app:\n    port: 1\n    command: " + strings.ReplaceAll(scalar, "\n", "\n      ") + "\n"
}

func TestCommandMayHaveSeveralLinesInEveryStyle(t *testing.T) {
	w := testSystem(t)
	for scalar, want := range map[string][]string{
		"|\na \\\n  b \\\nc":                   {"a", "b", "c"},
		">\na \\\nb \\\n  c \\\nd":             {"a", "b", "c", "d"},
		"a \\\nb \\  \nc":                      {"a", "b", "c"}, // YAML removes these spaces
		"'a ''é'' \\\nb'":                      {"a", "é", "b"},
		`"\x61\t\"b\" \\` + "\nc\"":            {"a", "b", "c"},
		"\"a \\\nb\\\nc\"":                     {"a", "bc"}, // YAML's own continuation
		"&x !!str > # note\na \\\nb":           {"a", "b"},
		"&x # note\na \\\nb":                   {"a", "b"},
		"|\na\nb":                              {"a", "b"},
		">\na\nb\n\nc":                         {"a", "b", "c"},
		"|\na\\\nb":                            {"ab"},
		">\na\\\n  b":                          {"a", "b"},
		">\na\\ b \\\n\\\nc\\\\\nd":            {"a b", `c\`, "d"},
		"|\na \\\nb \\":                        {"a", "b"},
		">-\na \\\nb\\":                        {"a", "b"},
		"a \\":                                 {"a"},
		">\na \"b \\\nc\" 'd \\\ne'":           {"a", "b c", "d \\\ne"},
		">\na ${HOST} \\\nb":                   {"a", "10.0.0.7", "b"},
		"a b # note":                           {"a", "b"},
		"a b #--verbose":                       {"a", "b"},
		`a \#b`:                                {"a", "#b"},
		`"a \\#b" #note`:                       {"a", "#b"},
		"|\na 'b # c'":                         {"a", "b # c"},
		"a ${TWO}" + strings.Repeat(`\ b`, 60): {"a", "2" + strings.Repeat(" b", 60)},
	} {
		for _, lineEnd := range []string{"\n", "\r\n"} {
			text := strings.ReplaceAll(commandFile(scalar), "\n", lineEnd)
			cfg, ds := parse("roost.yaml", []byte(text), w)
			if cfg == nil {
				t.Errorf("parse(%q) fails with %+v, want the command %q", text, ds, want)
			} else if got := cfg.Services[0].Command; !slices.Equal(got, want) {
				t.Errorf("parse(%q) gives the command %q, want %q", text, got, want)
			} else if diff := roundTrip(cfg, w); diff != "" {
				t.Errorf("round trip of %q: %s", text, diff)
			}
		}
	}
}

func TestRefusedCommandNamesItsPlaceAndAnEditThatWorks(t *testing.T) {
	w := testSystem(t)
	w.env = func(name string) (string, bool) {
		return map[string]string{"ROOM": "#ops", "LONG": "0123456789"}[name], true
	}
	for _, c := range []struct {
		scalar, place, fix string
		edited, want       string // the words are joined by commas
	}{
		{"|\na\n# b\nc", "7:7", "remove the comment", "|\na\nc", "a,c"},
		{">\na\né #b", "7:9", `write \#`, ">\na\né \\#b", "a,é,#b"},
		{">\n${LONG}\nb #c", "7:9", `write \#`, ">\n${LONG}\nb \\#c", "0123456789,b,#c"},
		{`"a #b"`, "5:17", `write \\#`, `"a \\#b"`, "a,#b"},
		{"'a #b'", "5:17", `write \#`, `'a \#b'`, "a,#b"},
		{"a ${ROOM}", "5:14", "put the variable in quotes", "a '${ROOM}'", "a,#ops"},
		{"a #b c", "5:16", `write \#`, `a \#b c`, "a,#b,c"},
		{"a\nb #c", "6:9", "put a space after it", "a\nb # c", "a,b"},
		{"a 'b # c'", "5:19", "write |", "|\na 'b # c'", "a,b # c"},
		{"|\na \\ \nb", "6:9", "end the line directly after it", "|\na \\\nb", "a,b"},
		{">\na\\ \t\nb", "6:8", "end the line directly after it", ">\na \\\nb", "a,b"},
		{"|-\na\nb\\ ", "7:8", "or remove it", "|-\na\nb ", "a,b"},
		{"|\na \\ # note\nb", "6:9", "end the line directly after it", "|\na \\\nb", "a,b"},
		{`a \ b`, "5:16", "put an argument in quotes", "a ' b'", "a, b"},
		{">\na\nb\\\nc", "7:8", "put a space before", ">\na\nb \\\nc", "a,b,c"},
		{">\na\\\n\nb", "6:8", "put a space before", ">\na \\\n\nb", "a,b"},
		{"a \"b\\\nc\"", "5:18", "write the word on one line", `a "bc"`, "a,bc"},
		{`'a \'`, "5:17", "double it", `'a \\'`, `a,\`},
		{"|\na \\\n&& b", "7:7", `[ sh, -c, "..." ]`, `[ sh, -c, "a && b" ]`, "sh,-c,a && b"},
	} {
		cfg, ds := parse("roost.yaml", []byte(commandFile(c.scalar)), w)
		if cfg != nil || len(ds) != 1 || fmt.Sprint(ds[0].Line, ":", ds[0].Col) != c.place || !strings.Contains(ds[0].Fix, c.fix) {
			t.Errorf("command %q: diagnostics %+v, want one error at %s with the remedy %q", c.scalar, ds, c.place, c.fix)
		}
		cfg, ds = parse("roost.yaml", []byte(commandFile(c.edited)), w)
		if cfg == nil || strings.Join(cfg.Services[0].Command, ",") != c.want {
			t.Errorf("command %q: diagnostics %+v, want the words %q", c.edited, ds, c.want)
		}
	}
}

func TestEverySettingWithACommandReadsItAlike(t *testing.T) {
	w := testSystem(t)
	const pool = "pools: { fn: { nodes: 'b:80' } }\n"
	for _, before := range []string{
		strings.TrimSuffix(commandFile("a"), "\n") + "\n    ready:\n      command: >\n        ",
		pool + "render:\n  nginx:\n    file: a\n    test: >\n        ",
		pool + "render:\n  nginx:\n    file: a\n    reload: >\n        ",
		pool + "render:\n  nginx:\n    file: a\n    check: >\n        ",
		pool + "gossip:\n  key: gossip.key\n  join: >\n        exec:",
		pool + "gossip:\n  key: gossip.key\n  join:\n    - lb2\n    - exec:",
	} {
		for command, accepted := range map[string]bool{"one \\\n        two": true, "one \\\n        two \\": true, "one\\\n        two": false, "one #two": false} {
			cfg, ds := parse("roost.yaml", []byte(before+command+"\n"), w)
			if (cfg != nil) != accepted {
				t.Errorf("parse(%q): diagnostics %+v, want it accepted: %t", before+command, ds, accepted)
			} else if accepted && !strings.Contains(fmt.Sprint(cfg.Services, cfg.Render, cfg.Gossip.Seeds), "[one two]") {
				t.Errorf("parse(%q) gives %s, want the words one and two", before+command, cfg.Effective)
			}
		}
	}
	agent, _, ds := parseServices("s.yaml", []byte("a: { domains: a.org, port: 1 }\n---\nb:\n  domains: b.org\n  port: 2\n  command: one \\\n    two\n"), w)
	if len(agent) != 2 || !slices.Equal(agent[1].Command, []string{"one", "two"}) {
		t.Errorf("parseServices = %+v, %v; want the words one and two", agent, ds)
	}
	flags := Flags{Listen: []string{":80"}, Command: []string{"a", "#b", `\`}, Port: "1", ReadyCommand: "one \\\r\n two", State: off, Admin: off}
	if cfg, ds := fromFlags(flags, w); cfg == nil || !slices.Equal(cfg.Services[0].Ready.Command, []string{"one", "two"}) || !slices.Equal(cfg.Services[0].Command, flags.Command) {
		t.Errorf("fromFlags(%s): diagnostics %+v, want the check's words one and two, and the program's unchanged", describeFlags(flags), ds)
	}
	flags.ReadyCommand = "one #two"
	if cfg, ds := fromFlags(flags, w); cfg != nil || ds[0].Path != "--ready-command" || ds[0].Col != 5 {
		t.Errorf("fromFlags(%s): diagnostics %+v, want an error in column 5 of --ready-command", describeFlags(flags), ds)
	}
}

// randomCommand returns a command that a shell neither expands nor splits into several, and that has no comment.
func randomCommand(rnd *rand.Rand) string {
	pick := func(from ...string) string { return from[rnd.IntN(len(from))] }
	var b strings.Builder
	b.WriteString("a")
	for range rnd.IntN(6) {
		b.WriteString(pick(" ", " \t", " \\\n", " \\\n", " \\\n\\\n"))
		for range 1 + rnd.IntN(3) {
			b.WriteString(pick("b", "--c=é", "d#", `\#`, `e\ f`, `\\`, `\'`, `\"`, `\$`, `\n`, "g\\\nh", "''", `'i #\"'`, "'j \\\nk'",
				`"l 'm"`, `"\\\"\$\n"`, "\"n \\\no\"", "\"p\\\nq\""))
		}
	}
	return b.String() + pick("", "", " \\")
}

// scalarsOf returns a command in each of YAML's styles, with the command's own line breaks.
func scalarsOf(command string) []string {
	escaped := strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(command)
	all := []string{"|\n" + command, "|-\n" + command, ">\n" + command, ">-\n" + command,
		"'" + strings.ReplaceAll(command, "'", "''") + "\n'", `"` + escaped + "\n\"", strconv.Quote(command + "\n")}
	if !strings.Contains(command, " #") {
		all = append(all, command)
	}
	return all
}

func TestCommandHasTheWordsThatShGivesIt(t *testing.T) {
	sh, err := exec.LookPath("sh")
	if err != nil {
		t.Skip("sh is not installed")
	}
	rnd := seedtest.Rand(t)
	commands := make([]string, 80)
	var script strings.Builder
	for i := range commands {
		commands[i] = randomCommand(rnd)
		fmt.Fprintf(&script, "printf '%%s|' %s\n\nprintf '\\0'\n", commands[i])
	}
	out, err := exec.CommandContext(t.Context(), sh, "-c", script.String()).Output()
	if err != nil {
		t.Fatalf("sh -c %q: %v", script.String(), err)
	}
	wants := strings.Split(string(out), "\x00")
	w := testSystem(t)
	for i, command := range commands {
		breaksWord := strings.Contains(command, "g\\\n") || strings.Contains(command, "p\\\n")
		for _, scalar := range scalarsOf(command) {
			isFolded := scalar[0] != '|' && strings.Contains(scalar, "\n")
			cfg, ds := parse("roost.yaml", []byte(commandFile(scalar)), w)
			switch {
			case breaksWord && isFolded:
				if cfg != nil || !strings.Contains(ds[0].Message, "YAML folds") {
					t.Errorf("command %q: diagnostics %+v, want an error about the folded word", scalar, ds)
				}
			case cfg == nil:
				t.Errorf("command %q: diagnostics %+v, want the words %q", scalar, ds, wants[i])
			case strings.Join(cfg.Services[0].Command, "|")+"|" != wants[i]:
				t.Errorf("command %q has the words %q, but sh gives %q", scalar, cfg.Services[0].Command, wants[i])
			}
		}
	}
}

// FuzzSplitWords checks that a fault lies within the text, and that words survive being quoted and put on continued lines.
func FuzzSplitWords(f *testing.F) {
	for _, text := range []string{"a \\\n b", "a 'b\\\nc' \"d\\\r\ne\"", `a\ b \ #c`, "a && b\\"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		words, err := splitWords(text)
		if err.fault != noFault && (words != nil || err.off < 0 || err.off >= len(text)) {
			t.Fatalf("splitWords(%q) = %q, %+v; want no words, and an offset within the text", text, words, err)
		}
		var b strings.Builder
		for _, word := range words {
			b.WriteString("'" + strings.ReplaceAll(word, "'", `'\''`) + "' \\\n")
		}
		if again, err := splitWords(b.String()); err.fault != noFault || !slices.Equal(again, words) {
			t.Fatalf("splitWords(%q) = %q, %+v; want %q", b.String(), again, err, words)
		}
	})
}

// FuzzCommandScalar checks that diagnostics point into the file, and that the effective configuration has the same command.
func FuzzCommandScalar(f *testing.F) {
	for _, scalar := range append(scalarsOf("a \\\n'b' \"c \\\nd\" ${TWO}\\ e \\"), "&x !!str a #b", `"\e\x20\u00e9\/\`+"\n#\"") {
		f.Add(scalar)
	}
	w := testSystem(f)
	f.Fuzz(func(t *testing.T, scalar string) {
		text := []byte(commandFile(scalar))
		cfg, ds := parse("roost.yaml", text, w)
		checkPositions(t, text, ds)
		if cfg != nil && !strings.ContainsAny(string(cfg.Effective), "\u0085\u2028\u2029") { // the library writes these unescaped
			if diff := roundTrip(cfg, w); diff != "" {
				t.Fatalf("round trip: %s", diff)
			}
		}
	})
}
