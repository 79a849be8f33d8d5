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

// A comment after a figure in the reference, such as "30 s <!-- plan/health/outage: sessionGrace -->", names a package of
// internal/ and a Go expression for the figure. Every row of a table of constants has one, and prose may.
func TestConstantsInTheManualMatchTheCode(t *testing.T) {
	tagged := regexp.MustCompile(`([0-9][0-9,./]*(?: [A-Za-z%]+)?) ?<!-- ([a-z0-9/]+): (.+?) -->`)
	anyTag := regexp.MustCompile(`<!-- [a-z0-9/]+: `)
	generatorMark := regexp.MustCompile(`^<!-- \w+: made by `)
	code := declarations{files: token.NewFileSet(), packages: map[string]*types.Package{}}
	pages, _ := filepath.Glob("docs/reference/*.md") // the pattern is valid
	checked := 0
	for _, page := range pages {
		inConstants := false
		for line := range strings.SplitSeq(prose(t, page), "\n") {
			if generatorMark.MatchString(line) {
				continue
			}
			figures := tagged.FindAllStringSubmatch(line, -1)
			isRow := inConstants && strings.HasPrefix(line, "|") && !strings.HasPrefix(line, "| ---")
			if len(figures) != len(anyTag.FindAllString(line, -1)) || (isRow && len(figures) == 0) {
				t.Errorf("%s: want a figure, followed by a comment with its package and expression, in %q", page, line)
			}
			inConstants = line == "| constant | value |" || (inConstants && strings.HasPrefix(line, "|"))
			for _, m := range figures {
				figure, folder, expression := m[1], m[2], m[3]
				got, err := code.evaluate(module+"/internal/"+folder, expression)
				if err != nil {
					t.Errorf("%s: %s: %v", page, expression, err)
				} else if want := parseFigure(t, figure); math.Abs(got/want-1) > 1e-9 {
					t.Errorf("%s has %s, but %s in %s is %g", page, figure, expression, folder, got)
				}
				checked++
			}
		}
	}
	if checked < 100 {
		t.Errorf("the reference has %d figures with an expression, want at least 100", checked)
	}
}

// parseFigure returns the value of a text such as "1/7", "75 %" or "3 s". Times are in nanoseconds.
func parseFigure(t *testing.T, text string) float64 {
	t.Helper()
	units := map[string]float64{"": 1, "%": 0.01, "KiB": 1 << 10, "MiB": 1 << 20, "s": 1e9, "min": 60e9, "h": 3600e9, "days": 86400e9}
	number, unit, _ := strings.Cut(text, " ")
	exact, ok := new(big.Rat).SetString(strings.ReplaceAll(number, ",", ""))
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
