package h1

// Limits holds the limits for one head. A value that is not positive selects the default.
type Limits struct {
	Head   int // bytes, including the start line and the empty line
	Fields int // field lines
}

// The default limits match those of HAProxy (tune.bufsize) and Apache httpd (LimitRequestFields),
// so that a head accepted there is accepted here.
const (
	DefaultHead   = 16 << 10
	DefaultFields = 100
)

// maxHead caps the configured head limit, because spans use 32-bit offsets.
const maxHead = 1 << 30

// Parser reads one head from bytes that arrive in pieces. It works from left to right and never
// rescans a line. Invalid input is rejected at the first bad byte, and parsing takes linear time
// even if the head arrives byte by byte.
//
// The zero Parser is ready for a request, with default limits.
type Parser struct {
	Limits Limits

	kind    Kind
	stage   stage
	reason  Reason // why the head was rejected, or 0
	upgrade bool   // Connection lists upgrade
	line    int    // where the current line begins
	scan    int    // how far the start line has been read
	reader  lineReader

	upgrades  int  // number of Upgrade fields, not counting immediate repeats
	protocols Span // value of the last Upgrade field
}

// stage is the parser's position within the head.
type stage uint8

const (
	notStarted stage = iota // the Head has not been cleared yet
	inMethod
	inTarget
	inVersion // version and line ending of a request
	inStatus  // version and code of a response
	inPhrase
	inFields
	complete
	refused
)

// Reset prepares the parser for a new head of kind k. It keeps the limits.
func (p *Parser) Reset(k Kind) {
	*p = Parser{Limits: p.Limits, kind: k, reader: lineReader{response: k == Response}}
}

// Parse continues parsing b, which holds all bytes from the start of the head. Between calls, b may
// move in memory and grow at its end. If done is true, h is complete and the first h.Size bytes of
// b are the head. If done is false and err is nil, call Parse again with more bytes and the same h.
// The error is a Reason, and is returned again until Reset.
func (p *Parser) Parse(b []byte, h *Head) (done bool, err error) {
	if p.stage < complete {
		if r := p.parse(b, h); r != 0 {
			p.stage = refused
			p.reason = r
		}
	}
	if p.stage == refused {
		return false, p.reason
	}
	return p.stage == complete, nil
}

func (p *Parser) parse(b []byte, h *Head) Reason {
	limit := p.Limits.Head
	if limit <= 0 {
		limit = DefaultHead
	}
	limit = min(limit, maxHead)
	b = b[:min(len(b), limit)] // bytes past the limit must not affect the result
	if p.stage == notStarted {
		p.clearHead(h)
	}
	for p.stage != complete {
		var ok bool // the stage is complete; if false and r is 0, more input is needed
		var r Reason
		switch p.stage {
		case inMethod:
			ok, r = p.method(b, h)
		case inTarget:
			ok, r = p.target(b, h)
		case inVersion:
			ok, r = p.version(b, h)
		case inStatus:
			ok, r = p.status(b, h)
		case inPhrase:
			ok, r = p.phrase(b, h)
		case inFields:
			ok, r = p.fields(b, h)
		}
		if r != 0 {
			return r
		}
		if !ok {
			return p.outOfBytes(len(b) == limit)
		}
		p.stage = next[p.stage]
	}
	return 0
}

// next maps each stage to the one that follows. It is read-only.
var next = [...]stage{
	inMethod: inTarget, inTarget: inVersion, inVersion: inFields,
	inStatus: inPhrase, inPhrase: inFields,
	inFields: complete,
}

func (p *Parser) clearHead(h *Head) {
	*h = Head{Kind: p.kind, Fields: h.Fields[:0], Length: -1}
	p.stage = inMethod
	if p.kind == Response {
		p.stage = inStatus
	}
}

// outOfBytes returns the result for when the input is exhausted. That is an error only if the head
// has reached its size limit, as indicated by full.
func (p *Parser) outOfBytes(full bool) Reason {
	switch {
	case !full:
		return 0
	case p.stage <= inVersion:
		return ErrRequestLineTooLong
	}
	return ErrHeadTooLarge
}

// fields reads field lines up to the empty line that ends the head.
func (p *Parser) fields(b []byte, h *Head) (ok bool, _ Reason) {
	limit := p.Limits.Fields
	if limit <= 0 {
		limit = DefaultFields
	}
	for {
		f, used, r := p.reader.read(b[p.line:], uint32(p.line))
		if r != 0 || used == 0 {
			return false, r
		}
		p.line += used
		if f.Name.Len() == 0 {
			h.Size = p.line
			return true, p.checkHead(b, h)
		}
		if len(h.Fields) >= limit {
			return false, ErrTooManyFields
		}
		h.Fields = append(h.Fields, f)
		if f.ID != Other {
			h.Seen |= 1 << f.ID
			if r := p.applyField(b, f, h); r != 0 {
				return false, r
			}
		}
	}
}
