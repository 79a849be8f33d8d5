package sim

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// faultVariable is the environment variable that selects a fault in the binary of buildWithFaults.
const faultVariable = "ROOST_PLANTED_FAULT"

// buildWithFaults compiles this package's tests once, with all faults, and returns the path of the binary. A function with a fault
// starts with a changed copy of its own body, which runs only if that fault is selected.
func buildWithFaults(t *testing.T, faults []fault) string {
	t.Helper()
	dir := t.TempDir()
	replace := map[string]string{} // the overlay
	overlay := func(path, text string) {
		if replace[path] == "" {
			replace[path] = filepath.Join(dir, strconv.Itoa(len(replace))+".go")
		}
		if err := os.WriteFile(replace[path], []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	byFile := map[string][]fault{}
	for _, f := range faults {
		byFile[f.file] = append(byFile[f.file], f)
	}
	for file, faults := range byFile {
		path := filepath.Join("..", file)
		pkg, text, err := plant(path, faults)
		if err != nil {
			t.Fatal(err)
		}
		overlay(path, text)
		overlay(filepath.Join(filepath.Dir(path), "planted.go"),
			fmt.Sprintf(`package %s; import "os"; var plantedFault = os.Getenv(%q)`, pkg, faultVariable))
	}
	list := filepath.Join(dir, "overlay.json")
	binary := filepath.Join(dir, "sim.test")
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err == nil {
		err = os.WriteFile(list, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("go", "test", "-c", "-vet=off", "-ldflags=-s -w", "-overlay", list, "-o", binary, ".").CombinedOutput(); err != nil {
		t.Fatalf("build with the faults: %v\n%s", err, out)
	}
	return binary
}

// plant returns the package name of a source file, and its text with the faults. It fails if the text that a
// fault replaces no longer exists; update the fault's file in that case.
func plant(path string, faults []fault) (pkg, planted string, err error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return "", "", err
	}
	source := string(raw)
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, path, source, parser.SkipObjectResolution)
	if err != nil {
		return "", "", err
	}
	offset := func(p token.Pos) int { return positions.Position(p).Offset }
	text := func(n ast.Node) string { return source[offset(n.Pos()):offset(n.End())] }
	functions := slices.DeleteFunc(file.Decls, func(d ast.Decl) bool {
		f, ok := d.(*ast.FuncDecl)
		return !ok || f.Body == nil
	})
	copies := make([]string, len(functions))
	for _, f := range faults {
		i := slices.IndexFunc(functions, func(d ast.Decl) bool { return strings.Contains(text(d.(*ast.FuncDecl).Body), f.old) })
		if i < 0 || strings.Count(source, f.old) != 1 {
			return "", "", fmt.Errorf("%s: %s must have this text exactly once, inside a function:\n%s", f.name, f.file, f.old)
		}
		function := functions[i].(*ast.FuncDecl)
		body := strings.Replace(text(function.Body), f.old, f.instead, 1)
		call := "func() " + body + "(); return"
		if results := function.Type.Results; results != nil {
			call = "return func() " + text(results) + body + "()"
		}
		copies[i] += fmt.Sprintf("if plantedFault == %q { %s };", f.name, call)
	}
	planted = source
	for i, function := range slices.Backward(functions) {
		start := offset(function.(*ast.FuncDecl).Body.Lbrace) + 1
		planted = planted[:start] + copies[i] + planted[start:]
	}
	return file.Name.Name, planted, nil
}
