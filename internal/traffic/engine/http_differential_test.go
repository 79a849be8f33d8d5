//go:build linux

package engine

import (
	"os"
	"path/filepath"
	"testing"

	"roost/internal/traffic/engine/difftest"
	"roost/internal/traffic/engine/enginetest"
)

// FuzzDifferential sends the same request and response bytes through both kernels. Both must interpret them alike,
// however they are split, and the node must see no request that the client did not send.
func FuzzDifferential(f *testing.F) {
	var addrs []string
	var nodes []*difftest.Node
	for _, open := range []enginetest.Open{openOnPoll, open} {
		n, err := difftest.Listen()
		if err != nil {
			f.Fatal(err)
		}
		f.Cleanup(n.Close)
		nodes = append(nodes, n)
		addrs = append(addrs, enginetest.Start(f, open, nil, n.Addr).Addr)
	}
	files, err := filepath.Glob("../../../e2e/testdata/differential/*.txt")
	if err != nil || len(files) == 0 {
		f.Fatalf("found no files of the differential corpus, error %v", err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			f.Fatal(err)
		}
		cases, err := difftest.Corpus(string(text))
		if err != nil {
			f.Fatal(err)
		}
		for _, c := range cases {
			var a difftest.Answer
			if len(c.Answers) > 0 {
				a = c.Answers[0]
			}
			f.Add(c.Sent(), a.Early+a.Text, uint16(len(c.Sent())/2), uint8(a.After))
		}
	}
	f.Fuzz(func(t *testing.T, request, answer string, cut uint16, after uint8) {
		if len(request) > 8<<10 || len(answer) > 8<<10 {
			return
		}
		a := difftest.Answer{Text: answer, After: difftest.After(after % 3)}
		switch {
		case a.Complete(request):
			a.After = difftest.Stays // a close would race with the next request
		case a.After == difftest.Stays:
			a.After = difftest.Ends // otherwise the incomplete response would hang
		}
		c := &difftest.Case{Steps: []difftest.Step{{Text: request}}, Answers: []difftest.Answer{a}, HalfClose: after&8 != 0}
		whole := run(t, addrs[0], nodes[0], c)
		for i, addr := range addrs {
			if got := run(t, addr, nodes[i], c); got != whole {
				t.Errorf("kernel %d interprets the bytes as\n%s--- want\n%s", i, got, whole)
			}
			if c, ok := c.Cut(int(cut)); ok {
				if got := run(t, addr, nodes[i], c); got != whole {
					t.Errorf("kernel %d interprets the split bytes as\n%s--- want\n%s", i, got, whole)
				}
			}
		}
	})
}

func run(t *testing.T, addr string, n *difftest.Node, c *difftest.Case) string {
	m, err := difftest.Run(addr, n, c)
	if err != nil {
		t.Fatal(err)
	}
	if violation := m.Violation(); violation != "" {
		t.Errorf("the proxy violated HTTP: %s", violation)
	}
	return m.Exact()
}
