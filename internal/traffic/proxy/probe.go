package proxy

// A client that has closed its connection looks the same as one that has only shut down its sending
// side: both send FIN. Sending a byte distinguishes them, because a closed socket responds with a
// reset. A probe is such a byte, chosen to be a valid start or continuation of the response,
// whatever the node sends later.

const statusLineStart = "HTTP/1.1 "

// AppendProbe appends a probe, at most once per exchange. It appends nothing inside a body that is
// not chunked, or during authentication, because the node has yet to get the request.
func (x *Exchange) AppendProbe(dst []byte) []byte {
	if x.flags.probed || x.Switched || (x.flags.authenticating && !x.Answered) {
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

// appendVersion appends the start of a status line, omitting the first byte if a probe has already
// sent it.
func (x *Exchange) appendVersion(dst []byte) []byte {
	if x.flags.sentAhead {
		x.flags.sentAhead = false
		return append(dst, statusLineStart[1:]...)
	}
	return append(dst, statusLineStart...)
}
