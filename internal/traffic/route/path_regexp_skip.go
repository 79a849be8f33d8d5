package route

// An expression without ^, such as \.bak$, can begin to match at any byte, and any client can send a long path. The automaton
// therefore skips to the next place where the path has the opening of a match. A bit-parallel search finds it (Shift-And;
// Baeza-Yates and Gonnet, 1992). A node that drops text or merges slashes cannot complete an opening by that, so the
// search serves all spellings.

import (
	"strings"

	"roost/internal/core"
)

const hexDigits = "0123456789ABCDEFabcdef"

// maxOpening is the number of bits in an element of core.PathOpening.Places.
const maxOpening = 8

// isInOpening reports whether no match has got past its opening.
func isInOpening(re *core.PathRegexp, states core.StateSet) bool {
	return common(states, re.Opening.States) == states && re.Opening.Length > 0
}

// idleBytes returns the length of a start of text that an automaton may skip, if isInOpening holds. After skipping anything,
// it continues with re.Restart. The last byte of text is never skipped.
func idleBytes(re *core.PathRegexp, text string) int {
	o := &re.Opening
	complete := uint8(1) << (o.Length - 1)
	begun := uint8(0xff) // bit i is set if the last characters can be bytes 0 to i of a match
	for i := 0; ; {
		for ; i < len(text) && text[i] != '%'; i++ {
			begun = (begun*2 + 1) & o.Places[text[i]]
			if begun&complete != 0 {
				return stepBack(text, i, o.Length-1)
			}
		}
		if i == len(text) || !o.SkipsEscapes {
			return stepBack(text, i, o.Length)
		}
		c, n := decodeFully(text[i:])
		begun = (begun*2 + 1) & o.Places[c]
		if begun&complete != 0 {
			return stepBack(text, i, o.Length-1)
		}
		i += n
	}
}

// stepBack returns the offset of a character that lies at least count characters before the offset i, or 0. An escape is one
// character, however often it is encoded.
func stepBack(text string, i int, count uint8) int {
	for ; count > 0 && i > 0; count-- {
		i--
		start := i
		for start > 0 && strings.IndexByte(hexDigits, text[start]) >= 0 {
			start--
		}
		if text[start] == '%' {
			i = start
		}
	}
	return i
}

// findOpening derives the opening from the other fields of re.
func findOpening(re *core.PathRegexp) (o core.PathOpening) {
	if isEmpty(re.Restart) || acceptsWithSlash(re, re.Restart) || re.HasEscapes {
		return o
	}
	consumes := func(states core.StateSet, c byte) bool { return !isEmpty(common(states, re.Folded[re.Classes[c]])) }
	withoutRestart := &core.PathRegexp{Follow: re.Follow}
	for states := re.Restart; o.Length < maxOpening; {
		for c := range o.Places {
			if consumes(states, byte(c)) || (c == '\\' && consumes(states, '/')) {
				o.Places[c] |= 1 << o.Length
			}
		}
		o.States = union(o.States, states)
		o.Length++
		states = advance(withoutRestart, states, &states)
		if accepts(states) || consumes(states, '/') {
			break
		}
	}
	beginsInEscape := strings.ContainsFunc(hexDigits, func(c rune) bool { return consumes(re.Restart, byte(c)) })
	o.SkipsEscapes = o.Places['%'] == 0 && !beginsInEscape
	return o
}

// findLast derives re.Last from the other fields.
func findLast(re *core.PathRegexp) (last core.StateSet) {
	if accepts(re.Start) || accepts(re.Restart) {
		return last
	}
	for state, next := range re.Follow {
		if hasMatched(next) {
			return core.StateSet{}
		}
		if accepts(next) {
			addState(&last, state)
		}
	}
	return last
}

// endsDifferently reports whether the last byte of a path rules out a match.
func endsDifferently(re *core.PathRegexp, path string) bool {
	return !isEmpty(re.Last) && path != "" && isEmpty(common(re.Last, re.Exact[re.Classes[path[len(path)-1]]]))
}
