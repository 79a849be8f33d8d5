package accesslog

import (
	"encoding/binary"
	"encoding/hex"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// Mask hides credentials in a line, by the same rules as 'roost top'. A hidden value is replaced by
// the first eight digits of its hash, so that lines with the same value can still be found.
type Mask struct {
	Show core.ShowKeys
	Hash *core.Hash // the hash function of the record's pool; nil if there is none
}

// MaskFor returns the mask for a record.
func MaskFor(s *core.Snapshot, r *core.Record) Mask {
	m := Mask{Show: s.Listener(r.Listener).Settings.ShowKeys}
	if r.Route != nil && int(r.Route.Pool) < len(s.Pools) {
		m.Hash = &s.Pools[r.Route.Pool].Table.Hash
	}
	return m
}

func (m Mask) hidesKey(rt *core.Route, key []byte) bool {
	return m.Show == core.ShowKeysNone || (m.Show == core.ShowKeysAuto && route.IsSecretKey(rt, key))
}

func (m Mask) appendHash(dst, value []byte) []byte {
	h := m.Hash
	if h == nil {
		h = &core.Hash{}
	}
	var sum [8]byte
	binary.BigEndian.PutUint64(sum[:], uint64(h.Sum(value)))
	return hex.AppendEncode(append(dst, '#'), sum[:4])
}

// appendURL is like appendText, for a request target or a URL. It hides the values of query
// parameters, and of the route's captures, that may be credentials. rt may be nil.
func (m Mask) appendURL(dst []byte, name, url string, limit int, rt *core.Route) []byte {
	path, query, hasQuery := strings.Cut(url, "?")
	secretPath := strings.HasPrefix(path, "/") && route.HasSecretCapture(rt)
	if m.Show == core.ShowKeysAll || (!hasQuery && !secretPath) {
		return appendText(dst, name, url, limit)
	}
	b := maskedURL{mask: m}
	if !secretPath {
		b.add(path)
	}
	for i, more := 0, secretPath; more; i++ {
		var part string
		part, _, more = strings.Cut(path[1:], "/")
		b.add("/")
		b.addValue(part, route.IsSecretSegment(rt, i))
		path = path[1+len(part):]
	}
	for separator := "?"; hasQuery && b.n < len(b.text); separator = "&" {
		var pair string
		pair, query, hasQuery = strings.Cut(query, "&")
		param, value, _ := strings.Cut(pair, "=")
		b.add(separator)
		b.add(pair[:len(pair)-len(value)])
		b.addValue(value, route.IsSecretParam(rt, param))
	}
	return appendText(dst, name, b.text[:b.n], limit)
}

// maskedURL collects as much of a URL as a line can show, and one byte more.
type maskedURL struct {
	mask Mask
	text [maxTarget + 1]byte
	n    int
}

func (b *maskedURL) add(s string) { b.n += copy(b.text[b.n:], s) }

func (b *maskedURL) addValue(s string, secret bool) {
	if !secret || s == "" {
		b.add(s)
		return
	}
	var value [core.MaxKey]byte
	var hash [9]byte
	b.n += copy(b.text[b.n:], b.mask.appendHash(hash[:0], value[:copy(value[:], s)]))
}
