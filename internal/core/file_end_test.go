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
