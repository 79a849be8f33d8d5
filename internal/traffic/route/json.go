package route

import (
	"strconv"
	"unicode/utf16"
	"unicode/utf8"

	"roost/internal/core"
	"roost/internal/format/jwt"
)

const (
	// maxJSONDepth limits nesting in the part of a message that precedes its key.
	maxJSONDepth = 64
	// maxJSONSteps limits the bytes that are parsed one by one, which costs a hundred times as much
	// as skipping them. A request to a language model needs a few thousand, and no message of
	// core.MaxMessage bytes reaches the limit.
	maxJSONSteps = 4 * core.MaxMessage
)

// jsonScan runs several searches in one pass over a JSON text that arrives in pieces. It reads each
// byte once and retains no input, and its results do not depend on where the text was split.
//
// It parses only the objects and arrays that a search has entered, and decodes only the strings
// that a search captures. Everything else is passed over by a skipper, without validation.
type jsonScan struct {
	paths   []pathSearch
	members []memberSearch // these end only with the text, or with a fault
	fault   BodyFault      // why the scan has stopped early
	chat    *chatSearch    // nil if there is no such search, or it has ended
	open    int            // searches that have not ended
	steps   int            // bytes that were parsed one by one; limited by maxJSONSteps

	state  jsonState
	depth  int    // number of enclosing objects and arrays, without those that are being skipped
	arrays uint64 // bit d-1 is set if the container at depth d is an array
	skip   skipper

	inName  bool   // the current string is a member's name
	literal string // the rest of true, false or null
	code    rune   // the digits of a \u escape so far
	digits  uint8  // the number of those digits
	high    rune   // the first half of a surrogate pair, or 0
}

type jsonState uint8

const (
	// White space may precede the next token in these states.
	atValue jsonState = iota
	atFirst           // after { or [
	atName
	atColon
	atComma // or at the end of the container
	atEnd   // after the outermost container

	skipping
	inString
	inEscape
	inUnicode
	inLiteral

	// These states name the part of a number that was read last.
	afterMinus
	afterZero
	afterInteger
	afterPoint
	afterFraction
	afterE
	afterExponentSign
	afterExponent
)

// interest is what a search does with a value that begins.
type interest uint8

const (
	ignore  interest = iota
	capture          // it takes the text of a string, number or boolean
	enter            // it follows the members or elements of a container
)

// write scans the next piece of the text.
func (s *jsonScan) write(in []byte) {
	for len(in) > 0 && s.open > 0 {
		switch s.state {
		case skipping:
			in = in[s.skipSome(in):]
		case inString:
			in = in[s.stringPart(in):]
		case inEscape: // not counted in steps, or the count would depend on where the text was split
			s.escape(in[0])
			in = in[1:]
		default:
			in = in[s.step(in[:1]):]
		}
	}
}

// step parses one byte, and returns 0 if the next state must see it again.
func (s *jsonScan) step(b []byte) int {
	s.steps++
	switch c := b[0]; {
	case s.steps == maxJSONSteps+1: // the keys must not use up the steps that the members need
		s.endKeys()
		return 0
	case s.steps > 2*maxJSONSteps:
		s.stop(BodyTooComplex)
	case s.state == inUnicode:
		s.unicodeDigit(c)
	case s.state == inLiteral:
		s.literalByte(b)
	case s.state >= afterMinus:
		return s.numberByte(b)
	case c != ' ' && c != '\n' && c != '\t' && c != '\r':
		return s.token(b)
	}
	return 1
}

// stop ends all searches that are still open, without a value.
func (s *jsonScan) stop(why BodyFault) {
	if s.open > 0 {
		s.fault = why
	}
	s.endKeys()
	s.open = 0
}

// endKeys ends the searches for keys that are still open, without a value.
func (s *jsonScan) endKeys() {
	for i := range s.paths {
		s.paths[i].ended = true
		s.paths[i].capturing = false
	}
	s.chat = nil
	s.countOpen()
}

func (s *jsonScan) inArray() bool { return s.depth > 0 && s.arrays>>(s.depth-1)&1 != 0 }

// token handles the first byte of a token, and returns 0 if the next state must see it again.
func (s *jsonScan) token(b []byte) int {
	c := b[0]
	closing := byte('}')
	item := atName
	if s.inArray() {
		closing = ']'
		item = atValue
	}
	switch {
	case s.state == atValue:
		s.beginValue(b)
	case s.state == atName && c == '"':
		s.beginName()
	case s.state == atColon && c == ':':
		s.state = atValue
	case (s.state == atFirst || s.state == atComma) && c == closing:
		s.leave()
	case s.state == atFirst:
		s.state = item
		return 0
	case s.state == atComma && c == ',':
		s.state = item
	default:
		s.stop(BodyInvalid)
	}
	return 1
}

