//go:build !race

package guards

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"net/netip"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/format/jwt"
	"roost/internal/traffic/route"
)

// A configField is a field at any depth of core.Config. Its path has the names of the Go fields, such as "Pools.Health.Rise", and stands
// for that field in all elements of the lists and maps on the way.
type configField struct {
	path string
	typ  reflect.Type
}

// copiedFields maps the paths of the copies that package config makes to the paths of their originals. A copy is not a separate setting,
// and is changed together with its original.
func copiedFields() map[string]string {
	copies := map[string]string{"Listeners.Routes": "Routes"}
	for _, pool := range strings.Fields(bothPools) {
		for _, name := range []string{"Protocol", "SendProxy", "AllowLinkLocal", "TLS"} {
			copies[pool+".Health."+name] = pool + ".Settings." + name
		}
	}
	return copies
}

// ownStruct returns the struct type of package core that typ is, or holds by pointers, slices, arrays and maps.
func ownStruct(typ reflect.Type) (reflect.Type, bool) {
	for slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map}, typ.Kind()) {
		typ = typ.Elem()
	}
	live := typ == reflect.TypeFor[core.LocalNode]()      // it holds only atomic values
	compiled := typ == reflect.TypeFor[core.PathRegexp]() // its fields are valid only together
	return typ, typ.Kind() == reflect.Struct && !live && !compiled && (typ.PkgPath() == corePath || typ.PkgPath() == "")
}

// configFields lists the fields below typ. A pointer, slice or map of structs is listed too, since its presence is a setting.
func configFields(t *testing.T, prefix string, typ reflect.Type) (fields []configField) {
	t.Helper()
	if strings.Count(prefix, ".") > 10 {
		t.Fatalf("%s: the settings guard cannot walk recursive types", prefix)
	}
	for f := range typ.Fields() {
		path := prefix + f.Name
		if !f.IsExported() {
			t.Fatalf("%s: the settings guard cannot change unexported fields", path)
		}
		if copiedFields()[path] != "" {
			continue
		}
		inner, nested := ownStruct(f.Type)
		if !nested || (f.Type.Kind() != reflect.Struct && f.Type.Kind() != reflect.Array) {
			fields = append(fields, configField{path, f.Type})
		}
		if nested {
			fields = append(fields, configFields(t, path+".", inner)...)
		}
	}
	return fields
}

// eachValue calls visit for each value at path below v. With grow it first gives empty pointers, slices and maps on the way an element.
func eachValue(v reflect.Value, path []string, grow bool, visit func(reflect.Value)) {
	if len(path) == 0 {
		visit(v)
		return
	}
	if grow && v.Kind() != reflect.Struct && v.Kind() != reflect.Array {
		fill(v)
	}
	switch v.Kind() {
	case reflect.Struct:
		eachValue(v.FieldByName(path[0]), path[1:], grow, visit)
	case reflect.Pointer:
		if !v.IsNil() {
			eachValue(v.Elem(), path, grow, visit)
		}
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			eachValue(v.Index(i), path, grow, visit)
		}
	case reflect.Map:
		for _, key := range v.MapKeys() {
			elem := deepCopy(v.MapIndex(key))
			eachValue(elem, path, grow, visit)
			v.SetMapIndex(key, elem)
		}
	}
}

// each calls visit for each value of the field in cfg.
func (f configField) each(cfg *core.Config, grow bool, visit func(reflect.Value)) {
	paths := []string{f.path}
	for copied, original := range copiedFields() {
		if rest, ok := strings.CutPrefix(f.path, original); ok && (rest == "" || rest[0] == '.') {
			paths = append(paths, copied+rest)
		}
	}
	for _, path := range paths {
		eachValue(reflect.ValueOf(cfg), strings.Split(path, "."), grow, visit)
	}
}

func (f configField) values(cfg *core.Config) (values []any) {
	f.each(cfg, false, func(v reflect.Value) { values = append(values, v.Interface()) })
	return values
}

func isEmpty(v reflect.Value) bool {
	return v.IsNil() || (v.Kind() != reflect.Pointer && v.Len() == 0)
}

// fill gives an empty pointer, slice or map a zero element.
func fill(v reflect.Value) {
	if !isEmpty(v) {
		return
	}
	elem := reflect.New(v.Type().Elem()).Elem()
	if elem.Kind() == reflect.Pointer {
		fill(elem)
	}
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(elem.Addr())
	case reflect.Slice:
		v.Set(reflect.Append(v, elem))
	default:
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(reflect.Zero(v.Type().Key()), elem)
	}
}

// deepCopy returns a settable copy of v. Values behind interfaces and unexported fields are shared; mutate only replaces those.
func deepCopy(v reflect.Value) reflect.Value {
	c := reflect.New(v.Type()).Elem()
	c.Set(v)
	switch {
	case v.IsZero():
	case v.Kind() == reflect.Pointer:
		c.Set(deepCopy(v.Elem()).Addr())
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		c.SetBytes(slices.Clone(v.Bytes()))
	case v.Kind() == reflect.Slice, v.Kind() == reflect.Array:
		if v.Kind() == reflect.Slice {
			c.Set(reflect.MakeSlice(v.Type(), v.Len(), v.Len()))
		}
		for i := range v.Len() {
			c.Index(i).Set(deepCopy(v.Index(i)))
		}
	case v.Kind() == reflect.Map:
		c.Set(reflect.MakeMap(v.Type()))
		for key, elem := range v.Seq2() {
			c.SetMapIndex(key, deepCopy(elem))
		}
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			if c.Field(i).CanSet() {
				c.Field(i).Set(deepCopy(v.Field(i)))
			}
		}
	}
	return c
}

