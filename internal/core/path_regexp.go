package core

// PathRegexp is a regular expression for paths, compiled to a nondeterministic automaton over bytes. Each
// state consumes one byte. Package route compiles and runs it.
type PathRegexp struct {
	Source string // as written
	// Prefix is a pattern that matches at least the same paths, such as /api/* for ^/api/v\d+.
	Prefix []Segment
	// Outline is like Prefix for paths in lower case, and has a capture for each segment that varies, such as
	// /api/{v}/shop/* for ^/api/v\d+/shop/. Its captures may be empty. It serves to compare many routes quickly.
	Outline []Segment

	Start   StateSet   // the states at the start of a path
	Restart StateSet   // the states in which a match can begin after any byte
	Follow  []StateSet // by state: the states after it has consumed a byte

	Classes [256]uint8 // by byte: its index in Exact and Folded
	Exact   []StateSet // the states that consume a byte
	Folded  []StateSet // the same, for nodes that ignore letter case

	Opening PathOpening
	// Last holds the states that can consume the last byte of a matching path, if every match needs a byte before $.
	// Otherwise it is empty.
	Last StateSet

	FinalSlashes StateSet // the states that consume a slash which a node may add to the end of a path
	MatchesAll   bool     // the first slash of a path suffices for a match
	HasEscapes   bool     // Source has a percent sign
}

// PathOpening describes the first bytes of all matches of a PathRegexp, so that other text can be skipped. Within the opening, a match
// cannot end, and only its first byte can be a slash.
type PathOpening struct {
	Length       uint8      // at most 8; 0 if no text can be skipped
	SkipsEscapes bool       // no byte of an escape such as %20, as it is written, can be a part of the opening
	States       StateSet   // the states that consume the opening
	Places       [256]uint8 // by byte: bit i is set if it can be byte i of a match, in either letter case
}

// StateSet is a bit set of the states of a PathRegexp, from the lowest bit of W0 on. Unlike an array, a struct
// stays in registers, which makes the automaton several times faster.
type StateSet struct{ W0, W1, W2, W3 uint64 }

// MaxStates is the number of bits in a StateSet.
const MaxStates = 256