func (s *jsonScan) beginName() {
	s.state = inString
	s.inName = true
	for i := range s.paths {
		if p := &s.paths[i]; p.follows(s.depth) {
			p.beginName()
		}
	}
	for i := range s.members {
		s.members[i].name = s.members[i].name[:0]
	}
	if s.chat.follows(s.depth) {
		s.chat.word = shortWord{}
	}
}

// beginValue offers the value that starts with b to the searches.
func (s *jsonScan) beginValue(b []byte) {
	c := b[0]
	wanted := false
	switch {
	case isContainer(c) && s.depth == maxJSONDepth:
		s.stop(BodyTooComplex)
		return
	case !isContainer(c) && s.depth == 0:
		s.stop(BodyInvalid)
		return
	}
	for i := range s.members {
		if m := &s.members[i]; m.depth == s.depth {
			does, ok := m.beginValue(c, s.inArray())
			if !ok {
				s.stop(BodyAmbiguous)
				return
			}
			wanted = wanted || does != ignore
		}
	}
	for i := range s.paths {
		if p := &s.paths[i]; p.follows(s.depth) {
			wanted = p.beginValue(c, s.inArray()) != ignore || wanted
		}
	}
	if s.chat.follows(s.depth) {
		wanted = s.chat.beginValue(c, s.inArray()) != ignore || wanted
	}
	s.countOpen()
	switch {
	case isContainer(c) && wanted:
		s.arrays &^= 1 << s.depth
		if c == '[' {
			s.arrays |= 1 << s.depth
		}
		s.state = atFirst
		s.depth++
	case isContainer(c):
		s.beginSkip(skipper{nest: 1})
	case c == '"' && wanted:
		s.state = inString
		s.inName = false
	case c == '"':
		s.beginSkip(skipper{inString: true})
	default:
		s.beginScalar(b)
	}
}

func isContainer(c byte) bool { return c == '{' || c == '[' }

// beginScalar starts a number or a literal.
func (s *jsonScan) beginScalar(b []byte) {
	switch c := b[0]; {
	case c == 't':
		s.state = inLiteral
		s.literal = "rue"
	case c == 'f':
		s.state = inLiteral
		s.literal = "alse"
	case c == 'n':
		s.state = inLiteral
		s.literal = "ull"
	case c == '-':
		s.state = afterMinus
	case c == '0':
		s.state = afterZero
	case isDigit(c):
		s.state = afterInteger
	default:
		s.stop(BodyInvalid)
		return
	}
	s.inName = false
	s.emit(b)
}

// endValue ends a string, number or literal that was parsed.
func (s *jsonScan) endValue() {
	for i := range s.paths {
		if p := &s.paths[i]; p.capturing {
			p.end()
		}
	}
	for i := range s.members {
		s.members[i].capturing = false
	}
	if s.chat != nil && s.chat.capturing != nothing {
		s.chat.endValue()
	}
	s.countOpen()
	s.beginSkip(skipper{})
}

// leave ends the current object or array.
func (s *jsonScan) leave() {
	for i := range s.paths {
		if p := &s.paths[i]; p.follows(s.depth) {
			p.depth--
		}
	}
	for i := range s.members {
		if m := &s.members[i]; m.depth == s.depth {
			m.depth--
		}
	}
	if s.chat.follows(s.depth) {
		s.chat.leave()
	}
	s.depth--
	if s.depth == 0 {
		s.state = atEnd
		s.endKeys()
		return
	}
	s.countOpen()
	s.beginSkip(skipper{})
}

// countOpen updates s.open after searches may have ended.
func (s *jsonScan) countOpen() {
	s.open = 0
	if s.fault == NoBodyFault {
		s.open = len(s.members)
	}
	for i := range s.paths {
		if !s.paths[i].ended {
			s.open++
		}
	}
	if s.chat != nil && s.chat.ended {
		s.chat = nil
	}
	if s.chat != nil {
		s.open++
	}
}

// beginSkip skips the rest of the value that k describes, if any, and the rest of all containers
// that no search follows any more.
func (s *jsonScan) beginSkip(k skipper) {
	followed := 0
	for i := range s.paths {
		if p := &s.paths[i]; !p.ended {
			followed = max(followed, p.depth)
		}
	}
	for i := range s.members {
		followed = max(followed, s.members[i].depth)
	}
	if s.chat != nil {
		followed = max(followed, s.chat.depth)
	}
	k.nest += s.depth - followed
	k.maxNest = maxJSONDepth - followed
	s.skip = k
	s.depth = followed
	s.state = skipping
	if k.done() {
		s.state = atComma
	}
}

