package proxy

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
)

func TestCodesListsEveryReplyCode(t *testing.T) {
	codes := Codes()
	found := 0
	for _, dir := range []string{".", "../engine"} {
		files, err := filepath.Glob(filepath.Join(dir, "*.go"))
		if err != nil || len(files) == 0 {
			t.Fatalf("Glob found no Go files in %s (error %v)", dir, err)
		}
		for _, name := range files {
			f, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(f, func(n ast.Node) bool {
				lit, ok := n.(*ast.CompositeLit)
				if !ok || len(lit.Elts) != 3 || !isLocalReply(lit.Type) {
					return true
				}
				if code, ok := lit.Elts[1].(*ast.BasicLit); ok {
					s, _ := strconv.Unquote(code.Value)
					found++
					if s != "" && !slices.Contains(codes, s) {
						t.Errorf("%s: reply code %q is missing from Codes()", name, s)
					}
				}
				return true
			})
		}
	}
	if found < 15 {
		t.Errorf("found %d LocalReply literals in the source, want at least 15; this test's search may be out of date", found)
	}
}

func isLocalReply(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name == "LocalReply"
	case *ast.SelectorExpr:
		return e.Sel.Name == "LocalReply"
	}
	return false
}
