package control

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// owners lists the types whose fields only certain receivers may assign.
var owners = map[string][]string{
	"clusterState": {"clusterState"},
	"peer":         {"clusterState", "peer"},
	"nodeHealth":   {"nodeHealth"},
}

func TestOnlyTheirOwnMethodsChangeTheClusterAndANodesHealth(t *testing.T) {
	fset := token.NewFileSet()
	names, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	var files []*ast.File
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		file, err := parser.ParseFile(fset, name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	info := &types.Info{Selections: map[*ast.SelectorExpr]*types.Selection{}}
	withoutImports := types.Config{Error: func(error) {}} // the package's own types are enough
	pkg, _ := withoutImports.Check("control", fset, files, info)
	typeOfField := map[types.Object]string{}
	for name := range owners {
		for field := range pkg.Scope().Lookup(name).Type().Underlying().(*types.Struct).Fields() {
			typeOfField[field] = name
		}
	}
	writes := 0
	for _, file := range files {
		for _, decl := range file.Decls {
			f, ok := decl.(*ast.FuncDecl)
			if !ok || f.Name.Name == "newClusterState" {
				continue
			}
			for _, selector := range writtenSelectors(f) {
				selection := info.Selections[selector]
				if selection == nil || typeOfField[selection.Obj()] == "" {
					continue
				}
				writes++
				if owner := typeOfField[selection.Obj()]; !slices.Contains(owners[owner], receiverOf(f)) {
					t.Errorf("%v: %s changes %s.%s; add a method to %[3]s", fset.Position(selector.Pos()), f.Name, owner, selector.Sel)
				}
			}
		}
	}
	if writes < 100 {
		t.Errorf("found only %d changes of those fields, so the search is broken", writes)
	}
}

func receiverOf(f *ast.FuncDecl) string {
	if f.Recv == nil {
		return ""
	}
	return strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*")
}

// writtenSelectors returns all selectors in the expressions that f assigns, increments or deletes from.
func writtenSelectors(f *ast.FuncDecl) (all []*ast.SelectorExpr) {
	var add func(e ast.Expr)
	add = func(e ast.Expr) {
		switch e := e.(type) {
		case *ast.SelectorExpr:
			all = append(all, e)
			add(e.X)
		case *ast.IndexExpr:
			add(e.X)
		}
	}
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.AssignStmt:
			for _, e := range n.Lhs {
				add(e)
			}
		case *ast.IncDecStmt:
			add(n.X)
		case *ast.CallExpr:
			if slices.Contains([]string{"delete", "clear", "maps.DeleteFunc"}, types.ExprString(n.Fun)) {
				add(n.Args[0])
			}
		}
		return true
	})
	return all
}
