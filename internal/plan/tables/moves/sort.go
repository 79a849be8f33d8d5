package moves

import (
	"cmp"
	"slices"
)

// sortTail sorts s, whose first known elements are already in order.
func sortTail[T any](s []T, known int, compare func(a, b T) int) {
	tail := slices.Clone(s[known:])
	slices.SortFunc(tail, compare)
	for at := len(s) - 1; len(tail) > 0; at-- {
		if last := tail[len(tail)-1]; known == 0 || compare(s[known-1], last) <= 0 {
			s[at] = last
			tail = tail[:len(tail)-1]
		} else {
			known--
			s[at] = s[known]
		}
	}
}

// sortBySize sorts units stably. Among many units, it uses a counting sort for the small ones.
func sortBySize(units []*unit) {
	const small = 256
	if len(units) > small {
		var next [small + 2]int
		for _, u := range units {
			next[min(u.size, small)+1]++
		}
		for size := range small {
			next[size+1] += next[size]
		}
		for _, u := range slices.Clone(units) {
			size := min(u.size, small)
			units[next[size]] = u
			next[size]++
		}
		units = units[next[small-1]:]
	}
	slices.SortStableFunc(units, func(a, b *unit) int { return cmp.Compare(a.size, b.size) })
}
