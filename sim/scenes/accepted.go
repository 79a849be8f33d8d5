package main

import (
	_ "embed"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"roost/e2e/releasetest"
)

const acceptedFile = folder + "/testdata/accepted.txt"

//go:embed testdata/accepted.txt
var acceptedList string

// acceptedTrades returns the scenes of a list that may be worse than in a base.
func acceptedTrades(list, base string) (map[uint64]bool, error) {
	if base == "release" {
		base = releasetest.Latest()
	}
	accepted := map[uint64]bool{}
	for line := range strings.Lines(list) {
		words := strings.Fields(line)
		if len(words) == 0 || words[0][0] == '#' {
			continue
		}
		if len(words) < 3 {
			return nil, fmt.Errorf("%s: %q: want a release, a scene and a cause", acceptedFile, line)
		}
		id, err := strconv.ParseUint(words[1], 10, 32)
		if err != nil {
			return nil, fmt.Errorf("%s: %q: %w", acceptedFile, line, err)
		}
		if base == words[0] {
			accepted[id] = true
		}
	}
	return accepted, nil
}

// regressions are the results of a report that can fail a run.
type regressions struct {
	worse     int
	collapsed []uint64
}

func (r regressions) check(mostWorse int, accepted map[uint64]bool) error {
	var errs []error
	if r.worse > mostWorse {
		errs = append(errs, fmt.Errorf("%d scenes are worse, want at most %d", r.worse, mostWorse))
	}
	for _, id := range r.collapsed {
		if !accepted[id] {
			errs = append(errs, fmt.Errorf("scene %d loses at least %d points more of its calls; correct the cause, or name it in %s", id, collapsePoints, acceptedFile))
		}
	}
	return errors.Join(errs...)
}
