package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
)

// The public traces are not part of the project, so most test runs cannot repeat the figures in docs/benchmarks.md. Instead,
// storedFigures holds those figures together with figures on generated traces, from one run. As long as the code reproduces the
// generated figures, the published ones are taken to hold. Only a run that has the traces can record new ones.
const (
	storedFigures = "testdata/figures.json"
	measureAgain  = "run ROOST_TRACES=DIR go test ./bench/replay -run PublishedFigures -record, and update docs/benchmarks.md"
)

var record = flag.Bool("record", false, "rewrite "+storedFigures+"; needs $ROOST_TRACES")

// figures holds the percentage of misses and the mean delay of each run.
type figures map[string][2]float64

type figureFile struct{ Published, Generated figures }

func runName(spec, rule string, balancers int) string {
	return fmt.Sprintf("%s, %s, balancers=%d", spec, rule, balancers)
}

// publishedScene is a scene whose figures for Roost, with one balancer and three, are in a table of docs/benchmarks.md.
type publishedScene struct {
	spec, rule    string
	seeds         int
	row           string // part of the row's first cell
	misses, delay int    // columns
}

func publishedScenes() []publishedScene {
	const remembering = "roost:remember=600"
	other := func(spec, rule string, seeds int) publishedScene {
		return publishedScene{spec, rule, seeds, "`" + spec + "`", 1, 3}
	}
	return []publishedScene{
		{"azure-a:minutes=120", "roost", 3, "Roost", 1, 2},
		{"azure-a:minutes=120", "roost:max_nodes=3", 3, "`max_nodes: 3`", 1, 2},
		{"web12", "roost", 3, "Roost", 3, 4},
		{"agents-a:seats=20", remembering, 5, "Roost", 5, 6},
		other("azure-a:minutes=120:nodes=4", "roost", 3),
		other("azure-c:nodes=32", "roost", 3),
		other("orm-busy", "roost", 3),
		other("agents-a:seats=24:slots=6", remembering, 5),
		other("chat:speed=1.5:jitter=3:prefix=2", remembering, 5),
	}
}

func (f figures) measure(t *testing.T, dir, spec string, balancers, seeds int, rules ...string) {
	t.Helper()
	round := func(x float64) float64 { return math.Round(x*1e5) / 1e5 }
	for i, r := range playScene(t, dir, spec, balancers, seeds, rules...) {
		f[runName(spec, rules[i], balancers)] = [2]float64{round(r.misses), round(r.meanDelay)}
	}
}

// generateTraces returns small traces for the models that have no generated scene.
func generateTraces() map[string]string {
	rnd := rand.New(rand.NewPCG(3, 4))
	var keys, turns, chats strings.Builder
	popular := rand.NewZipf(rnd, 1.1, 2, 4000)
	for range 40_000 {
		fmt.Fprintln(&keys, popular.Uint64())
	}
	for c := range 60 {
		blocks := 10 + rnd.IntN(50)
		for range 10 + rnd.IntN(20) {
			blocks += rnd.IntN(3)
			fmt.Fprintf(&turns, "%d %d %d %d %d-%d\n", c, 5000+rnd.IntN(30_000), blocks*blockTokens, 100+rnd.IntN(400), 200*c, 200*c+blocks-1)
		}
	}
	for c := range 800 {
		at := rnd.IntN(900_000)
		blocks := 2 + rnd.IntN(40)
		for range 1 + rnd.IntN(5) {
			fmt.Fprintf(&chats, "%d %d %d %d 0,%d-%d\n", c, at, blocks*blockTokens, 100+rnd.IntN(400), 100*c+1, 100*c+blocks-1)
			at += 10_000 + rnd.IntN(60_000)
			blocks += rnd.IntN(4)
		}
	}
	return map[string]string{"pages.keys": keys.String(), "agents.turns": turns.String(), "chats.llm": chats.String()}
}

// generatedFigures plays each model with the rules that docs/benchmarks.md compares on it.
func generatedFigures(t *testing.T) figures {
	f := figures{}
	dir := writeTraces(t, generateTraces())
	for spec, rules := range map[string][]string{
		generatedFunctions:                         {"roost", "haproxy", "roost:max_nodes=3"},
		generatedFunctions + ":burst=2:minutes=14": {"roost"}, // reaches the load limits
		"pages":                                  {"roost", "haproxy", "hash", "roundrobin"},
		"agents:nodes=4:seats=8:mem=0.3":         {"roost:remember=600", "llmd"},
		"agents:nodes=4:seats=8:mem=0.3:slots=2": {"roost:remember=600"},
		"chats:speed=1.5:jitter=3:prefix=2":      {"roost:remember=600"},
	} {
		f.measure(t, dir, spec, 1, 2, rules[0])
		f.measure(t, dir, spec, 3, 2, rules...)
	}
	return f
}

func readFigures(t *testing.T) (stored figureFile) {
	t.Helper()
	text, err := os.ReadFile(storedFigures)
	if err == nil {
		err = json.Unmarshal(text, &stored)
	}
	if err != nil {
		t.Fatal(err)
	}
	return stored
}

// wantFigures allows a difference of 0.1 %. A run is deterministic, but processors may round differently.
func wantFigures(t *testing.T, got, stored figures) {
	t.Helper()
	for name, g := range got {
		for i, measure := range []string{"misses", "delay"} {
			if want := stored[name][i]; !(math.Abs(g[i]-want) <= want/1000) {
				t.Errorf("%s: %s = %v, want %v", name, measure, g[i], want)
			}
		}
	}
	if t.Failed() {
		t.Log("The published figures may be out of date. If the change is intended, " + measureAgain)
	}
}

func TestGeneratedFiguresHaveNotMoved(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	wantFigures(t, generatedFigures(t), readFigures(t).Generated)
}

func TestPublishedFiguresAreReproduced(t *testing.T) {
	if *record && os.Getenv("ROOST_TRACES") == "" {
		t.Fatal("-record needs $ROOST_TRACES")
	}
	dir := publicTraces(t)
	got := figures{}
	for _, s := range publishedScenes() {
		got.measure(t, dir, s.spec, 1, s.seeds, s.rule)
		got.measure(t, dir, s.spec, 3, s.seeds, s.rule)
	}
	if *record {
		text, err := json.MarshalIndent(figureFile{got, generatedFigures(t)}, "", "\t")
		if err == nil {
			err = os.WriteFile(storedFigures, append(text, '\n'), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	wantFigures(t, got, readFigures(t).Published)
}
