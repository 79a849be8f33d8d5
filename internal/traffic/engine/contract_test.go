package engine_test

import (
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/traffic/engine"
	. "roost/internal/traffic/engine/enginetest"
)

// The contract_*_test.go files test the engine from outside, through real sockets. Every case runs on each kernel interface, and
// many run again over HTTP/2 (contract_h2_variants_test.go). To run one case:
//
//	go test -run 'TestContract$/TestBodiesGoBothWays' ./internal/traffic/engine
//
// The cases cannot see the engine's buffers, idle connections or clocks. The tests in package engine cover those, and everything
// that needs minutes or addresses of other machines, on a kernel in memory.

func TestContract(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("outside Linux the default is poll, which TestContractOnPoll covers")
	}
	t.Parallel()
	runContract(t, engine.OpenDefault)
}

func TestContractOnPoll(t *testing.T) {
	t.Parallel()
	runContract(t, engine.OpenOnPoll)
}

// With 16 loops, the clients of most cases each have a loop of their own.
func TestContractWith16Loops(t *testing.T) {
	if testing.Short() {
		t.Skip("repeats TestContract")
	}
	t.Parallel()
	runContract(t, engine.OpenWith16Loops)
}

// A case that used the engine's parsers would share their bugs.
func TestContractDoesNotImportTheParsers(t *testing.T) {
	files, err := filepath.Glob("contract_*.go")
	if err != nil || len(files) == 0 {
		t.Fatal("found no contract_*.go files; error:", err)
	}
	for _, name := range files {
		f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ImportsOnly)
		if err != nil {
			t.Fatal(err)
		}
		for _, imp := range f.Imports {
			_, pkg, _ := strings.Cut(strings.Trim(imp.Path.Value, `"`), "/internal/traffic/")
			if pkg == "proxy" || strings.HasPrefix(pkg, "protocol/") {
				t.Errorf("%s imports %s; contract tests must parse the protocols independently", name, pkg)
			}
		}
	}
}

// runContract runs every case against the engines that open makes.
func runContract(t *testing.T, open Open) {
	contract := reflect.ValueOf(subject{open: open})
	for i := range contract.NumMethod() {
		t.Run(contract.Type().Method(i).Name, contract.Method(i).Interface().(func(*testing.T)))
	}
}

// subject is the engine under test. Its exported methods are the contract.
type subject struct {
	open               Open
	h2Clients, h2Nodes bool // see contract_h2_variants_test.go
}

// proxy lets the cases add helper methods to Proxy.
type proxy struct{ *Proxy }

func (engine subject) start(t testing.TB, change func(*Setup), nodes ...string) *proxy {
	t.Helper()
	p := Start(t, engine.open, func(s *Setup) {
		if engine.h2Nodes {
			s.Pool.Protocol = core.ProtocolH2C
		}
		if change != nil {
			change(s)
		}
	}, nodes...)
	if engine.h2Clients {
		p.Addr = translator(t, p.Addr)
	}
	return &proxy{p}
}
