// Package keyhint finds the names in a request that an operator has probably meant as its key. It does not allocate.
package keyhint

import (
	"bytes"
	"strings"

	"roost/internal/core"
)

// Of returns how closely the name of a header field, cookie or parameter resembles that of a part of a key.
func Of(wanted *core.KeyOp, sentIn core.KeySource, sent string) core.Likeness {
	if max(len(sent), len(wanted.Name)) > core.MaxSentName {
		return core.NoEvidence
	}
	isSamePlace := wanted.From == sentIn
	isSameName := wanted.Name == sent || (sentIn == core.FromField && strings.EqualFold(wanted.Name, sent))
	if isSamePlace && isSameName {
		return core.NoEvidence // another part of the key is missing, or its regex does not match
	}
	var bufA, bufB [core.MaxSentName]byte
	a := appendLetters(bufA[:0], wanted.Name)
	b := appendLetters(bufB[:0], sent)
	switch {
	case bytes.Equal(a, b):
		return core.Respelled
	case !isSamePlace:
		return core.NoEvidence
	}
	a = stem(a, wanted.Name)
	b = stem(b, sent)
	isSameStem := len(a) >= 3 && bytes.Equal(a, b)
	isTypo := min(len(a), len(b)) >= 5 && isOneEditApart(a, b) // shorter words, such as room and zoom, often differ by a letter
	// Scripts add cookies and parameters of all kinds, but few header fields.
	isLetterAdded := sentIn == core.FromField && min(len(a), len(b)) >= 3 && len(a) != len(b) && isOneEditApart(a, b)
	if isSameStem || isTypo || isLetterAdded || (len(a) >= 4 && isSwapped(a, b)) {
		return core.Similar
	}
	return core.NoEvidence
}

// IsLoginCookie reports whether a cookie's name is typical of sessions, as PHPSESSID and connect.sid are.
func IsLoginCookie(name string) bool {
	if len(name) > core.MaxSentName {
		return false
	}
	var buf [core.MaxSentName]byte
	letters := appendLetters(buf[:0], name)
	return bytes.Contains(letters, []byte("sess")) || bytes.HasSuffix(letters, []byte("sid"))
}

// appendLetters appends a name in lower case and without separators.
func appendLetters(dst []byte, name string) []byte {
	for i := range len(name) {
		switch c := name[i]; {
		case c == '-' || c == '_' || c == '.':
		case 'A' <= c && c <= 'Z':
			dst = append(dst, c+'a'-'A')
		default:
			dst = append(dst, c)
		}
	}
	return dst
}

// stem removes a leading X- and a trailing ID from the letters of a name.
func stem(letters []byte, name string) []byte {
	if len(name) > 2 && strings.ContainsRune("xX", rune(name[0])) && strings.ContainsRune("-_", rune(name[1])) {
		letters = letters[1:]
	}
	return bytes.TrimSuffix(letters, []byte("id"))
}

// isOneEditApart reports whether one letter was added, dropped or replaced.
func isOneEditApart(a, b []byte) bool {
	a, b = difference(a, b)
	return max(len(a), len(b)) == 1
}

// isSwapped reports whether two neighboring letters have changed places.
func isSwapped(a, b []byte) bool {
	a, b = difference(a, b)
	return len(a) == 2 && len(b) == 2 && a[0] == b[1] && a[1] == b[0]
}

// difference removes the common start and end of two words.
func difference(a, b []byte) (_, _ []byte) {
	for len(a) > 0 && len(b) > 0 && a[0] == b[0] {
		a = a[1:]
		b = b[1:]
	}
	for len(a) > 0 && len(b) > 0 && a[len(a)-1] == b[len(b)-1] {
		a = a[:len(a)-1]
		b = b[:len(b)-1]
	}
	return a, b
}
