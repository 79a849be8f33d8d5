package enginetest

import (
	"fmt"
	"path"
	"reflect"
	"runtime"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// IsOurs reports whether a goroutine's stack contains a function from this module's internal
// packages. It does not depend on the module's name.
func IsOurs(stack string) bool {
	return strings.Contains(stack, path.Dir(reflect.TypeFor[core.Table]().PkgPath())+"/")
}

// Leaks reports whether any of this module's goroutines are still running, and prints them. Call it
// from TestMain after all tests have finished.
func Leaks() bool {
	buf := make([]byte, 4<<20)
	var ours []string
	for until := time.Now().Add(waittest.HangTimeout); time.Now().Before(until); runtime.Gosched() {
		ours = ours[:0]
		for g := range strings.SplitSeq(string(buf[:runtime.Stack(buf, true)]), "\n\n") {
			if IsOurs(g) && !strings.Contains(g, ".TestMain") {
				ours = append(ours, g)
			}
		}
		if len(ours) == 0 {
			return false
		}
	}
	fmt.Printf("%d goroutines are left:\n%s\n", len(ours), strings.Join(ours, "\n\n"))
	return true
}
