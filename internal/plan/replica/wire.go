package replica

import (
	"bytes"
	"compress/flate"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"roost"
	"roost/internal/store"
)

// Encoded edits are magic, then deflated: the revision, and the four texts of each record of package store, sorted. Numbers
// are unsigned varints, texts follow their length.
const (
	magic = "roost edits v1\x00"
	// maxPlain bounds what is inflated: 400,000 records of 160 bytes, which two sides of a split have together when each
	// reached intent.MaxEdits, with a mark for each.
	maxPlain = 64 << 20
	// maxRev and maxCount are far above what counting changes one by one comes to, and as far below where numbers end: a balancer that
	// sends more is broken, and no change could follow it.
	maxRev, maxCount = 1 << 62, 1 << 32
)

// Digest reports whether two balancers have the same edits, marks and revision: if not, they send each other all of them.
// It costs as much as Encode without deflating; edits are immutable, so that once for each is enough.
func Digest(e *roost.Edits) (roost.Digest, error) {
	b, err := encodePlain(e)
	return sha256.Sum256(b), err
}

// Encode returns edits as bytes for another balancer. It fails when they are more than [Decode] takes.
func Encode(e *roost.Edits) ([]byte, error) {
	b, err := encodePlain(e)
	if err != nil {
		return nil, err
	}
	if len(b) > maxPlain {
		return nil, fmt.Errorf("encode edits: they take %d MiB, at most %d can be sent", len(b)>>20, maxPlain>>20)
	}
	out := bytes.NewBufferString(magic)
	deflate, err := flate.NewWriter(out, flate.DefaultCompression)
	if err != nil {
		panic(err) // the level is a constant
	}
	deflate.Write(b) // a bytes.Buffer takes all
	deflate.Close()
	return out.Bytes(), nil
}

func encodePlain(e *roost.Edits) ([]byte, error) {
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

// Decode returns the edits that [Encode] was given. It takes any bytes. What is damaged, too much, or has one record that
// this version does not know is an error, and nothing of it is taken: edits without that record would be merged as if it
// had never been. What is well formed and of no use, such as a node without an address, is kept as every balancer keeps
// it; intent.Merge leaves it out with a note.
func Decode(b []byte) (*roost.Edits, error) {
	deflated, ok := bytes.CutPrefix(b, []byte(magic))
	if !ok {
		return nil, errors.New("decode edits: they are none, or of a newer version")
	}
	rest := bytes.NewReader(deflated)
	b, err := io.ReadAll(io.LimitReader(flate.NewReader(rest), maxPlain+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("decode edits: %w", err)
	case len(b) > maxPlain:
		return nil, fmt.Errorf("decode edits: they take more than %d MiB", maxPlain>>20)
	case rest.Len() > 0:
		return nil, errors.New("decode edits: there is more behind them")
	}
	e, err := decodePlain(b)
	if err != nil {
		return nil, fmt.Errorf("decode edits: %w", err)
	}
	return e, nil
}

// decodePlain reads what encodePlain wrote.
func decodePlain(b []byte) (*roost.Edits, error) {
	rev, n := binary.Uvarint(b)
	if n <= 0 || rev > maxRev {
		return nil, errors.New("their version is invalid")
	}
	var records []store.Record
	for b = b[n:]; len(b) > 0; {
		var texts [4]string
		for i := range texts {
			size, n := binary.Uvarint(b)
			if n <= 0 || size > uint64(len(b)-n) {
				return nil, fmt.Errorf("record %d is cut off", len(records))
			}
			texts[i], b = string(b[n:n+int(size)]), b[n+int(size):]
		}
		records = append(records, store.Record{Key: store.Key{Kind: texts[0], Pool: roost.PoolID(texts[1]), Name: texts[2]}, Value: texts[3]})
	}
	e, err := store.Decode("another balancer's", rev, records)
	if err != nil {
		return nil, err
	}
	for k, s := range e.Marks {
		if s.Count > maxCount || len(s.By) > store.MaxName {
			return nil, fmt.Errorf("the mark of %s cannot be", store.Key(k))
		}
	}
	return e, nil
}