func copyConfig(cfg *core.Config) *core.Config {
	return deepCopy(reflect.ValueOf(cfg)).Interface().(*core.Config)
}

// mutator makes configurations that differ in one field.
type mutator struct {
	t     *testing.T
	enums map[string]int // number of constants by type name
}

// newMutator counts the constants of each iota block in the source of package core, which reflection cannot see.
func newMutator(t *testing.T) *mutator {
	t.Helper()
	m := &mutator{t: t, enums: map[string]int{}}
	names, err := filepath.Glob("internal/core/*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			if block, ok := decl.(*ast.GenDecl); ok && block.Tok == token.CONST {
				first := block.Specs[0].(*ast.ValueSpec)
				typ, _ := first.Type.(*ast.Ident)
				if value, _ := first.Values[0].(*ast.Ident); typ != nil && value != nil && value.Name == "iota" {
					m.enums[typ.Name] = len(block.Specs)
				}
			}
		}
	}
	return m
}

// variants returns a configuration that has the field, and copies of it with other values there: each constant of an enumeration, and
// for any other type its zero value and up to two more.
func (m *mutator) variants(base *core.Config, f configField) (before *core.Config, after []*core.Config) {
	before = base
	if len(f.values(base)) == 0 {
		before = copyConfig(base)
		f.each(before, true, func(reflect.Value) {})
	}
	seen := [][]any{f.values(before)}
	for n := range cmp.Or(m.enums[f.typ.Name()], 3) {
		cfg := copyConfig(before)
		f.each(cfg, false, func(v reflect.Value) { m.mutate(f, v, n) })
		values := f.values(cfg)
		if !slices.ContainsFunc(seen, func(other []any) bool { return reflect.DeepEqual(other, values) }) {
			seen = append(seen, values)
			after = append(after, cfg)
		}
	}
	if len(after) == 0 {
		m.t.Fatalf("%s: the settings guard made no other value of %v", f.path, f.typ)
	}
	return before, after
}

// mutate gives v its n-th variant. Variant 0 is the zero value.
func (m *mutator) mutate(f configField, v reflect.Value, n int) {
	if n == 0 {
		v.SetZero()
		return
	}
	digit := string(rune('0' + n))
	addr := netip.AddrFrom4([4]byte{192, 0, 2, byte(n)})
	switch x := v.Addr().Interface().(type) {
	case *time.Duration:
		*x += time.Duration(n) * time.Second
		return
	case *netip.Addr:
		*x = addr
		return
	case *netip.Prefix:
		*x = netip.PrefixFrom(addr, 32)
		return
	case *core.Matcher:
		*x = regexp.MustCompile("^.{" + digit + "}")
		return
	case **core.PathRegexp:
		var match core.Match
		if err := route.AddRegexp(&match, "^.{"+digit+"}"); err != nil {
			m.t.Fatal(err)
		}
		*x = match.Paths[0].Regexp
		return
	case *core.Verifier:
		keys, err := jwt.NewKeys([]jwt.VerifyKey{{Material: []byte(strings.Repeat(digit, 32))}})
		if err != nil {
			m.t.Fatal(err)
		}
		*x = keys
		return
	}
	_, nested := ownStruct(v.Type())
	switch kind := v.Kind(); {
	case nested && kind == reflect.Slice && v.Len() > 0: // the elements' fields are mutated separately
		v.Set(v.Slice(n-1, v.Len()+n-2))
	case nested, kind == reflect.Pointer && v.Type().Elem().Kind() == reflect.Struct:
		if n == 2 {
			fill(v)
		}
	case m.enums[v.Type().Name()] > 0:
		v.Set(reflect.ValueOf(n).Convert(v.Type()))
	case kind == reflect.Bool:
		v.SetBool(!v.Bool())
	case kind == reflect.String:
		v.SetString(v.String() + digit) // an address stays valid
	case v.CanInt():
		v.SetInt(v.Int() + int64(n))
	case v.CanUint():
		v.SetUint(v.Uint() + uint64(n))
	case v.CanFloat():
		v.SetFloat(v.Float() + float64(n)/4)
	case kind == reflect.Array:
		m.mutate(f, v.Index(0), n)
	case kind == reflect.Pointer, kind == reflect.Slice, kind == reflect.Map:
		fill(v)
		switch kind {
		case reflect.Pointer:
			m.mutate(f, v.Elem(), n)
		case reflect.Slice:
			m.mutate(f, v.Index(v.Len()-1), n)
		default:
			for _, key := range v.MapKeys() {
				elem := deepCopy(v.MapIndex(key))
				m.mutate(f, elem, n)
				v.SetMapIndex(key, elem)
			}
		}
	default:
		m.t.Fatalf("%s: add a case for %v to mutator.mutate", f.path, v.Type())
	}
}
