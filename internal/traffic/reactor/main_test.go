package reactor

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"testing"

	"roost/internal/traffic/enginetest"
)

// TestMain gives clients and nodes processors beside those that the loops keep, and checks that nothing of ours runs on when
// all tests have ended.
func TestMain(m *testing.M) {
	if len(os.Args) == 4 && os.Args[1] == loadCommand {
		if err := generateLoad(os.Args[2], os.Args[3]); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		return
	}
	runtime.GOMAXPROCS(runtime.NumCPU() + 2*loopsOfTests)
	flag.Set("test.parallel", "8") // those tests mostly wait. The command line is read later, and wins
	code := m.Run()
	if code == 0 && enginetest.Leaks() {
		code = 1
	}
	os.Exit(code)
}
