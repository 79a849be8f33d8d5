// Mutate measures how many planted faults the short tests of packages catch.
//
//	mutate [-least PERCENT] PACKAGE...
//
// A mutant negates a comparison or a condition, drops an operand of && or ||, or deletes an assignment or a
// call. Each package is compiled once with all its mutants, and an environment variable turns one on. Only the
// package's own tests count. A mutant that makes them hang is caught. Mutate lists the others.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"go/build"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"
	"time"
)

func main() {
	log.SetFlags(0)
	least := flag.Float64("least", 90, "fail if the tests catch a smaller `percentage` of all mutants")
	flag.Parse()
	var all, caught int
	for _, dir := range flag.Args() {
		mutants, survivors, err := mutatePackage(dir)
		if err != nil {
			log.Fatalf("mutate %s: %v", dir, err)
		}
		for _, m := range survivors {
			fmt.Println(m)
		}
		fmt.Printf("%s: caught %d of %d\n", dir, mutants-len(survivors), mutants)
		all += mutants
		caught += mutants - len(survivors)
	}
	percent := 100 * float64(caught) / float64(max(all, 1))
	fmt.Printf("caught %d of %d mutants: %.1f %%\n", caught, all, percent)
	if percent < *least {
		os.Exit(1)
	}
}

// mutatePackage returns the number of a package's mutants, and those that its tests miss.
func mutatePackage(dir string) (_ int, survivors []string, _ error) {
	temp, err := os.MkdirTemp("", "mutate")
	if err != nil {
		return 0, nil, err
	}
	defer os.RemoveAll(temp)
	binary := filepath.Join(temp, "test")
	mutants, err := compile(dir, temp, binary)
	if err != nil {
		return 0, nil, err
	}
	passes := func(mutant int, timeout time.Duration) bool {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		cmd := exec.CommandContext(ctx, binary, "-test.short", "-test.failfast")
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), fmt.Sprint("MUTANT=", mutant))
		return cmd.Run() == nil
	}
	began := time.Now()
	if !passes(0, 10*time.Minute) {
		return 0, nil, fmt.Errorf("its tests fail without a mutant")
	}
	timeout := 5*time.Since(began) + 3*time.Second
	survives := make([]bool, len(mutants))
	var workers sync.WaitGroup
	for first := range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for i := first; i < len(mutants); i += runtime.GOMAXPROCS(0) {
				survives[i] = passes(i+1, timeout)
			}
		})
	}
	workers.Wait()
	for i, m := range mutants {
		if survives[i] {
			survivors = append(survivors, m)
		}
	}
	return len(mutants), survivors, nil
}

// compile builds the tests of a package with all mutants, and returns their descriptions.
func compile(dir, temp, binary string) (mutants []string, _ error) {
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
	overlay := filepath.Join(temp, "overlay.json")
	text, _ := json.Marshal(map[string]map[string]string{"Replace": replace}) // strings always marshal
	if err := os.WriteFile(overlay, text, 0o600); err != nil {
		return nil, err
	}
	cmd := exec.Command("go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", binary, "./"+dir)
	cmd.Stderr = os.Stderr
	return mutants, cmd.Run()
}
