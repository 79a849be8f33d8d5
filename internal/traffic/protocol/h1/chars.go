package h1

import (
	"encoding/binary"
	"math/bits"
)

// Character classes.
const (
	isToken  = 1 << iota // tchar (RFC 9110, 5.6.2)
	isTarget             // request target: visible ASCII except '#'; quotes and braces are invalid in URIs, but common
	isHost               // host other than an IP literal: unreserved and sub-delims (RFC 3986, 3.2.2); see hostPort
	isIPv6               // the inside of an IP literal
	isHex
	isDigit
)

const (
	plain      = isToken | isTarget | isHost
	plainHex   = plain | isIPv6 | isHex
	plainDigit = plainHex | isDigit
)

// class maps each byte to its character classes. It is read-only.
var class = [256]uint8{
	'!': plain, '"': isTarget, '#': isToken, '$': plain, '%': isToken | isTarget, '&': plain, '\'': plain,
	'(': isTarget | isHost, ')': isTarget | isHost, '*': plain, '+': plain, ',': isTarget, '-': plain, '.': plain | isIPv6, '/': isTarget,
	'0': plainDigit, '1': plainDigit, '2': plainDigit, '3': plainDigit, '4': plainDigit, '5': plainDigit, '6': plainDigit, '7': plainDigit, '8': plainDigit, '9': plainDigit,
	':': isTarget | isIPv6, ';': isTarget | isHost, '<': isTarget, '=': isTarget | isHost, '>': isTarget, '?': isTarget, '@': isTarget,
	'A': plainHex, 'B': plainHex, 'C': plainHex, 'D': plainHex, 'E': plainHex, 'F': plainHex, 'G': plain, 'H': plain, 'I': plain, 'J': plain,
	'K': plain, 'L': plain, 'M': plain, 'N': plain, 'O': plain, 'P': plain, 'Q': plain, 'R': plain, 'S': plain, 'T': plain,
	'U': plain, 'V': plain, 'W': plain, 'X': plain, 'Y': plain, 'Z': plain,
	'[': isTarget, '\\': isTarget, ']': isTarget, '^': isToken | isTarget, '_': plain, '`': isToken | isTarget,
	'a': plainHex, 'b': plainHex, 'c': plainHex, 'd': plainHex, 'e': plainHex, 'f': plainHex, 'g': plain, 'h': plain, 'i': plain, 'j': plain,
	'k': plain, 'l': plain, 'm': plain, 'n': plain, 'o': plain, 'p': plain, 'q': plain, 'r': plain, 's': plain, 't': plain,
	'u': plain, 'v': plain, 'w': plain, 'x': plain, 'y': plain, 'z': plain,
	'{': isTarget, '|': isToken | isTarget, '}': isTarget, '~': plain,
}

// span returns the number of leading bytes of b that are in the given class.
func span(b []byte, of uint8) int {
	for i, c := range b {
		if class[c]&of == 0 {
			return i
		}
	}
	return len(b)
}

// spanName is like span for a token, but examines four bytes at a time.
func spanName(b []byte) int {
	i := 0
	for ; i < len(b)-3; i += 4 {
		if class[b[i]]&class[b[i+1]]&class[b[i+2]]&class[b[i+3]]&isToken == 0 {
			break
		}
	}
	for i < len(b) && class[b[i]]&isToken != 0 {
		i++
	}
	return i
}

// spanText returns the number of leading bytes of b that are valid in a field value or a reason
// phrase: visible ASCII, SP, HTAB and obs-text (RFC 9110, 5.5). It examines eight bytes at a time.
func spanText(b []byte) int {
	const ones, highs = 0x0101010101010101, 0x8080808080808080
	i := 0
	for i <= len(b)-8 {
		x := binary.LittleEndian.Uint64(b[i : i+8 : i+8])
		del := x ^ ones*0x7f
		// The first term sets the high bit of each byte below 0x20, and the second that of each
		// byte equal to 0x7f. A borrow can cause a false positive only above a true positive, so
		// the lowest set bit is always correct (Warren, Hacker's Delight, 6-1).
		control := ((x-ones*0x20)&^x | (del-ones)&^del) & highs
		if control == 0 {
			i += 8
			continue
		}
		i += bits.TrailingZeros64(control) / 8
		if b[i] != '\t' {
			return i
		}
		i++
	}
	for i < len(b) && isText(b[i]) {
		i++
	}
	return i
}

// spanTarget returns the number of leading bytes of b that are valid in a request target: visible
// ASCII except '#'. Like spanText, it examines eight bytes at a time.
func spanTarget(b []byte) int {
	const ones, highs = 0x0101010101010101, 0x8080808080808080
	i := 0
	for ; i+8 <= len(b); i += 8 {
		x := binary.LittleEndian.Uint64(b[i:])
		del := x ^ ones*0x7f
		hash := x ^ ones*'#'
		if other := ((x-ones*'!')&^x | (del-ones)&^del | (hash-ones)&^hash | x) & highs; other != 0 {
			return i + bits.TrailingZeros64(other)/8
		}
	}
	return i + span(b[i:], isTarget)
}

func isText(c byte) bool { return (c >= ' ' && c != 0x7f) || c == '\t' }

// equalFold reports whether b equals s, ignoring case. s must consist of lower-case letters, digits
// and "-:/", and b must contain no control characters. Under those conditions, setting bit 5 maps
// only upper-case letters onto other characters that s may contain.
func equalFold(b []byte, s string) bool {
	if len(b) != len(s) {
		return false
	}
	for i, c := range b {
		if c|0x20 != s[i] {
			return false
		}
	}
	return true
}
