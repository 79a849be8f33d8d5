package guards

import (
	"log"
	"os"
	"reflect"
	"strings"
	"testing"

	"roost/internal/core"
)

// The module's name is looked up, because "make module" changes it.
var (
	corePath = reflect.TypeFor[core.Table]().PkgPath()
	module   = strings.TrimSuffix(corePath, "/internal/core")
)

// TestMain runs the tests in the root of the repository, to which all their paths are relative.
func TestMain(m *testing.M) {
	if err := os.Chdir(".."); err != nil {
		log.Fatal(err)
	}
	m.Run()
}
