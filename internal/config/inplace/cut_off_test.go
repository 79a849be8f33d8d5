package inplace_test

import (
	"fmt"
	"strings"
	"testing"

	"roost/internal/config/inplace"
)

func TestOnlyATextThatHasLostItsEndIsCutOff(t *testing.T) {
	const file = "pools:\n  a:\n    nodes:\n      - x\n      - y\n    keeps: rooms\n  b:\n    nodes: [ x, y ]\n    keeps: rooms\n\n"
	for text, want := range map[string]bool{
		"":                                      true,
		"pools:\n  a:\n    nodes:\n      - z\n": true,
		"pools:\n  a:\n    nodes:\n      - x\n      - y\n    keeps: rooms\n  b:\n    nodes: [ x, y ]\n":               true,
		"pools:\n  a:\n    nodes:\n      - x\n    keeps: rooms\n  b:\n    nodes: [ x, y ]\n    keeps: rooms\n":        false, // a node is removed
		"pools:\r\n  b:\r\n    nodes: [ x, y ]\r\n    keeps: rooms":                                                   false, // a pool is removed, on Windows
		"pools:\n  a:\n    nodes:\n      - x\n      - y\n    keeps: rooms\n  b:\n    nodes: [ x ]\n    keeps: data\n": false, // the last lines are edited
		"pools:\n  a:\n    keeps: rooms\n    nodes:\n      - x\n  b:\n    keeps: rooms\n    nodes: [ x, y ]\n":        false, // lines are sorted
	} {
		if got := inplace.IsCutOff([]byte(file), []byte(text)); got != want {
			t.Errorf("IsCutOff(%q) = %v, want %v", text, got, want)
		}
	}
}

// sites returns a route for each letter. All end with the same line.
func sites(names string) string {
	text := "routes:\n"
	for _, name := range names {
		text += fmt.Sprintf("  - match: { host: %c.test }\n    pool: a\n", name)
	}
	return text
}

func TestCutOffFilesOfAnyLengthAndEditedLastLines(t *testing.T) {
	const pools, routes = "pools:\n  a:\n    nodes:\n      - x:80\n", "routes:\n  - { rate: 5/s }\n"
	const y, more = "      - y:80\n", "      - y:80\n      - z:80\n      - w:80\n"
	const allow = pools + "routes:\n  - pool: a\n    allow:\n      - 10.0.0.1\n"
	const rule = pools + "gossip: { key: key }\nannounced:\n  - domains: a.test\n    allow:\n      - 10.0.0.1\n"
	f := newFolder(t)
	for name, c := range map[string]struct {
		was, now string
		want     bool
	}{
		"longer, without its last section":     {pools + routes, pools + more, true},
		"longer, and ends within a line":       {pools + "      - last:80\n", pools + more + "      - la", true},
		"ends within its last line":            {pools + "      - b:9001\n", pools + "      - b:90", true},
		"empty":                                {pools, "", true},
		"without its footer":                   {"# made by a script\n" + pools + "# made at 1\n", "# made by a script\n", true},
		"the last allowed client is removed":   {allow + "      - ::2 # Ann\n", allow, false},
		"a client with a comment is removed":   {allow + "      # Ann\n      - ::2\n", allow, false},
		"a node is added, a client is removed": {allow + "      - ::2\n      - ::3\n", strings.Replace(allow, "routes", y+"routes", 1), false},
		"a rule's last client is removed":      {rule + "      - ::2\n", rule, false},
		"cut within allow, before a section":   {allow + "      - ::2\nlog: { level: warn }\n", allow, true},
		"cut before the allow list":            {allow + "      - ::2\n", pools + "routes:\n  - pool: a\n", true},
		"sections are swapped":                 {pools + routes, routes + pools, false},
		"a line without a break is added":      {pools, pools + "      - y:80", false},
		"an editor drops the final break":      {pools + "    keeps: rooms\n", pools + "    keeps: cache", false},
		"the last node is replaced":            {pools + y, pools + "      - z:80\n", false},
		"neither version has a final break":    {pools + "      - y:80", pools + "      - z:80", false},
		"shorter, with a new timestamp":        {pools + y + "# made on Fri\n", pools + "# made on Sat\n", false},
		"shorter, with a new last value":       {pools + y + "    keeps: rooms\n", pools + "    keeps: cache\n", false},
		"12 of 20 sites are lost":              {pools + sites("abcdefghijklmnopqrst"), pools + sites("abcdefgh"), true},
		"longer, without its last site":        {pools + sites("abc"), pools + sites("xyzab"), true},
		"a new site precedes two lost ones":    {pools + sites("abc"), pools + sites("ax"), true},
		"a site in the middle is removed":      {pools + sites("abc"), pools + sites("ac"), false},
		"the last site gets another host":      {pools + sites("abc"), pools + sites("abx"), false},
		"the last site moves up":               {pools + sites("abc"), pools + sites("cab"), false},
	} {
		now, _ := f.parse(c.now)
		if got := inplace.Judge(f.mustParse(t, c.was), now, []byte(c.was), []byte(c.now)); got.CutOff != c.want || (!c.want && got.Lifts != "") {
			t.Errorf("%s: Judge = %+v, want CutOff = %t", name, got, c.want)
		}
	}
}
