package proxy

import (
	"bytes"

	"roost/internal/traffic/compress"
	"roost/internal/traffic/h1"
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
	if h.Status == 101 || h.Status == 204 || x.GRPC() || !res.Eligible(h.Status) {
		return dst
	}
	if h.Status != 206 && h.Status != 304 && x.isSmall(h, text[h.Size:]) {
		return dst
	}
	hasCopy := x.hasCompressedCopy(res.StrongTag)
	dst = res.AppendVary(dst)
	switch {
	case hasCopy && h.Status == 304:
		// A cache ignores a 304 whose tag is stronger than its own (RFC 9111, 4.3.4).
		x.flags.revalidated = true
		return compress.EditFields(dst, start, compress.Identity)
	case hasCopy && h.Status == 200:
		// The node compares tags exactly, and so does not recognize its own in the weak form.
		x.flags.revalidated = true
		x.Record.Status = 304
		dst = compress.EditFields(dst, start, compress.Identity)
		return replaceStatus(dst, statusAt, start, "304 Not Modified\r\n")
	case h.Status == 206, h.Status == 304:
		return dst
	case x.ResBody.Body.Framing == h1.ByClose:
		return dst // the end of a compressed body would claim that this one is complete
	}
	if dst = x.chooseCoding(dst, start); x.Coding != compress.Identity {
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
	return x.chooseCoding(res.AppendVary(dst), start)
}

// chooseCoding sets Coding for a response that may be compressed, and edits its field lines to match.
func (x *Exchange) chooseCoding(dst []byte, start int) []byte {
	if x.head.Method == h1.HEAD || x.head.Minor == 0 { // without chunks, a truncated body would look complete
		return dst
	}
	var req compress.Request
	for i := range x.head.Fields {
		if f := &x.head.Fields[i]; f.ID == h1.Other {
			req.AddField(f.Name.In(x.text), f.Value.In(x.text))
		}
	}
	coding := req.Coding()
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
	in, body := buf[:copy(buf[:], arrived)], x.ResBody.Body
	for !body.Done() {
		ev, used, _, err := body.Next(in)
		if err != nil || ev == h1.NeedMore {
			return false
		}
		in = in[used:]
	}
	return true
}

// hasCompressedCopy reports whether the client revalidates a response whose tag was weakened.
func (x *Exchange) hasCompressedCopy(strongTag string) bool {
	return strongTag != "" && (x.head.Method == h1.GET || x.head.Method == h1.HEAD) &&
		compress.ListsWeakened(fieldValue(x.head, x.text, "if-none-match"), strongTag)
}

// DropsBody reports whether AppendResponse has turned the node's response into a 304. The engine must
// then not forward the body.
func (x *Exchange) DropsBody() bool { return x.flags.revalidated && x.status != 304 }

// Decode is like Next, for a body that is compressed on its way. It appends the bare payload to
// payload. It appends the last chunk and the trailers to end, which must follow the compressed body.
func (f *Flow) Decode(payload, end, in []byte) (_, _ []byte, used int, err error) {
	for !f.Body.Done() {
		ev, n, data, err := f.Body.Next(in[used:])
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
