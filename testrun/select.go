package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// packages returns the folders of this module that have tests, except e2e. The slow ones come
// first.
func packages() (dirs []string, err error) {
	err = filepath.WalkDir(".", func(path string, d os.DirEntry, err error) error {
		switch dir := "./" + filepath.Dir(path); {
		case err != nil:
			return err
		case d.IsDir() && path != ".":
			if _, err := os.Stat(filepath.Join(path, "go.mod")); err == nil || d.Name() == "testdata" || d.Name()[0] == '.' {
				return filepath.SkipDir
			}
		case strings.HasSuffix(path, "_test.go") && dir != "./e2e" && !slices.Contains(dirs, dir):
			dirs = append(dirs, dir)
		}
		return nil
	})
	return first(slowPackages, dirs), err
}

// longTests returns the tests in dir that -short may change.
func longTests(dir string) ([]string, error) { return testsUsing(dir, "testing.Short") }

// propertyTests returns the tests in dir that the seed may change. Package storetest uses it too.
func propertyTests(dir string) ([]string, error) {
	return testsUsing(dir, "rapid", "seedtest", "storetest")
}

// testsUsing returns the tests in dir that mention one of the identifiers, directly or through
// other declarations of the test files. An identifier may be qualified, as in "testing.Short". It
// compares only names, so it may return too many.
func testsUsing(dir string, identifiers ...string) (tests []string, err error) {
	files, _ := filepath.Glob(filepath.Join(dir, "*_test.go"))
	users := map[string][]string{} // by identifier, the declarations that mention it
	var all []string
	declare := func(name string, body ast.Node) {
		ast.Inspect(body, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.Ident:
				users[n.Name] = append(users[n.Name], name)
			case *ast.SelectorExpr:
				if pkg, ok := n.X.(*ast.Ident); ok {
					qualified := pkg.Name + "." + n.Sel.Name
					users[qualified] = append(users[qualified], name)
				}
			}
			return true
		})
	}
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				declare(n.Name.Name, n)
				if name := n.Name.Name; n.Recv == nil && (strings.HasPrefix(name, "Test") || strings.HasPrefix(name, "Fuzz")) {
					all = append(all, name)
				}
				return false
			case *ast.ValueSpec:
				for _, name := range n.Names {
					declare(name.Name, n)
				}
				return false
			}
			return true
		})
	}
	reached := slices.Clone(identifiers)
	for i := 0; i < len(reached); i++ {
		for _, user := range users[reached[i]] {
			if !slices.Contains(reached, user) {
				reached = append(reached, user)
			}
		}
	}
	if slices.Contains(reached, "TestMain") {
		return all, nil
	}
	return within(all, reached), nil
}

// A lane selects the end-to-end tests that one suite runs.
type lane func(all []string) []string

func smokeLane(all []string) []string { return within(smokeTests, all) }

func endToEndLane(all []string) []string {
	return without(all, slices.Concat(smokeTests, qualifyTests))
}

func qualifyLane(all []string) []string { return within(all, qualifyTests) }

// first returns all, with the elements that are also in some moved to the front.
func first(some, all []string) []string {
	return append(within(some, all), without(all, some)...)
}

func within(list, other []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return !slices.Contains(other, s) })
}

func without(list, other []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return slices.Contains(other, s) })
}

// matching returns a -run pattern for exactly these tests.
func matching(tests []string) string { return "^(" + strings.Join(tests, "|") + ")$" }
