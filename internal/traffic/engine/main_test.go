package engine

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"testing"

	"roost/internal/traffic/engine/enginetest"
)

// TestMain adds processors for clients and nodes, because the loops keep theirs. After the tests, it checks for leaked
// goroutines.
func TestMain(m *testing.M) {
	if len(os.Args) == 4 && os.Args[1] == loadCommand {
		if err := generateLoad(os.Args[2], os.Args[3]); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		return
	}
	runtime.GOMAXPROCS(runtime.NumCPU() + 2*loopsOfTests)
	flag.Set("test.parallel", "8") // parallel tests mostly wait; the command line is parsed later and overrides this
	code := m.Run()
	if code == 0 && enginetest.Leaks() {
		code = 1
	}
	os.Exit(code)
}
