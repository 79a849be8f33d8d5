package main

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Limits on a trace, about ten times the largest that the docs use.
const (
	maxRequests = 20_000_000
	maxID       = 20_000_000 // maximum ID of a key or block
	maxLine     = 1 << 20
)

// scene is a trace together with the nodes that serve it. Times are in seconds.
type scene struct {
	arrivals       []arrival // sorted by time; a model may send additional requests
	keys, nodes    int
	warmUp, length float64
	join           float64 // when the last node starts to take requests
	slots          int     // the hard limit of a node over all balancers, or 0
	missName       string
	newModel       func(*player) model
}

type arrival struct {
	at, duration float64
	key          int
	turn         *turn
}

func (sc *scene) sortArrivals() {
	slices.SortStableFunc(sc.arrivals, func(a, b arrival) int { return cmp.Compare(a.at, b.at) })
}

// traceRand returns the random source for details that a trace lacks, such as times within a
// minute. Its seed is fixed, so that all runs and rules get the same requests.
func traceRand() *rand.Rand { return rand.New(rand.NewPCG(7, 7)) }

// readerOf returns the reader for a file name, or nil if the file is not a trace.
func readerOf(file string) func(io.Reader, *options) (*scene, error) {
	switch filepath.Ext(strings.TrimSuffix(file, ".gz")) {
	case ".fn":
		return readFunctions
	case ".keys":
		return readKeys
	case ".llm":
		return readChats
	case ".turns":
		return readAgents
	}
	return nil
}

// listTraces returns the paths of the traces in a folder, by their names without extensions.
func listTraces(dir string) (map[string]string, error) {
	traces := map[string]string{}
	if dir == "" {
		return traces, nil
	}
	files, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("list traces: %w", err)
	}
	for _, f := range files {
		if readerOf(f.Name()) != nil && !strings.HasPrefix(f.Name(), ".") {
			name := strings.TrimSuffix(f.Name(), ".gz")
			traces[strings.TrimSuffix(name, filepath.Ext(name))] = filepath.Join(dir, f.Name())
		}
	}
	return traces, nil
}

// defaultScenes returns a scene for each trace in the folder, or the generated scenes if it has
// none.
func defaultScenes(dir string) ([]string, error) {
	traces, err := listTraces(dir)
	if len(traces) == 0 {
		return []string{generatedFunctions, generatedAPI + ":join=100"}, err
	}
	published := map[string]string{"azure-a": ":minutes=120", "azure-c": ":nodes=32", "agents-a": ":seats=20"} // the options used in docs/benchmarks.md
	var specs []string
	for name := range traces {
		specs = append(specs, name+published[name])
	}
	slices.Sort(specs)
	return specs, nil
}

func loadScene(dir, spec string) (*scene, error) {
	name, o := parseOptions(spec)
	traces, err := listTraces(dir)
	if err != nil {
		return nil, err
	}
	var sc *scene
	switch path := traces[name]; {
	case path != "":
		if sc, err = readTrace(path, o); err != nil {
			return nil, fmt.Errorf("read %s: %w", path, err)
		}
	case name == generatedFunctions:
		sc, err = functionScene(generateFunctions(), o)
	case name == generatedAPI:
		sc = generateAPI(o)
	default:
		err = fmt.Errorf("no trace named %s in the folder %q", name, dir)
	}
	if err != nil {
		return nil, err
	}
	sc.nodes = int(o.number("nodes", float64(sc.nodes), 2, 5000))
	sc.join = o.number("join", 0, 0, sc.length)
	sc.slots = int(o.number("slots", 0, 1, 10_000))
	return sc, o.check()
}

func readTrace(path string, o *options) (*scene, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var r io.Reader = f
	if strings.HasSuffix(path, ".gz") {
		if r, err = gzip.NewReader(f); err != nil {
			return nil, err
		}
	}
	return readerOf(path)(r, o)
}

// readLines calls parse with the fields of each line that is not empty.
func readLines(r io.Reader, fields int, parse func([]string) error) error {
	s := bufio.NewScanner(r)
	s.Buffer(nil, maxLine)
	line := 1
	empty := true
	for ; s.Scan(); line++ {
		f := strings.Fields(strings.TrimPrefix(s.Text(), "\ufeff"))
		switch {
		case len(f) == 0:
			continue
		case len(f) != fields:
			return fmt.Errorf("line %d: %d fields, want %d", line, len(f), fields)
		case line > maxRequests:
			return fmt.Errorf("more than %d lines", maxRequests)
		}
		if err := parse(f); err != nil {
			return fmt.Errorf("line %d: %w", line, err)
		}
		empty = false
	}
	if err := s.Err(); err != nil {
		return fmt.Errorf("line %d: %w", line, err)
	}
	if empty {
		return errors.New("the trace is empty")
	}
	return nil
}

// parseNumbers parses whole numbers from 0 to most.
func parseNumbers(texts []string, most int) ([]int, error) {
	numbers := make([]int, len(texts))
	for i, text := range texts {
		n, err := strconv.Atoi(text)
		if err != nil || n < 0 || n > most {
			return nil, fmt.Errorf("%.20q is not a whole number from 0 to %d", text, most)
		}
		numbers[i] = n
	}
	return numbers, nil
}
