package main

import (
	"encoding/json"
	"fmt"
	"go/build"
	"os"
	"path/filepath"
)

// overlayFile is the input of go test -overlay.
const overlayFile = "overlay.json"

// writeOverlay writes the sources of a package with all mutants into temp, and returns their descriptions.
func writeOverlay(dir, temp string) (mutants []string, _ error) {
	pkg, err := build.ImportDir(dir, 0)
	if err != nil {
		return nil, err
	}
	sources := map[string][]byte{"mutant_switch.go": fmt.Appendf(nil, switchSource, pkg.Name)}
	for _, name := range pkg.GoFiles {
		file := filepath.Join(dir, name)
		text, err := os.ReadFile(file)
		if err == nil {
			sources[name], mutants, err = instrument(file, text, mutants)
		}
		if err != nil {
			return nil, err
		}
	}
	replace := map[string]string{}
	for name, text := range sources {
		replace[filepath.Join(dir, name)] = filepath.Join(temp, name)
		if err := os.WriteFile(filepath.Join(temp, name), text, 0o600); err != nil {
			return nil, err
		}
	}
	text, _ := json.Marshal(map[string]map[string]string{"Replace": replace}) // strings always marshal
	return mutants, os.WriteFile(filepath.Join(temp, overlayFile), text, 0o600)
}
