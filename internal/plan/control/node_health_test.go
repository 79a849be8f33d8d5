package control

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// This test goes by names, and so relies on the habit of calling a node n or o.
func TestOnlyNodeHealthChangesItsFields(t *testing.T) {
	changers := strings.Fields(`Probed RequestsEnded Tick Readmit Recheck ExpireEjection StartSlowly
		NoteCheck NoteRequests NoteRelayed Compare Agree Disagree`)
	isField := func(e ast.Expr) bool {
		path := strings.Split(types.ExprString(e), ".")
		if len(path) < 2 || (path[0] != "n" && path[0] != "o") {
			return false
		}
		_, found := reflect.TypeFor[nodeHealth]().FieldByName(path[1])
		return found
	}
	changes := func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.AssignStmt:
			return slices.ContainsFunc(n.Lhs, isField)
		case *ast.SelectorExpr:
			return isField(n.X) && slices.Contains(changers, n.Sel.Name)
		}
		return false
	}
	names, _ := filepath.Glob("*.go")
	if !slices.Contains(names, "node_health.go") {
		t.Fatalf("found the files %v, want node_health.go among them", names)
	}
	positions := token.NewFileSet()
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(positions, name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for n := range ast.Preorder(file) {
			if changes(n) {
				t.Errorf("%s changes a node's health; add a method to node_health.go instead", positions.Position(n.Pos()))
			}
		}
	}
}
