package core

// PathRegexp is a regular expression for paths, compiled to a nondeterministic automaton over bytes. Each
// state consumes one byte. Package route compiles and runs it.
type PathRegexp struct {
	Source string // as written
	// Prefix is a pattern that matches at least the same paths, such as /api/* for ^/api/v\d+.
	Prefix []Segment

	Start   StateSet   // the states at the start of a path
	Restart StateSet   // the states in which a match can begin after any byte
	Follow  []StateSet // by state: the states after it has consumed a byte

	Classes [256]uint8 // by byte: its index in Exact and Folded
	Exact   []StateSet // the states that consume a byte
	Folded  []StateSet // the same, for nodes that ignore letter case

	FinalSlashes StateSet // the states that consume a slash which a node may add to the end of a path
	MatchesAll   bool     // the first slash of a path suffices for a match
	HasEscapes   bool     // Source has a percent sign
}

// StateSet is a bit set of the states of a PathRegexp.
type StateSet [4]uint64
