package core_test

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"reflect"
	"strings"
	"testing"

	"roost/internal/core"
)

// Operators see these names, so each value of an enumeration needs its own.
func TestEveryValueHasAName(t *testing.T) {
	// The values come from the source. Reflection cannot find a type by name, so the types are listed,
	// and the test fails if one is missing.
	listed := map[string]reflect.Type{}
	for _, zero := range []fmt.Stringer{
		core.AdminState(0), core.Cause(0), core.Closer(0), core.Concurrency(0), core.Fault(0), core.Health(0), core.Keeps(0),
		core.MoveCause(0), core.NewKeys(0), core.OnMissing(0), core.Phase(0), core.Obstacle(0), core.Roles(0), core.SameSite(0), core.Why(0),
	} {
		listed[reflect.TypeOf(zero).Name()] = reflect.TypeOf(zero)
	}
	enumerations := readEnumerations(t)
	if len(enumerations) != len(listed) {
		t.Errorf("the source has %d enumerations with a String method, want the %d listed in this test", len(enumerations), len(listed))
	}
	for typeName, constants := range enumerations {
		typ, ok := listed[typeName]
		if !ok {
			t.Errorf("enumeration %s is missing from the list in this test", typeName)
			continue
		}
		values := map[uint64]string{0: typeName + "(0)"} // the zero value may have no constant
		if typeName == "Roles" {
			delete(values, 0) // the empty set has no name
		}
		for _, c := range constants {
			n, _ := constant.Uint64Val(c.Val())
			values[n] = c.Name()
		}
		owners := map[string]string{}
		for n, id := range values {
			name := reflect.ValueOf(n).Convert(typ).Interface().(fmt.Stringer).String()
			if name == "" {
				t.Errorf("%s.String() is empty, want a name", id)
			}
			// SameSite has the spelling of the cookie attribute.
			if name != strings.ToLower(name) && typeName != "SameSite" {
				t.Errorf("%s.String() = %q, want lower case", id, name)
			}
			if other, taken := owners[name]; taken {
				t.Errorf("String() = %q for both %s and %s, want distinct names", name, other, id)
			}
			owners[name] = id
		}
	}
}

// readEnumerations returns the constants of each type in package core that has a String method.
func readEnumerations(t *testing.T) map[string][]*types.Const {
	t.Helper()
	dir, err := build.ImportDir(".", 0)
	if err != nil {
		t.Fatal(err)
	}
	fset := token.NewFileSet()
	var files []*ast.File
	for _, name := range dir.GoFiles {
		file, err := parser.ParseFile(fset, name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	// Imports are left unresolved and the resulting errors ignored, because no enumeration needs them.
	config := types.Config{IgnoreFuncBodies: true, Error: func(error) {}}
	pkg, _ := config.Check("core", fset, files, nil)
	all := map[string][]*types.Const{}
	for _, name := range pkg.Scope().Names() {
		c, ok := pkg.Scope().Lookup(name).(*types.Const)
		if !ok || strings.HasPrefix(name, "Max") { // a bound is not a value
			continue
		}
		if typ, ok := c.Type().(*types.Named); ok && types.NewMethodSet(typ).Lookup(pkg, "String") != nil {
			all[typ.Obj().Name()] = append(all[typ.Obj().Name()], c)
		}
	}
	return all
}
