package main

import (
	"errors"
	"fmt"
	"io"

	"roost/sim/scenes/scene"
)

// checkIdentical plays each scene with one seed, and fails unless both sides make exactly the same decisions.
func checkIdentical(tree, base source, scenes []scene.Scene, out io.Writer) error {
	isIdentical := func(s scene.Scene) (bool, error) {
		before, err := base(s, 0)
		if err != nil {
			return false, err
		}
		if before.Decisions == 0 {
			return false, errors.New("the base does not record its decisions; choose a later commit")
		}
		after, err := tree(s, 0)
		return after == before, err
	}
	different := 0
	err := playAll(scenes, isIdentical, func(s scene.Scene, identical bool) {
		if !identical {
			different++
			fmt.Fprintf(out, "%5d differs (%s)\n", s.ID, describe(s))
		}
	})
	if err != nil {
		return err
	}
	if different > 0 {
		return fmt.Errorf("the decisions differ in %d of %d scenes", different, len(scenes))
	}
	fmt.Fprintf(out, "all decisions are identical in %d scenes\n", len(scenes))
	return nil
}
