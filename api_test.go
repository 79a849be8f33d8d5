//go:build !race

package roost_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"roost/e2e/releasetest"
)

// Most types of this package are aliases. apidiff reports each of them as a break and does not look
// inside, so these tests compare the APIs themselves.

func TestAPIIsCompatibleWithReleases(t *testing.T) {
	now := listAPI(t, ".")
	upgradeSteps := readFile(t, "docs/reference/earlier-releases.md")
	for _, number := range releasetest.All() {
		was := listAPI(t, releasetest.Source(t, number))
		for _, name := range brokenNames(was, now) {
			// The second release broke two declarations, before there was a guard.
			if number != releasetest.First || !strings.Contains(upgradeSteps, "`"+strings.Fields(name)[0]+"`") {
				t.Errorf("%s is %q, but programs for release %s expect %q", name, now[name], number, was[name])
			}
		}
	}
}

func TestAPIExposesNoInternalTypes(t *testing.T) {
	for name, declaration := range listAPI(t, ".") {
		if strings.Contains(declaration, "/internal/") {
			t.Errorf("%s is %s, which programs cannot name: add an alias to stable.go", name, declaration)
		}
	}
}

func TestAPIGuardFindsBreaksBehindAliases(t *testing.T) {
	planted := map[string]string{}
	for _, edit := range []struct{ file, old, new string }{
		{"internal/core/status.go", "type StoreStatus struct {", "type StoreStatus struct {\nHosts []string"},
		{"internal/core/status.go", "Starts      int ", "Starts int64 "},
		{"internal/core/status.go", `json:"wakes"`, `json:"wakeups"`},
		{"internal/core/status.go", "IsValid(now time.Time)", "IsValid(now time.Time, _ ...int)"},
		{"internal/core/status_change.go", `"no_such_pin"`, `"no_pin"`},
		{"internal/compat/frozen/attempt.go", "type Stage uint8", "type Stage uint16"},
	} {
		text, ok := planted[edit.file]
		if !ok {
			text = readFile(t, edit.file)
		}
		planted[edit.file] = strings.Replace(text, edit.old, edit.new, 1)
	}
	got := brokenNames(listAPI(t, "."), listAPI(t, ".", overlayFlag(t, planted)))
	want := []string{"(*AutoCertStatus).IsValid", "CodeNoPin", "ServiceStatus.Starts", "ServiceStatus.Wakes", "Stage", "StoreStatus (comparable)"}
	if !slices.Equal(got, want) {
		t.Errorf("the guard found %q, want %q", got, want)
	}
}

// The deprecated types have no tests of their own, because they are a copy from this release.
func TestAPIPassesTheTestsOfTheFrozenRelease(t *testing.T) {
	source := releasetest.Source(t, "0.3.0")
	module := strings.TrimSpace(goCommand(t, ".", "list", "-m"))
	tests := map[string]string{}
	for _, name := range strings.Fields("attempt cluster hash names node ranges snapshot") { // table_test.go needs package place
		text := readFile(t, filepath.Join(source, name+"_test.go"))
		tests["released/"+name+"_test.go"] = strings.Replace(text, "\t\"roost\"\n", "\t\""+module+"\"\n", 1)
	}
	binary := filepath.Join(t.TempDir(), "released.test")
	goCommand(t, ".", "test", "-c", "-vet=off", "-o", binary, overlayFlag(t, tests), "./released")
	if out, err := exec.CommandContext(t.Context(), binary, "-test.short").CombinedOutput(); err != nil {
		t.Errorf("the frozen release's tests fail against this API: %v\n%s", err, out)
	}
}

// api maps each name that a program can use, such as "Epoch.Seq", to its declaration.
type api map[string]string

// brokenNames returns the names from an earlier API that the current one lacks or declares differently.
func brokenNames(was, now api) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(was)), func(name string) bool { return was[name] == now[name] })
}

