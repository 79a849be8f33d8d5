package core

import "testing"

func TestOnlyAFileThatHasLostItsEndIsCutOff(t *testing.T) {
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
		if got := EndOf([]byte(file)).IsCutOffIn([]byte(text)); got != want {
			t.Errorf("IsCutOffIn(%q) = %v, want %v", text, got, want)
		}
	}
}

func TestCutOffFilesOfAnyLengthAndEditedLastLines(t *testing.T) {
	const pools, routes = "pools:\n  a:\n    nodes:\n      - x\n", "routes:\n  - { allow: 10.0.0.0/8 }\n"
	const y, more = "      - y\n", "      - y\n      - z\n      - w\n"
	for name, c := range map[string]struct {
		was, now string
		want     bool
	}{
		"longer, without its last section":      {pools + routes, pools + more, true},
		"longer, and ends within a line":        {pools + "      - last\n", pools + more + "      - la", true},
		"ends within its last line":             {pools + "      - b:9001\n", pools + "      - b:90", true},
		"without its footer":                    {"# made by a script\n" + pools + "# made at 1\n", "# made by a script\n", true},
		"the last allowed client is removed":    {"routes:\n  - allow:\n      - 10.0.0.1\n      - ::2 # Ann\n", "routes:\n  - allow:\n      - 10.0.0.1\n", false},
		"cut before the allow list":             {"routes:\n  - pool: a\n    allow:\n      - 10.0.0.1\n      - ::2\n", "routes:\n  - pool: a\n", true},
		"a client with a comment is removed":    {"routes:\n  - allow:\n      - 10.0.0.1\n      # Ann\n      - ::2\n", "routes:\n  - allow:\n      - 10.0.0.1\n", false},
		"longer, and cut before the allow list": {"routes:\n  - pool: a\n    allow:\n      - ::1\n      - ::2\n      - ::3\n", "routes:\n  - name: b\n    pool: b\n  - pool: a\n", true},
		"sections are swapped":                  {pools + routes, routes + pools, false},
		"a line without a break is added":       {pools, pools + "      - y", false},
		"an editor drops the final break":       {pools + "    keeps: rooms\n", pools + "    keeps: cache", false},
		"the last node is replaced":             {pools + y, pools + "      - z\n", false},
		"neither version has a final break":     {pools + "      - y", pools + "      - z", false},
		"shorter, with a new timestamp":         {pools + y + "# made on Fri\n", pools + "# made on Sat\n", false},
		"shorter, with a new last value":        {pools + y + "    keeps: rooms\n", pools + "    keeps: cache\n", false},
	} {
		if got := EndOfYAML([]byte(c.was)).IsCutOffIn([]byte(c.now)); got != c.want {
			t.Errorf("%s: IsCutOffIn = %t, want %t", name, got, c.want)
		}
	}
}
