package gossip

import (
	"encoding/binary"
	"errors"

	"roost/internal/core"
)

// Kinds of message carried inside memberlist's user messages. A message is one kind byte followed
// by its content. Numbers are uvarints, and strings and bodies are length-prefixed. Decoding never
// panics and never allocates more than the size of its input.
const (
	kindRumor    = 1 // an entry that the receiver gossips onward
	kindDirect   = 2 // entries that the receiver does not forward
	kindQuestion = 3
	kindAnswer   = 4
	kindLeave    = 5 // the sender is leaving
	kindDatagram = 6 // for one balancer, sent once and not stored
)

var errShort = errors.New("truncated message")

// entry is the value of one topic of one incarnation.
type entry struct {
	key
	version uint64 // increases with each update to any topic of the incarnation
	body    []byte // nil if the topic was withdrawn
}

type key struct {
	member core.Incarnation
	topic  string
}

func (e entry) append(b []byte) []byte {
	b = append(b, e.member[:]...)
	b = binary.AppendUvarint(b, e.version)
	b = appendText(b, e.topic)
	if e.body == nil {
		return binary.AppendUvarint(b, 0)
	}
	b = binary.AppendUvarint(b, uint64(len(e.body))+1)
	return append(b, e.body...)
}

// readEntries calls f for each entry in b, up to the first malformed one. The bodies alias b.
func readEntries(b []byte, f func(entry)) error {
	r := reader{rest: b}
	for len(r.rest) > 0 {
		e := entry{key: key{member: r.incarnation()}}
		e.version = r.number()
		e.topic = string(r.text())
		if n := r.number(); n > 0 {
			e.body = r.bytes(n - 1)
		}
		if r.short {
			return errShort
		}
		f(e)
	}
	return nil
}

// question is a request from one incarnation to another.
type question struct {
	from, to core.Incarnation
	number   uint64
	purpose  purpose
	body     []byte
}

func (q question) encode() []byte {
	b := make([]byte, 0, 1+2*len(q.to)+binary.MaxVarintLen64+1+len(q.body))
	b = append(b, kindQuestion)
	b = append(b, q.from[:]...)
	b = append(b, q.to[:]...)
	b = binary.AppendUvarint(b, q.number)
	b = append(b, byte(q.purpose))
	return append(b, q.body...)
}

func readQuestion(b []byte) (q question, err error) {
	r := reader{rest: b}
	q.from = r.incarnation()
	q.to = r.incarnation()
	q.number = r.number()
	if p := r.bytes(1); len(p) == 1 {
		q.purpose = purpose(p[0])
	}
	q.body = r.rest
	if r.short {
		return question{}, errShort
	}
	return q, nil
}

type answer struct {
	from    core.Incarnation
	number  uint64 // number of the request
	refused bool   // body holds the error text
	body    []byte
}

func (a answer) encode() []byte {
	b := make([]byte, 0, 1+len(a.from)+binary.MaxVarintLen64+1+len(a.body))
	b = append(b, kindAnswer)
	b = append(b, a.from[:]...)
	b = binary.AppendUvarint(b, a.number)
	if a.refused {
		b = append(b, 1)
	} else {
		b = append(b, 0)
	}
	return append(b, a.body...)
}

func readAnswer(b []byte) (a answer, err error) {
	r := reader{rest: b}
	a.from = r.incarnation()
	a.number = r.number()
	if f := r.bytes(1); len(f) == 1 {
		a.refused = f[0] != 0
	}
	a.body = r.rest
	if r.short {
		return answer{}, errShort
	}
	return a, nil
}

func appendText[T ~string](b []byte, s T) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	return append(b, s...)
}

// reader consumes fields from the front of a message. After a truncated field, short is set and all
// reads return zero values.
type reader struct {
	rest  []byte
	short bool
}

func (r *reader) bytes(n uint64) []byte {
	if r.short || n > uint64(len(r.rest)) {
		r.short = true
		r.rest = nil
		return nil
	}
	b := r.rest[:n:n]
	r.rest = r.rest[n:]
	return b
}

func (r *reader) number() uint64 {
	n, size := binary.Uvarint(r.rest)
	if r.short || size <= 0 {
		r.short = true
		r.rest = nil
		return 0
	}
	r.rest = r.rest[size:]
	return n
}

func (r *reader) text() []byte { return r.bytes(r.number()) }

func (r *reader) incarnation() (l core.Incarnation) {
	copy(l[:], r.bytes(uint64(len(l))))
	return l
}
