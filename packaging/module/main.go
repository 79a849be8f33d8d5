// Command module renames the Go module in the current directory. It rewrites go.mod and every
// import of the module's packages, and writes nothing unless all files can be read and parsed.
//
// Strings and comments are not rewritten, so code must look up the module's name instead of
// hard-coding it.
package main

import (
	"bytes"
	"errors"
	"fmt"
	"go/format"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

var (
	moduleLine = regexp.MustCompile(`(?m)^module[ \t]+(\S+)`)
	// fetchable matches a host with a dot, followed by a path. Go allows a few more forms, which no
	// code host uses.
	fetchable = regexp.MustCompile(`^[a-z0-9][a-z0-9-]*(\.[a-z0-9-]+)+(/[\w~-]([\w.~-]*[\w~-])?)+$`)
)

func main() {
	if len(os.Args) != 2 || !fetchable.MatchString(os.Args[1]) || strings.HasSuffix(os.Args[1], ".git") {
		fmt.Fprintln(os.Stderr, "usage: make module NAME=host/owner/roost\nNAME is the repository's address, without https:// and .git")
		os.Exit(2)
	}
	if err := rename(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "module:", err)
		os.Exit(1)
	}
}

func rename(to string) error {
	goMod, err := os.ReadFile("go.mod")
	if err != nil {
		return err
	}
	line := moduleLine.FindSubmatch(goMod)
	if line == nil {
		return errors.New("go.mod names no module")
	}
	from := string(line[1])
	changed := map[string][]byte{"go.mod": moduleLine.ReplaceAllLiteral(goMod, []byte("module "+to))}
	err = filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != "." && strings.HasPrefix(d.Name(), "."):
			return filepath.SkipDir
		case d.IsDir() || filepath.Ext(path) != ".go":
			return nil
		}
		text, err := renameImports(path, from, to)
		if text != nil {
			changed[path] = text
		}
		return err
	})
	if err != nil {
		return err
	}
	for path, text := range changed {
		if err := os.WriteFile(path, text, 0o644); err != nil {
			return err
		}
	}
	fmt.Printf("%s is now %s, in %d files\n", from, to, len(changed))
	return nil
}

// renameImports returns the new contents of a file, or nil if it imports no package of the module.
func renameImports(path, from, to string) ([]byte, error) {
	files := token.NewFileSet()
	f, err := parser.ParseFile(files, path, nil, parser.ParseComments)
	if err != nil {
		return nil, err
	}
	found := false
	for _, imp := range f.Imports {
		name, _ := strconv.Unquote(imp.Path.Value) // cannot fail after parsing
		if rest, ok := strings.CutPrefix(name, from); ok && (rest == "" || rest[0] == '/') {
			imp.EndPos = imp.End() // keep a trailing comment in place
			imp.Path.Value = strconv.Quote(to + rest)
			found = true
		}
	}
	if !found {
		return nil, nil
	}
	var text bytes.Buffer
	err = format.Node(&text, files, f)
	return text.Bytes(), err
}
