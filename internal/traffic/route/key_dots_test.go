package route

import (
	"testing"

	"roost/internal/core"
)

func TestPathThatResolvesToAnotherKeyIsFound(t *testing.T) {
	second := &core.KeyProgram{Ops: []core.KeyOp{{From: core.FromSegment, Index: 1}}}
	for path, want := range map[string]bool{
		"/t/acme/a.txt":        false,
		"/t/acme/./a":          false,
		"/t/acme/a/../b":       false,
		"/t/acme//a/":          false,
		"/t/acme/.git/..a":     false,
		"/t/./acme/a":          true,
		"/./t/acme/a":          true,
		"//t/acme/a":           true,
		"/t/acme/../other/a":   true,
		"/t/acme/a//../../b":   true,
		"/t/acme/..%2Fother/a": true,
		"/t/acme/..;/other/a":  true,
	} {
		if got := MayNameOtherKey(second, path); got != want {
			t.Errorf("path[1] of %s may name another key: %t, want %t", path, got, want)
		}
	}
	for from, want := range map[core.KeySource]bool{core.FromPath: true, core.FromURL: true, core.FromField: false} {
		if got := MayNameOtherKey(&core.KeyProgram{Ops: []core.KeyOp{{From: from}}}, "/a/./b"); got != want {
			t.Errorf("source %v of /a/./b may name another key: %t, want %t", from, got, want)
		}
	}
}
