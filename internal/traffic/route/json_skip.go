package route

import "bytes"

// skipper finds the end of a JSON value. It tracks only strings and the nesting of brackets, so it
// accepts some invalid JSON, which is then for the node to reject. A backslash hides the next byte.
type skipper struct {
	nest     int // open objects and arrays
	maxNest  int
	inString bool
	escaped  bool // the last byte was a backslash that hides the next one
}

func (k *skipper) done() bool { return k.nest == 0 && !k.inString }

// skip returns the number of bytes of in that belong to the value. It also stops if nest exceeds
// maxNest.
func (k *skipper) skip(in []byte) int {
	n := k.skipBlocks(in)
	return n + k.skipBytes(in[n:])
}

// skipBytes is the portable implementation of skip.
func (k *skipper) skipBytes(in []byte) int {
	i := 0
	for i < len(in) && !k.done() && k.nest <= k.maxNest {
		if k.inString && !k.escaped {
			i += k.skipString(in[i:])
			continue
		}
		switch c := in[i]; {
		case k.escaped:
			k.escaped = false
		case c == '"':
			k.inString = true
		case c == '{' || c == '[':
			k.nest++
		case c == '}' || c == ']':
			k.nest--
		case c == '\\':
			k.escaped = true
		}
		i++
	}
	return i
}

// skipString reads up to and including the quote that ends a string, or else all of in.
func (k *skipper) skipString(in []byte) int {
	for i := 0; ; {
		n := bytes.IndexByte(in[i:], '"')
		if n < 0 {
			k.escaped = endsInEscape(in[i:])
			return len(in)
		}
		if !endsInEscape(in[i : i+n]) {
			k.inString = false
			return i + n + 1
		}
		i += n + 1
	}
}

// endsInEscape reports whether s ends with an odd number of backslashes.
func endsInEscape(s []byte) (odd bool) {
	for i := len(s) - 1; i >= 0 && s[i] == '\\'; i-- {
		odd = !odd
	}
	return odd
}
