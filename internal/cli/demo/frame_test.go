package demo

import (
	"bytes"
	"flag"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"roost/internal/format/human"
)

var update = flag.Bool("update", false, "rewrite golden files")

func golden(t *testing.T, name, got string) {
	t.Helper()
	path := "testdata/" + name
	if *update {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("%s: got\n%s\nwant\n%s", name, got, want)
	}
}

func before() state {
	s := state{opts: Options{For: 20 * time.Second}.withDefaults(), at: 4 * time.Second, victim: 1,
		warm: [2][]int{{41, 45, 33, 32, 35}, {80, 80, 80, 80, 79}}}
	s.Roost = Side{Calls: 1539, Called: 186, Cold: 186, P50: 912 * time.Microsecond, P99: 253 * time.Millisecond, PerSecond: []int{111, 49, 18, 8}}
	s.RoundRobin = Side{Calls: 1517, Failed: 2, Called: 186, Cold: 581, P50: 1240 * time.Microsecond, P99: 2580 * time.Millisecond,
		PerSecond: []int{220, 131, 130, 0}}
	return s
}

func after() state {
	s := before()
	s.at = 20 * time.Second
	s.killed = true
	s.warm[sideRoost][1] = -1
	s.warm[sideRobin][1] = -1
	s.Roost.Kill = &Kill{At: 10 * time.Second, Cold: 198, Called: 198, P50: time.Millisecond, P99: 43400 * time.Microsecond, Homes: 48, Back: 47,
		Restarts: 47, First: 2}
	s.Roost.Calls = 7954
	s.Roost.Cold = 247
	s.Roost.Called = 200
	s.RoundRobin.Kill = &Kill{At: 10 * time.Second, Cold: 1186, Called: 198, P50: 1400 * time.Microsecond, P99: 271 * time.Millisecond}
	s.RoundRobin.Calls = 7954
	s.RoundRobin.Cold = 2286
	s.RoundRobin.Called = 200
	s.RoundRobin.Late = 120
	s.Roost.Hot = &Hot{Calls: map[int]int{0: 104, 2: 101, 3: 97, 4: 95}}
	s.RoundRobin.Hot = &Hot{Calls: map[int]int{0: 99, 2: 108, 3: 90, 4: 100}, Others: 540}
	return s
}

func TestFramesAndSummaries(t *testing.T) {
	golden(t, "before.golden", strings.Join(frame(before(), false), "\n")+"\n\n"+summary(before()))
	golden(t, "after.golden", strings.Join(frame(after(), false), "\n")+"\n\n"+summary(after()))
	golden(t, "plain.golden", plainHead+plainLine(before())+plainLine(after()))
}

func TestAFrameFitsATerminalAndNeverChangesItsHeight(t *testing.T) {
	colours := regexp.MustCompile("\x1b\\[[0-9]+m")
	height := len(frame(before(), false))
	for _, s := range []state{{opts: Options{}.withDefaults()}, before(), after()} {
		s.warm = before().warm
		plain := frame(s, false)
		painted := frame(s, true)
		if len(plain) != height || height > 23 { // the cursor needs line 24
			t.Errorf("frames have %d and %d lines, want the same height, at most 23", height, len(plain))
		}
		for i := range plain {
			if n := utf8.RuneCountInString(plain[i]); n > 80 {
				t.Errorf("a line has %d columns, want at most 80: %s", n, plain[i])
			}
			if bare := colours.ReplaceAllString(painted[i], ""); strings.TrimRight(bare, " ") != strings.TrimRight(plain[i], " ") {
				t.Errorf("coloured line without its escapes = %q, want %q", bare, plain[i])
			}
		}
	}
}

func TestViewRedrawsInPlaceAndRestoresTheCursor(t *testing.T) {
	var out bytes.Buffer
	v := &view{out: &out, redraw: true}
	v.begin(before())
	v.show(before())
	v.kill(after())
	v.end(after())
	text := out.String()
	height := len(frame(before(), false))
	if n := strings.Count(text, "\x1b["+human.Thousands(height)+"A"); n != 3 {
		t.Errorf("%d of 4 frames overwrite the previous one, want 3", n)
	}
	if !strings.HasPrefix(text, "\x1b[?25l") || strings.Count(text, "\x1b[?25h") != 1 {
		t.Error("the output must hide the cursor first, and show it again exactly once")
	}
	if !strings.HasSuffix(text, summary(after())) {
		t.Error("the output does not end with the summary")
	}
}

func TestSparkScalesValues(t *testing.T) {
	if got := spark([]int{0, 1, 50, 100}, 100); got != " ▁▄█" {
		t.Errorf("spark(0, 1, 50, 100) = %q, want \" ▁▄█\"", got)
	}
	if got := bar(40, 80); got != "██████████░░░░░░░░░░   40" {
		t.Errorf("bar(40, 80) = %q, want a half-filled bar of 20 cells and the number 40", got)
	}
}
