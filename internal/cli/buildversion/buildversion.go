// Package buildversion holds the number of the current release, and derives the version of a binary from it.
package buildversion

import "runtime/debug"

// Number is the release that this source is, or will become. The Makefile and packaging/release read this line.
const Number = "0.12.0"

// Of returns the version of a binary, such as v1.2.3. A build from git also has its commit, as in v1.2.3+0123abcd,
// and ".dirty" if the checkout had changes. info may be nil.
func Of(info *debug.BuildInfo) string {
	if info == nil {
		return "v" + Number
	}
	var commit, dirty string
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			commit = "+" + s.Value[:min(len(s.Value), 8)]
		case s.Key == "vcs.modified" && s.Value == "true":
			dirty = ".dirty"
		}
	}
	switch {
	case commit != "":
		return "v" + Number + commit + dirty
	case info.Main.Version != "" && info.Main.Version != "(devel)": // go install has fetched that version
		return info.Main.Version
	}
	return "v" + Number
}
