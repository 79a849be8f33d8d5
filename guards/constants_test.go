package guards

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"math"
	"math/big"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestConstantsInTheManualMatchTheCode(t *testing.T) {
	row := regexp.MustCompile(`^\| (.+) \| (.+) <!-- (\S+): (.+) --> \|$`)
	code := declarations{files: token.NewFileSet(), packages: map[string]*types.Package{}}
	checked := 0
	for line := range strings.SplitSeq(prose(t, "docs/CONSTANTS.md"), "\n") {
		if !strings.HasPrefix(line, "|") || line == "| constant | value |" || line == "| --- | --- |" {
			continue
		}
		m := row.FindStringSubmatch(line)
		if m == nil {
			t.Fatalf("the row %q names no package and expression", line)
		}
		description := m[1]
		figure := m[2]
		folder := m[3]
		expression := m[4]
		got, err := code.evaluate(module+"/internal/"+folder, expression)
		if err != nil {
			t.Errorf("%s: %v", description, err)
		} else if want := parseFigure(t, figure); math.Abs(got/want-1) > 1e-9 {
			t.Errorf("%s: the page has %s, but %s is %g", description, figure, expression, got)
		}
		checked++
	}
	if checked == 0 {
		t.Error("the page has no constants")
	}
}

// parseFigure returns the value of a text such as "1/7", "75 %" or "3 s". Times are in nanoseconds.
func parseFigure(t *testing.T, text string) float64 {
	t.Helper()
	units := map[string]float64{"": 1, "%": 0.01, "KiB": 1 << 10, "MiB": 1 << 20, "s": 1e9, "min": 60e9, "h": 3600e9, "days": 86400e9}
	number, unit, _ := strings.Cut(text, " ")
	exact, ok := new(big.Rat).SetString(number)
	if !ok || units[unit] == 0 {
		t.Fatalf("%q is not a number with a known unit", text)
	}
	value, _ := exact.Float64()
	return value * units[unit]
}

// declarations evaluates constants, also unexported ones. It reads only Roost's own packages, and ignores the
// errors that follow from the missing ones.
type declarations struct {
	files    *token.FileSet
	packages map[string]*types.Package
}

// durations stands in for package time.
const durations = `package time
type Duration int64
const Millisecond, Second, Minute, Hour Duration = 1e6, 1e9, 60e9, 3600e9`

func (d declarations) evaluate(path, expression string) (float64, error) {
	pkg, err := d.Import(path)
	if err != nil {
		return 0, err
	}
	result, err := types.Eval(d.files, pkg, token.NoPos, expression)
	if err != nil {
		return 0, err
	}
	if result.Value == nil {
		return 0, fmt.Errorf("%s is not a constant", expression)
	}
	value, _ := constant.Float64Val(result.Value)
	return value, nil
}

// Import implements [types.Importer].
func (d declarations) Import(path string) (*types.Package, error) {
	if d.packages[path] == nil {
		files, err := d.parse(path)
		if err != nil {
			return nil, err
		}
		config := types.Config{Importer: d, IgnoreFuncBodies: true, Error: func(error) {}}
		d.packages[path], _ = config.Check(path, d.files, files, nil)
	}
	return d.packages[path], nil
}

// parse returns the files of a package on Linux.
func (d declarations) parse(path string) (files []*ast.File, _ error) {
	if path == "time" {
		file, err := parser.ParseFile(d.files, "time.go", durations, 0)
		return []*ast.File{file}, err
	}
	folder, ours := strings.CutPrefix(path, module+"/")
	if !ours {
		return nil, fmt.Errorf("package %s is not read", path)
	}
	linux := build.Default
	linux.GOOS = "linux"
	pkg, err := linux.ImportDir(folder, 0)
	if err != nil {
		return nil, err
	}
	for _, name := range pkg.GoFiles {
		file, err := parser.ParseFile(d.files, filepath.Join(folder, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	return files, nil
}
