// Mutate measures how many planted faults the short tests of packages catch.
//
//	mutate [-least PERCENT] [-sample N] [-seed N] [-match REGEXP] PACKAGE[+PACKAGE...]...
//
// A mutant negates a comparison or a condition, drops an operand of && or ||, or deletes an assignment or a
// call. Each package is compiled once with all its mutants, and an environment variable turns one on. The
// package's own tests count, and those of the packages after a plus sign. Only the tests that reach a mutant run
// for it, the quickest first. A mutant that makes them hang is caught. Mutate lists the others.
package main

import (
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

func main() {
	log.SetFlags(0)
	var choice selection
	least := flag.Float64("least", 90, "fail if the tests catch a smaller `percentage` of all mutants")
	flag.IntVar(&choice.size, "sample", 0, "try only this `number` of mutants in each package; 0 tries all")
	flag.Uint64Var(&choice.seed, "seed", 1, "the seed of the sample")
	flag.TextVar(&choice.match, "match", regexp.MustCompile(""), "try only the mutants whose line in the output matches this `regexp`")
	flag.Parse()
	var all, caught int
	for _, arg := range flag.Args() {
		dirs := strings.Split(arg, "+")
		mutants, survivors, err := mutatePackage(dirs, &choice)
		if err != nil {
			log.Fatalf("mutate %s: %v", dirs[0], err)
		}
		for _, m := range survivors {
			fmt.Println(m)
		}
		fmt.Printf("%s: caught %d of %d\n", dirs[0], mutants-len(survivors), mutants)
		all += mutants
		caught += mutants - len(survivors)
	}
	percent := 100 * float64(caught) / float64(max(all, 1))
	fmt.Printf("caught %d of %d mutants: %.1f %%\n", caught, all, percent)
	if percent < *least {
		os.Exit(1)
	}
}

// selection holds the flags that choose mutants.
type selection struct {
	size  int
	seed  uint64
	match regexp.Regexp
}

// of returns the numbers of the chosen mutants, in ascending order.
func (s *selection) of(mutants []string) (numbers []int) {
	for _, i := range rand.New(rand.NewPCG(s.seed, 0)).Perm(len(mutants)) {
		isFull := s.size > 0 && len(numbers) == s.size
		if !isFull && s.match.MatchString(mutants[i]) {
			numbers = append(numbers, i+1)
		}
	}
	slices.Sort(numbers)
	return numbers
}

// mutatePackage tries the chosen mutants of dirs[0] with the tests of all dirs. It returns their number, and those
// that the tests miss.
func mutatePackage(dirs []string, choice *selection) (_ int, survivors []string, _ error) {
	temp, err := os.MkdirTemp("", "mutate")
	if err != nil {
		return 0, nil, err
	}
	defer os.RemoveAll(temp)
	mutants, err := writeOverlay(dirs[0], temp)
	if err != nil {
		return 0, nil, err
	}
	numbers := choice.of(mutants)
	verdicts := make([]verdict, len(numbers))
	for _, dir := range dirs {
		s, err := newSuite(dir, temp, len(mutants))
		if err != nil {
			return 0, nil, err
		}
		inParallel(len(numbers), func(i int) {
			if verdicts[i] != caught {
				verdicts[i] = max(verdicts[i], s.try(numbers[i]))
			}
		})
	}
	for i, number := range numbers {
		switch verdicts[i] {
		case unreached:
			survivors = append(survivors, mutants[number-1]+" (no test reaches it)")
		case missed:
			survivors = append(survivors, mutants[number-1])
		}
	}
	return len(numbers), survivors, nil
}

// inParallel calls f for 0 to n-1 on all CPUs.
func inParallel(n int, f func(int)) {
	var next atomic.Int64
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				f(i)
			}
		})
	}
	workers.Wait()
}
