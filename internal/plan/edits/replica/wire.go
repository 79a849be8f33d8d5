package replica

import (
	"bytes"
	"compress/flate"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"roost/internal/core"
	"roost/internal/store"
)

// Encoded edits consist of magic followed by a deflated payload: the revision, then the four
// strings of each store.Record, in sorted order. Numbers are unsigned varints, and strings are
// length-prefixed.
const (
	magic = "roost edits v1\x00"
	// maxPlain is the maximum inflated size. It fits 400,000 records of 160 bytes, which is the
	// total of two sides of a partition that each reached intent.MaxEdits, with a mark for every
	// edit.
	maxPlain = 64 << 20
	// maxRev and maxCount are far above any value reached by normal counting, and far below
	// overflow. A peer that sends larger values is broken, and accepting them could leave no room
	// for later changes.
	maxRev, maxCount = 1 << 62, 1 << 32
)

// Digest returns a hash of the edits, marks and revision. Balancers with different digests exchange
// their complete edits. It costs as much as Encode without compression, but edits are immutable, so
// it is needed only once for each value.
func Digest(e *core.Edits) (core.Digest, error) {
	b, err := encodePlain(e)
	return sha256.Sum256(b), err
}

// Encode serializes edits for another balancer. It fails if they exceed the size that [Decode]
// accepts.
func Encode(e *core.Edits) ([]byte, error) {
	b, err := encodePlain(e)
	if err != nil {
		return nil, err
	}
	if len(b) > maxPlain {
		return nil, fmt.Errorf("encode edits: size is %d MiB, but at most %d can be sent", len(b)>>20, maxPlain>>20)
	}
	out := bytes.NewBufferString(magic)
	deflate, err := flate.NewWriter(out, flate.DefaultCompression)
	if err != nil {
		panic(err) // the compression level is a valid constant
	}
	deflate.Write(b) // writes to a bytes.Buffer cannot fail
	deflate.Close()
	return out.Bytes(), nil
}

func encodePlain(e *core.Edits) ([]byte, error) {
	records, err := store.Encode(e)
	if err != nil {
		return nil, fmt.Errorf("encode edits: %w", err)
	}
	b := binary.AppendUvarint(nil, e.Rev)
	for _, r := range records {
		for _, s := range []string{r.Kind, string(r.Pool), r.Name, r.Value} {
			b = append(binary.AppendUvarint(b, uint64(len(s))), s...)
		}
	}
	return b, nil
}

// Decode parses the output of [Encode]. It is safe on arbitrary input. It rejects the whole input
// if it is corrupt, too large, or contains a record unknown to this version, because merging
// without that record would treat it as never having existed. Well-formed but unusable edits, such
// as a node without an address, are kept, as on every other balancer; intent.Merge skips them with
// a note.
func Decode(b []byte) (*core.Edits, error) {
	deflated, ok := bytes.CutPrefix(b, []byte(magic))
	if !ok {
		return nil, errors.New("decode edits: unknown format or newer version")
	}
	rest := bytes.NewReader(deflated)
	b, err := io.ReadAll(io.LimitReader(flate.NewReader(rest), maxPlain+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("decode edits: %w", err)
	case len(b) > maxPlain:
		return nil, fmt.Errorf("decode edits: larger than %d MiB", maxPlain>>20)
	case rest.Len() > 0:
		return nil, errors.New("decode edits: trailing data")
	}
	e, err := decodePlain(b)
	if err != nil {
		return nil, fmt.Errorf("decode edits: %w", err)
	}
	return e, nil
}

// decodePlain reads what encodePlain wrote.
func decodePlain(b []byte) (*core.Edits, error) {
	rev, n := binary.Uvarint(b)
	if n <= 0 || rev > maxRev {
		return nil, errors.New("invalid version")
	}
	var records []store.Record
	for b = b[n:]; len(b) > 0; {
		var texts [4]string
		for i := range texts {
			size, n := binary.Uvarint(b)
			if n <= 0 || size > uint64(len(b)-n) {
				return nil, fmt.Errorf("record %d is truncated", len(records))
			}
			texts[i] = string(b[n : n+int(size)])
			b = b[n+int(size):]
		}
		records = append(records, store.Record{Key: store.Key{Kind: texts[0], Pool: core.PoolID(texts[1]), Name: texts[2]}, Value: texts[3]})
	}
	e, err := store.Decode("peer's edits", rev, records)
	if err != nil {
		return nil, err
	}
	for k, s := range e.Stamps {
		if s.Count > maxCount || len(s.By) > store.MaxName {
			return nil, fmt.Errorf("invalid timestamp for %s", store.Key(k))
		}
	}
	return e, nil
}
