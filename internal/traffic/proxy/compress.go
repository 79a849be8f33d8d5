package proxy

import (
	"bytes"

	"roost/internal/traffic/compress"
	"roost/internal/traffic/protocol/h1"
)

// compresses reports whether compression is on for the request's route. It is off for the responses of
// an authentication service, which often hold a secret beside the client's own URL.
func (x *Exchange) compresses() bool {
	return x.Record.Route != nil && !x.InSubrequest() && x.Record.Route.Compresses(&x.listener.Settings)
}

// compressResponse chooses the coding of a node's response, and edits its head. The status line
// begins at dst[statusAt], and the field lines at dst[start]. text holds the head, and the part of
// the body that has arrived with it.
func (x *Exchange) compressResponse(dst []byte, statusAt, start int, h *h1.Head, text string) []byte {
	res := compress.Inspect(x.Env.Scratch.Text(dst[start:]))
	copyTag := x.copyTag(res.StrongTag)
	confirmed := copyTag != "" && h.Status == 304
	if h.Status == 101 || h.Status == 204 || x.GRPC() || (!confirmed && !res.Eligible(h.Status)) {
		return dst
	}
	if h.Status != 206 && h.Status != 304 && x.isSmall(h, text[h.Size:]) {
		return dst
	}
	dst = res.AppendVary(dst)
	switch {
	case confirmed, copyTag != "" && h.Status == 200: // some nodes do not recognize their tag in the weak form
		x.flags.revalidated = true
		x.Record.Status = 304
		// A cache ignores a 304 whose tag differs from its own (RFC 9111, 4.3.4).
		dst = h1.AppendField(compress.EditFields(dst, start, compress.Identity), "ETag", copyTag)
		return replaceStatus(dst, statusAt, start, "304 Not Modified\r\n")
	case h.Status == 206, h.Status == 304:
		return dst
	case x.ResBody.Body.Framing == h1.ByClose:
		return dst // the end of a compressed body would claim that the node's body is complete
	}
	if dst = x.chooseCoding(dst, start, max(h.Length, x.DeclaredLength) <= 0); x.Coding != compress.Identity {
		x.ResBody.Chunked = true
	}
	return dst
}

// replaceStatus replaces the code and reason of the status line in dst[from:to].
func replaceStatus(dst []byte, from, to int, status string) []byte {
	from += bytes.IndexByte(dst[from:], ' ') + 1
	end := len(dst)
	dst = append(append(dst, status...), dst[to:end]...)
	return append(dst[:from], dst[end:]...)
}

// compressReply is like compressResponse, for the body of a route's own reply.
func (x *Exchange) compressReply(dst []byte, start int, status uint16) []byte {
	res := compress.Inspect(x.Env.Scratch.Text(dst[start:]))
	if len(x.Record.Route.Reply.Body) < compress.MinBody || !res.Eligible(status) {
		return dst
	}
	return x.chooseCoding(res.AppendVary(dst), start, false)
}

// chooseCoding sets Coding for a response that may be compressed, and edits its field lines to match.
// streamed is true if the length of the body is unknown.
func (x *Exchange) chooseCoding(dst []byte, start int, streamed bool) []byte {
	if x.head.Method == h1.HEAD || x.head.Minor == 0 { // without chunks, a truncated body would look complete
		return dst
	}
	req := x.codingRequest()
	coding := req.Coding(streamed)
	if coding == compress.Identity || x.Env.AdmitCompression == nil || !x.Env.AdmitCompression() {
		return dst
	}
	x.Coding = coding
	return compress.EditFields(dst, start, coding)
}

// isSmall reports whether the body is known to be too small for compression. arrived is its start.
func (x *Exchange) isSmall(h *h1.Head, arrived string) bool {
	if length := max(h.Length, x.DeclaredLength); h.Length >= 0 || length > 0 {
		return length < compress.MinBody
	}
	if x.ResBody.Body.Framing != h1.ByChunks || len(arrived) >= compress.MinBody {
		return false
	}
	var buf [compress.MinBody]byte
	in := buf[:copy(buf[:], arrived)]
	body := x.ResBody.Body
	for !body.Done() {
		ev, used, _, err := body.Next(in)
		if err != nil || ev == h1.NeedMore {
			return false
		}
		in = in[used:]
	}
	return true
}

// codingRequest collects the request's fields that decide on compression.
func (x *Exchange) codingRequest() (req compress.Request) {
	for i := range x.head.Fields {
		if f := &x.head.Fields[i]; f.ID == h1.Other {
			req.AddField(f.Name.In(x.text), f.Value.In(x.text))
		}
	}
	return req
}

func (x *Exchange) isGetOrHead() bool { return x.head.Method == h1.GET || x.head.Method == h1.HEAD }

// appendCondition appends a field such as If-Match, with the node's tags in place of the tags of compressed responses.
// A write gets the node's tags even on a route without compression, because the client may have read through another route.
func (x *Exchange) appendCondition(dst []byte, name, value string) []byte {
	if x.isGetOrHead() && !x.compresses() {
		return h1.AppendField(dst, name, value)
	}
	req := x.codingRequest()
	return req.AppendCondition(dst, name, value, x.isGetOrHead())
}

// copyTag returns the tag by which the client revalidates a compressed copy of the response, or "".
func (x *Exchange) copyTag(strongTag string) (tag string) {
	if strongTag == "" || !x.isGetOrHead() {
		return ""
	}
	req := x.codingRequest()
	for i := range x.head.Fields {
		if f := &x.head.Fields[i]; tag == "" && equalFold(f.Name.In(x.text), "if-none-match") {
			tag = req.CopyTag(f.Value.In(x.text), strongTag)
		}
	}
	return tag
}

// DropsBody reports whether AppendResponse has turned the node's response into a 304. The engine must
// then not forward the body.
func (x *Exchange) DropsBody() bool { return x.flags.revalidated && x.status != 304 }

// Decode is like Next, for a body that is compressed on its way. It appends the bare payload to
// payload. It appends the last chunk and the trailers to end, which must follow the compressed body.
func (f *Flow) Decode(payload, end, in []byte) (_, _ []byte, used int, err error) {
	for !f.Body.Done() {
		ev, n, data, err := f.Body.Next(in[used:])
		if f.searching {
			f.response.searchBody(data)
		}
		switch {
		case err != nil:
			return payload, end, used, err
		case ev == h1.NeedMore:
			return payload, end, used + n, nil
		case ev == h1.Data:
			payload = append(payload, data...)
		case ev == h1.TrailerField:
			if name := f.Body.Field.Name; !compress.CoversBody(string(in[used:][name.Off:name.End])) {
				end = f.appendTrailer(end, in[used:])
			}
		}
		used += n
	}
	return payload, f.appendEnd(end), used, nil
}