// listAPI returns the API of the package in dir. It describes an alias as the type behind it.
func listAPI(t *testing.T, dir string, flags ...string) api {
	t.Helper()
	root, imports := loadPackage(t, dir, flags)
	all := api{}
	for _, name := range root.Scope().Names() {
		if token.IsExported(name) {
			all.add(root.Scope().Lookup(name))
		}
	}
	// Replace the full names of types by those that the root package gives them.
	own := regexp.MustCompile(`\b(` + regexp.QuoteMeta(root.Path()) + `[\w/]*)\.(\w+)`)
	for name, declaration := range all {
		all[name] = own.ReplaceAllStringFunc(declaration, func(full string) string {
			parts := own.FindStringSubmatch(full)
			home, err := imports.Import(parts[1])
			alias := root.Scope().Lookup(parts[2])
			if err != nil || alias == nil || !types.Identical(alias.Type(), home.Scope().Lookup(parts[2]).Type()) {
				return full
			}
			return parts[2]
		})
	}
	return all
}

func (a api) add(object types.Object) {
	name := object.Name()
	typ := types.Unalias(object.Type())
	switch object := object.(type) {
	case *types.Const:
		a[name] = fmt.Sprintf("const %v = %s", typ, object.Val().ExactString())
	case *types.Var:
		a[name] = "var " + typ.String()
	case *types.Func:
		a[name] = signature(object.Signature())
	case *types.TypeName:
		a.addType(name, typ)
	}
}

func (a api) addType(name string, typ types.Type) {
	a[name] = "type " + typ.Underlying().String()
	if fields, ok := typ.Underlying().(*types.Struct); ok {
		a[name] = "type struct" // it may gain fields
		for i := range fields.NumFields() {
			if f := fields.Field(i); f.Exported() {
				key, _, _ := strings.Cut(reflect.StructTag(fields.Tag(i)).Get("json"), ",")
				if key == "" && !f.Embedded() {
					key = f.Name()
				}
				a[name+"."+f.Name()] = fmt.Sprintf("field %v, in JSON %s", f.Type(), key)
			}
		}
	}
	if types.Comparable(typ) {
		a[name+" (comparable)"] = "comparable"
	}
	for prefix, receiver := range map[string]types.Type{name: typ, "(*" + name + ")": types.NewPointer(typ)} {
		for m := range types.NewMethodSet(receiver).Methods() {
			if m.Obj().Exported() {
				a[prefix+"."+m.Obj().Name()] = signature(m.Type().(*types.Signature))
			}
		}
	}
}

// signature describes a function without the names of its parameters, which may change.
func signature(s *types.Signature) string {
	list := func(vars *types.Tuple) (all []types.Type) {
		for v := range vars.Variables() {
			all = append(all, v.Type())
		}
		return all
	}
	return fmt.Sprintf("func %v %v, variadic %v", list(s.Params()), list(s.Results()), s.Variadic())
}

// loadPackage compiles the package in dir, and returns its types.
func loadPackage(t *testing.T, dir string, flags []string) (*types.Package, types.Importer) {
	t.Helper()
	var last struct{ ImportPath, Export, Dir string } // dependencies are listed first
	exports := map[string]string{}
	args := slices.Concat([]string{"list", "-export", "-deps", "-json=ImportPath,Export,Dir"}, flags, []string{"."})
	for list := json.NewDecoder(strings.NewReader(goCommand(t, dir, args...))); list.More(); {
		if err := list.Decode(&last); err != nil {
			t.Fatal(err)
		}
		exports[last.ImportPath] = last.Export
		// The test cache does not see the files that the compiler opens, but it sees this listing.
		if _, err := os.ReadDir(last.Dir); err != nil {
			t.Fatal(err)
		}
	}
	imports := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	root, err := imports.Import(last.ImportPath)
	if err != nil {
		t.Fatal(err)
	}
	return root, imports
}

// overlayFlag returns a flag that makes the go command see the given contents in the given files.
func overlayFlag(t *testing.T, contents map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	write := func(name string, data []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	replace := map[string]string{}
	for file, text := range contents {
		replace[file] = write(strings.ReplaceAll(file, "/", "_"), []byte(text))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	return "-overlay=" + write("overlay.json", overlay)
}

func goCommand(t *testing.T, dir string, args ...string) string {
	t.Helper()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir = dir
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, &stderr)
	}
	return string(out)
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