func (s *jsonScan) skipSome(in []byte) int {
	n := s.skip.skip(in)
	switch {
	case s.skip.nest > s.skip.maxNest:
		s.stop(BodyTooComplex)
	case s.skip.done() && s.depth == 0: // never with members, which follow the outermost container
		s.endKeys()
	case s.skip.done():
		s.state = atComma
	}
	return n
}

// emit passes decoded text to the searches, and reports whether any of them needs more of it.
func (s *jsonScan) emit(text []byte) (wanted bool) {
	for i := range s.paths {
		switch p := &s.paths[i]; {
		case s.inName && p.follows(s.depth):
			p.addName(text)
		case p.capturing:
			p.add(text)
			wanted = wanted || p.capturing
		}
	}
	for i := range s.members {
		switch m := &s.members[i]; {
		case s.inName && m.depth == s.depth:
			m.addName(text)
		case m.capturing:
			m.add(text)
			wanted = wanted || m.capturing
		}
	}
	switch {
	case s.inName && s.chat.follows(s.depth):
		s.chat.word.add(text)
	case s.chat != nil && s.chat.capturing != nothing:
		s.chat.add(text)
		wanted = wanted || s.chat.capturing != nothing
	}
	if !wanted && !s.inName {
		s.countOpen()
	}
	return wanted || s.inName
}

// emitString is emit for a part of a string. It skips the rest of a string that is no longer needed.
func (s *jsonScan) emitString(text []byte) {
	s.state = inString
	if !s.emit(text) {
		s.high = 0
		s.beginSkip(skipper{inString: true})
	}
}

func (s *jsonScan) emitRune(r rune) {
	var b [utf8.UTFMax]byte
	s.emitString(b[:utf8.EncodeRune(b[:], r)])
}

// stringPart reads a part of a string, and returns its length.
func (s *jsonScan) stringPart(in []byte) int {
	if s.high == 0 {
		var buf [256]byte
		if text, n := decodeSimple(buf[:], in); n > 0 {
			s.emitString(text)
			return n
		}
	}
	switch c := in[0]; {
	case c == '\\':
		s.state = inEscape
	case s.high != 0:
		s.loneSurrogate()
		return 0
	case c == '"' && s.inName:
		s.state = atColon
	case c == '"':
		s.endValue()
	default: // a control character
		s.stop(BodyInvalid)
	}
	return 1
}

// unescaped maps the second byte of each two-byte escape to its meaning.
var unescaped = [256]byte{'"': '"', '\\': '\\', '/': '/', 'b': '\b', 'f': '\f', 'n': '\n', 'r': '\r', 't': '\t'}

// decodeSimple decodes ordinary bytes and two-byte escapes into buf, until it is full or something
// else follows. n is the number of bytes read.
func decodeSimple(buf, in []byte) (text []byte, n int) {
	i := 0
	for ; i < len(buf) && n < len(in); i++ {
		c := in[n]
		if c == '\\' && n+1 < len(in) && unescaped[in[n+1]] != 0 {
			n++
			c = unescaped[in[n]]
		} else if c == '\\' || c == '"' || c < ' ' {
			break
		}
		buf[i] = c
		n++
	}
	return buf[:i], n
}

// escape handles the byte after a backslash.
func (s *jsonScan) escape(c byte) {
	if c == 'u' {
		s.state = inUnicode
		s.code = 0
		s.digits = 0
		return
	}
	if unescaped[c] == 0 {
		s.stop(BodyInvalid)
		return
	}
	if s.high != 0 {
		s.loneSurrogate()
	}
	if s.state != skipping {
		s.emitString(unescaped[c:][:1])
	}
}

func (s *jsonScan) unicodeDigit(c byte) {
	v := hexDigit(c)
	if v > 15 {
		s.stop(BodyInvalid)
		return
	}
	s.code = s.code<<4 | rune(v)
	s.digits++
	if s.digits < 4 {
		return
	}
	r := s.code
	if s.high != 0 {
		if pair := utf16.DecodeRune(s.high, r); pair != utf8.RuneError {
			r = pair
			s.high = 0
		} else {
			s.loneSurrogate()
		}
	}
	switch {
	case s.state == skipping:
	case !utf16.IsSurrogate(r):
		s.emitRune(r)
	case r < 0xDC00:
		s.state = inString
		s.high = r
	default:
		s.loneSurrogate()
	}
}

