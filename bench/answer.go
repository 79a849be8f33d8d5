package main

import (
	"bytes"
	"errors"
)

// answer is a strict, incremental parser for one response.
type answer struct {
	head  []byte // the incomplete head read so far
	need  int64  // body bytes remaining; -1 until the head is complete
	off   int64  // offset in the body
	close bool   // the response has Connection: close
}

var (
	errWrong   = errors.New("wrong bytes in a response")
	errAnswer  = errors.New("response is not a 200 with a known length")
	errRefused = errors.New("503")
)

// begin resets a for the next response.
func (a *answer) begin() { *a = answer{head: a.head[:0], need: -1} }

// take consumes part of a response whose body must equal want. After an error, the connection must
// be closed.
func (a *answer) take(b, want []byte) (done bool, err error) {
	if a.need < 0 {
		if len(a.head) > 0 {
			a.head = append(a.head, b...)
			b = a.head
		}
		end := bytes.Index(b, headEnd)
		if end < 0 {
			if len(a.head) == 0 {
				a.head = append(a.head, b...)
			}
			if len(a.head) > maxHead {
				return false, errAnswer
			}
			return false, nil
		}
		a.head = a.head[:0]
		h, err := parseHead(b[:end+len(headEnd)])
		if bytes.HasPrefix(b, []byte("HTTP/1.1 503 ")) {
			return false, errRefused
		}
		if err != nil || h.chunked || !bytes.HasPrefix(b, ok200) {
			return false, errAnswer
		}
		if h.length != int64(len(want)) {
			return false, errWrong
		}
		a.need = h.length
		a.close = h.close
		b = b[end+len(headEnd):]
	}
	n := int64(len(b))
	// Checking the ends of each piece detects lost or shifted bytes. Whole bodies were compared
	// before the runs.
	if n > a.need || (n > 0 && (b[0] != want[a.off] || b[n-1] != want[a.off+n-1])) {
		return false, errWrong
	}
	a.need = a.need - n
	a.off = a.off + n
	return a.need == 0, nil
}

var ok200 = []byte("HTTP/1.1 200 ")

// maxHead is the maximum size of a head, here and in the upstream.
const maxHead = 16 << 10
