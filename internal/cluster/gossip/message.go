package gossip

import (
	"encoding/binary"
	"errors"

	"roost"
)

// What members send each other inside memberlist's messages: one byte of kind, then its content. Numbers are uvarints,
// texts and bodies have their length before them. Decoding never panics and never allocates more than it was given.
const (
	kindRumor    = 1 // an entry that is passed on from member to member
	kindDirect   = 2 // entries for the receiver alone
	kindQuestion = 3
	kindAnswer   = 4
	kindBye      = 5 // a member that leaves
	kindDatagram = 6 // for one balancer, sent once and not stored
)

var errShort = errors.New("the message is cut short")

// entry is what one incarnation of a member says on one topic.
type entry struct {
	key
	version uint64 // rises with all that this incarnation says
	body    []byte // nil: withdrawn
}

type key struct {
	member roost.Incarnation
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

// readEntries calls f for each entry; bodies are parts of b. What comes before a fault counts.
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

// question is for one incarnation of a member only, and from one of another.
type question struct {
	from, to roost.Incarnation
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
	q.from, q.to, q.number = r.incarnation(), r.incarnation(), r.number()
	if p := r.bytes(1); len(p) == 1 {
		q.purpose = purpose(p[0])
	}
	if q.body = r.rest; r.short {
		return question{}, errShort
	}
	return q, nil
}

type answer struct {
	from    roost.Incarnation
	number  uint64 // the question's
	refused bool   // body says why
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
	a.from, a.number = r.incarnation(), r.number()
	if f := r.bytes(1); len(f) == 1 {
		a.refused = f[0] != 0
	}
	if a.body = r.rest; r.short {
		return answer{}, errShort
	}
	return a, nil
}

func appendText[T ~string](b []byte, s T) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	return append(b, s...)
}

// reader takes fields off the front of a message. After a field that is not all there, short is set and all are empty.
type reader struct {
	rest  []byte
	short bool
}

func (r *reader) bytes(n uint64) []byte {
	if r.short || n > uint64(len(r.rest)) {
		r.short, r.rest = true, nil
		return nil
	}
	b := r.rest[:n:n]
	r.rest = r.rest[n:]
	return b
}

func (r *reader) number() uint64 {
	n, size := binary.Uvarint(r.rest)
	if r.short || size <= 0 {
		r.short, r.rest = true, nil
		return 0
	}
	r.rest = r.rest[size:]
	return n
}

func (r *reader) text() []byte { return r.bytes(r.number()) }

func (r *reader) incarnation() (l roost.Incarnation) {
	copy(l[:], r.bytes(uint64(len(l))))
	return l
}
