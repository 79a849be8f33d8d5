package buildversion

import (
	"runtime/debug"
	"testing"
)

func TestVersionOfEachKindOfBuild(t *testing.T) {
	fromGit := func(modified string) *debug.BuildInfo {
		return &debug.BuildInfo{Main: debug.Module{Version: "v0.0.0-20270101000000-0123abcd4567"},
			Settings: []debug.BuildSetting{{Key: "vcs.revision", Value: "0123abcd4567"}, {Key: "vcs.modified", Value: modified}}}
	}
	for info, want := range map[*debug.BuildInfo]string{
		nil:                                      "v" + Number,
		{Main: debug.Module{Version: "(devel)"}}: "v" + Number,
		{Main: debug.Module{Version: "v1.2.3"}}:  "v1.2.3",
		fromGit("false"):                         "v" + Number + "+0123abcd",
		fromGit("true"):                          "v" + Number + "+0123abcd.dirty",
	} {
		if got := Of(info); got != want {
			t.Errorf("Of(%+v) = %q, want %q", info, got, want)
		}
	}
}
