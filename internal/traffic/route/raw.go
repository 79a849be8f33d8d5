package route

import (
	"fmt"
	"strconv"
	"strings"

	"roost/internal/core"
	"roost/internal/format/proxyproto"
	"roost/internal/traffic/protocol/mqtt"
)

// maxDelimiter limits the length of a delimiter. Typical ones are line endings, zeros or spaces.
const maxDelimiter = 16

// NeedsMoreBytes reports whether more of r.First could change the key that ExtractValue finds.
func NeedsMoreBytes(rt *core.Route, r *core.Request, scratch []byte, now int64) bool {
	for i := range rt.Keys {
		p := &rt.Keys[i]
		if needsMoreBytes(p, r.First, scratch) {
			return true
		}
		if i+1 < len(rt.Keys) {
			if _, ok := runProgram(p, r, scratch[:0], now); ok {
				return false
			}
		}
	}
	return false
}

func needsMoreBytes(p *core.KeyProgram, first string, scratch []byte) bool {
	if len(first) >= core.MaxMessage {
		return false
	}
	for i := range p.Ops {
		switch op := &p.Ops[i]; {
		case op.From == core.FromMQTT:
			if _, v := mqtt.ReadConnect(first); v == mqtt.More {
				return true
			}
		case op.From == core.FromJSON:
			if _, _, more := appendJSON(scratch[:0], first, op.Name); more {
				return true
			}
		case op.From != core.FromBytes:
		case op.End > 0 && len(first) < op.End:
			return true
		case op.End == 0 && len(first) < core.MaxFirst && !strings.Contains(first, op.Name):
			return true
		}
	}
	return false
}

// appendFirstBytes appends a part of a raw connection's first bytes.
func appendFirstBytes(dst []byte, first string, op *core.KeyOp) ([]byte, bool) {
	first = first[:min(len(first), core.MaxFirst)]
	end := op.End
	if end == 0 {
		end = strings.Index(first, op.Name)
	}
	if end < op.Index || end > len(first) {
		return dst, false
	}
	return appendText(dst, first[op.Index:end])
}

// parseRange parses bytes[FROM:TO], which works like a slice expression.
func parseRange(text string, off int) (core.KeyOp, error) {
	const open = len("bytes[")
	inner, tail, closed := strings.Cut(text[open:], "]")
	lo, hi, colon := strings.Cut(inner, ":")
	from, err1 := strconv.ParseUint(lo, 10, 16)
	to, err2 := strconv.ParseUint(hi, 10, 16)
	switch {
	case !closed:
		return core.KeyOp{}, errorAt(off+open-1, "this bracket is never closed")
	case tail != "":
		return core.KeyOp{}, errorAt(off+open+len(inner)+1, "unexpected text after bytes[...]")
	case !colon || err1 != nil || err2 != nil:
		return core.KeyOp{}, errorAt(off+open, "%q is not a range of bytes; bytes[0:8] are the first eight", inner)
	case from >= to || to > core.MaxFirst:
		return core.KeyOp{}, errorAt(off+open, "a byte range must end after its start, and at %d at most", core.MaxFirst)
	}
	return core.KeyOp{From: core.FromBytes, Index: int(from), End: int(to)}, nil
}

// parseDelimiter parses the delimiter of bytes_until.
func parseDelimiter(arg string, off int) (core.KeyOp, error) {
	var b []byte
	for i := 0; i < len(arg); i++ {
		c := arg[i]
		if c != '\\' {
			b = append(b, c)
			continue
		}
		escape := strings.TrimPrefix(arg[i:], `\`)
		n := 1
		ok := escape != ""
		switch {
		case !ok:
		case escape[0] == 'x' && len(escape) >= 3:
			var v uint64
			var err error
			v, err = strconv.ParseUint(escape[1:3], 16, 8)
			c = byte(v)
			n = 3
			ok = err == nil
		default:
			at := strings.IndexByte(`rnt0\`, escape[0])
			if ok = at >= 0; ok {
				c = "\r\n\t\x00\\"[at]
			}
		}
		if !ok {
			return core.KeyOp{}, errorAt(off+i, `a backslash must begin \r, \n, \t, \0, \\ or \xHH`)
		}
		b = append(b, c)
		i += n
	}
	if len(b) == 0 || len(b) > maxDelimiter {
		return core.KeyOp{}, errorAt(off, `a delimiter has 1 to %d bytes; write for example bytes_until:\n`, maxDelimiter)
	}
	return core.KeyOp{From: core.FromBytes, Name: string(b)}, nil
}

// parseTLV parses the argument of proxy_tlv:TYPE.
func parseTLV(arg string, off int) (core.KeyOp, error) {
	names := []string{"alpn", "authority", "unique_id", "ssl_cn", "aws"}
	types := []int{proxyproto.TypeALPN, proxyproto.TypeAuthority, proxyproto.TypeUniqueID, proxyproto.SSLCommonName, proxyproto.AWSEndpoint}
	for i, name := range names {
		if name == arg {
			return core.KeyOp{From: core.FromProxyTLV, Index: types[i]}, nil
		}
	}
	n, err := strconv.ParseUint(arg, 0, 8)
	if err != nil || n == 0 {
		return core.KeyOp{}, &SyntaxError{Off: off, Msg: fmt.Sprintf("%q is not a TLV type; use one of %s, or a number from 1 to 0xFF", arg, strings.Join(names, ", ")), Got: arg, Known: names}
	}
	return core.KeyOp{From: core.FromProxyTLV, Index: int(n)}, nil
}

// NeedsHello reports whether a route for raw connections uses the TLS server name.
func NeedsHello(rt *core.Route) bool {
	return rt.Reads(core.FromSNI) || len(rt.Match.Hosts) > 0
}
