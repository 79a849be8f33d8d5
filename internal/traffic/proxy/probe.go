package proxy

// A client that has closed its connection looks the same as one that has only shut down its sending
// side: both send FIN. Sending a byte distinguishes them, because a closed socket responds with a
// reset. A probe is such a byte, chosen to be a valid start or continuation of the response,
// whatever the node sends later.

const statusLineStart = "HTTP/1.1 "

// AppendProbe appends a probe for a client that has sent FIN, at most once per exchange. It appends
// nothing inside a body that is not chunked.
func (x *Exchange) AppendProbe(dst []byte) []byte {
	if x.flags.probed || x.Switched {
		return dst
	}
	x.flags.probed = true
	switch {
	case !x.Answered:
		return x.appendAhead(dst)
	case x.ResBody.Chunked && !x.ResBody.trailers:
		return append(dst, '0') // a leading zero of the next chunk's size
	}
	return dst
}

// AppendEarlyProbe appends a probe for a client whose FIN may be yet to arrive. Each wait of a request may need
// one. It leaves a byte of the status line for AppendProbe.
func (x *Exchange) AppendEarlyProbe(dst []byte) []byte {
	hasSpareByte := int(x.flags.sentAhead) < len(statusLineStart)-1
	if x.Answered || x.Switched || !hasSpareByte {
		return dst
	}
	return x.appendAhead(dst)
}

// appendAhead appends the next byte of the status line.
func (x *Exchange) appendAhead(dst []byte) []byte {
	dst = append(dst, statusLineStart[x.flags.sentAhead])
	x.flags.sentAhead++
	return dst
}

// appendVersion appends the start of a status line, without the bytes that probes have already sent.
func (x *Exchange) appendVersion(dst []byte) []byte {
	dst = append(dst, statusLineStart[x.flags.sentAhead:]...)
	x.flags.sentAhead = 0
	return dst
}
