package proxy

// A client that has closed its connection and one that has only shut down its sending side look the same: both send FIN. They differ
// when they are sent a byte, which a closed socket answers with a reset. A probe is a byte that the response can begin with, or go on
// with, whatever the node sends later.

const statusLineStart = "HTTP/1.1 "

// AppendProbe appends a probe, once in an exchange. It appends nothing inside a body that is not in chunks.
func (x *Exchange) AppendProbe(dst []byte) []byte {
	if x.flags.probed || x.Switched {
		return dst
	}
	x.flags.probed = true
	switch {
	case !x.Answered:
		x.flags.sentAhead = true
		return append(dst, statusLineStart[0])
	case x.ResBody.Chunked && !x.ResBody.trailers:
		return append(dst, '0') // a leading zero of the next chunk's size
	}
	return dst
}

// appendVersion appends the start of a status line, without the byte that a probe has sent.
func (x *Exchange) appendVersion(dst []byte) []byte {
	if x.flags.sentAhead {
		x.flags.sentAhead = false
		return append(dst, statusLineStart[1:]...)
	}
	return append(dst, statusLineStart...)
}
