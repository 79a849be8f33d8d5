package main

import (
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"roost/e2e/releasetest"
)

// The models are also compiled in the latest release, whose internal packages may differ.
func TestModelsImportNoInternalPackage(t *testing.T) {
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || !isModel(path, d) {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ImportsOnly)
		if err != nil {
			return err
		}
		for _, spec := range file.Imports {
			if strings.Contains(spec.Path.Value, "/internal/") {
				t.Errorf("%s imports %s; want that only in files whose names begin with roost", path, spec.Path.Value)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestModelsCompileInTheLatestRelease(t *testing.T) {
	if testing.Short() {
		t.Skip("compiles a release; run make long")
	}
	release := releasetest.Source(t)
	t.Chdir("../..")
	if err := copyModels(release); err != nil {
		t.Fatal(err)
	}
	if _, err := command("go", "build", "-C", release, "-trimpath", "-buildvcs=false", "-ldflags=-s -w", releasetest.Unoptimized, "-o", t.TempDir(), "./"+folder); err != nil {
		t.Error(err)
	}
}