// loneSurrogate handles half of a surrogate pair. A json: key with one is missing, as a JWT claim
// is. A conversation gets U+FFFD, because clients produce such halves when they shorten a text.
func (s *jsonScan) loneSurrogate() {
	for i := range s.paths {
		if p := &s.paths[i]; p.capturing {
			p.nonEmpty = false
			p.end()
		}
	}
	s.countOpen()
	s.high = 0
	s.emitRune(utf8.RuneError)
}

func (s *jsonScan) literalByte(b []byte) {
	if b[0] != s.literal[0] {
		s.stop(BodyInvalid)
		return
	}
	s.emit(b)
	s.literal = s.literal[1:]
	if s.literal == "" {
		s.endValue()
	}
}

// numberByte continues -?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][+-]?[0-9]+)?, and returns 0 if b is not
// part of the number.
func (s *jsonScan) numberByte(b []byte) int {
	c := b[0]
	at := s.state
	digit := isDigit(c)
	whole := at == afterZero || at == afterInteger
	switch {
	case at == afterMinus && c == '0':
		s.state = afterZero
	case digit && (at == afterMinus || at == afterInteger):
		s.state = afterInteger
	case c == '.' && whole:
		s.state = afterPoint
	case digit && (at == afterPoint || at == afterFraction):
		s.state = afterFraction
	case (c == 'e' || c == 'E') && (whole || at == afterFraction):
		s.state = afterE
	case (c == '+' || c == '-') && at == afterE:
		s.state = afterExponentSign
	case digit && at >= afterE:
		s.state = afterExponent
	case whole || at == afterFraction || at == afterExponent:
		s.endValue()
		return 0
	default:
		s.stop(BodyInvalid)
		return 0
	}
	s.emit(b)
	return 1
}

// pathSearch finds the string, number or boolean at a json: path. The first of two members with the
// same name wins. Array elements are named 0, 1 and so on.
type pathSearch struct {
	path  string
	value []byte // the value is appended, up to a total of core.MaxKey bytes

	depth  int // depth of the innermost container on the path
	levels [maxJSONDepth + 1]pathLevel
	name   jwt.NameMatch

	capturing bool
	ended     bool
	nonEmpty  bool // some text was captured
	found     bool
}

// pathLevel is the position of a search in one container.
type pathLevel struct {
	offset uint16 // start of the part of the path that lies inside the container
	index  uint32 // the next element of an array
}

func (p *pathSearch) follows(depth int) bool { return !p.ended && p.depth == depth }

func (p *pathSearch) beginName() {
	p.name = jwt.NameMatch{Want: p.path[p.levels[p.depth].offset:], OK: true}
}

func (p *pathSearch) addName(text []byte) {
	for i := 0; i < len(text) && p.name.OK; i++ {
		p.name.Add(text[i])
	}
}

func (p *pathSearch) beginValue(c byte, inArray bool) interest {
	if inArray {
		var digits [10]byte
		p.beginName()
		p.addName(strconv.AppendUint(digits[:0], uint64(p.levels[p.depth].index), 10))
		p.levels[p.depth].index++
	}
	rest := p.path
	exact := false
	if p.depth > 0 {
		rest, exact = p.name.End()
	}
	switch {
	case exact && (isContainer(c) || c == 'n'):
		p.end()
	case exact:
		p.capturing = true
		return capture
	case p.depth == 0 && c == '[' && rest != "" && !isDigit(rest[0]): // no element has such a name
		p.end()
	case rest != "" && isContainer(c):
		p.depth++
		p.levels[p.depth] = pathLevel{offset: uint16(len(p.path) - len(rest))}
		return enter
	}
	return ignore
}

func (p *pathSearch) add(text []byte) {
	p.value = appendBytes(p.value, text)
	p.nonEmpty = true
	if len(p.value) == core.MaxKey {
		p.end()
	}
}

func (p *pathSearch) end() {
	p.capturing = false
	p.ended = true
	p.found = p.nonEmpty
}

// appendJSON appends the value at path in a message of a WebSocket or a raw connection. It stops
// reading after that value, so a message may have any length. more is true if the message ends
// before the result is known.
func appendJSON(dst []byte, message, path string) (_ []byte, ok, more bool) {
	paths := [1]pathSearch{{path: path, value: dst}}
	s := jsonScan{paths: paths[:], open: 1}
	var piece [1024]byte
	for message != "" && s.open > 0 {
		n := copy(piece[:], message)
		s.write(piece[:n])
		message = message[n:]
	}
	if paths[0].found {
		return paths[0].value, true, false
	}
	return dst, false, s.open > 0
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }
