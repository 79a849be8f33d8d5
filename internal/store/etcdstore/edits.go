package etcdstore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"strconv"
	"strings"

	"roost/internal/core"
	"roost/internal/store"
)

// An etcd transaction is limited to 128 operations, but a save may change 100,000 records, so
// records cannot have a key each. Instead they are sorted and split into pages. A save writes the
// pages that changed, and then the index that lists all pages. That costs one page plus the index:
// about 70 KB with 100,000 edits, and less than a page with few.
const (
	// pageRecords is the average number of records per page. Such a page is about as large as the
	// index for 100,000 records.
	pageRecords = 256
	// pageBytes is the size at which a page ends early. Even with a last record of store.MaxValue
	// bytes, the page fits in a 1.5 MiB request.
	pageBytes = 256 << 10
)

// record is a line of a page.
type record struct {
	Kind  string          `json:"kind"`
	Pool  core.PoolID     `json:"pool"`
	Name  string          `json:"name,omitempty"`
	Value json.RawMessage `json:"value"`
}

// toPages splits records into pages. It returns the pages by name, and the index that lists the
// names in order. Page boundaries depend on the hash of a record's key, not on a count, so adding
// or removing a record changes only its own page and not all later ones.
func toPages(records []store.Record) (pages map[string]string, index string, err error) {
	pages = map[string]string{}
	var names []string
	var page bytes.Buffer
	line := json.NewEncoder(&page)
	line.SetEscapeHTML(false)
	for i, r := range records {
		if err := line.Encode(record{r.Kind, r.Pool, r.Name, json.RawMessage(r.Value)}); err != nil {
			return nil, "", fmt.Errorf("encode %s: %w", r.Key, err)
		}
		h := fnv.New32a()
		fmt.Fprintf(h, "%s\x00%s\x00%s", r.Kind, r.Pool, r.Name)
		if h.Sum32()%pageRecords == 0 || page.Len() >= pageBytes || i == len(records)-1 {
			sum := sha256.Sum256(page.Bytes())
			name := hex.EncodeToString(sum[:])
			pages[name] = page.String()
			names = append(names, name)
			page.Reset()
		}
	}
	return pages, strings.Join(names, "\n"), nil
}

func (d *database) Load(ctx context.Context) (e *core.Edits, err error) {
	err = d.track(ctx, func(ctx context.Context) error {
		const doing = "load edits"
		return d.readConsistent(ctx, doing, []string{keyRevision, keyIndex}, func(now *view) error {
			rev, err := d.revision(now)
			if err != nil {
				return err
			}
			found, err := d.list(ctx, doing, keyPages, now.rev)
			if err != nil {
				return err
			}
			records, err := d.records(now.value(keyIndex), found)
			if err != nil {
				return err
			}
			e, err = store.Decode(d.name, rev, records)
			return err
		})
	})
	return e, err
}

// records decodes the pages listed in index.
func (d *database) records(index string, found []keyValue) (records []store.Record, err error) {
	pages := map[string][]byte{}
	for _, kv := range found {
		pages[strings.TrimPrefix(string(kv.Key), d.prefix+keyPages)] = kv.Value
	}
	for name := range strings.FieldsSeq(index) {
		page, ok := pages[name]
		if !ok {
			return nil, d.corrupt(keyPages+name, errors.New("key is missing"))
		}
		lines := json.NewDecoder(bytes.NewReader(page))
		for {
			var r record
			if err := lines.Decode(&r); err == io.EOF {
				break
			} else if err != nil {
				return nil, d.corrupt(keyPages+name, err)
			}
			records = append(records, store.Record{Key: store.Key{Kind: r.Kind, Pool: r.Pool, Name: r.Name}, Value: string(r.Value)})
		}
	}
	return records, nil
}

func (d *database) revision(now *view) (uint64, error) {
	text := now.value(keyRevision)
	if text == "" {
		return 0, nil
	}
	rev, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, d.corrupt(keyRevision, err)
	}
	return rev, nil
}

func (d *database) Save(ctx context.Context, prev, next *core.Edits) error {
	delta, err := store.Between(prev, next)
	if err != nil {
		return fmt.Errorf("%s: %w", d.name, err)
	}
	records, err := store.Encode(next)
	if err != nil {
		return fmt.Errorf("%s: %w", d.name, err)
	}
	pages, index, err := toPages(records)
	if err != nil {
		return fmt.Errorf("%s: %w", d.name, err)
	}
	const doing = "save a change"
	return d.track(ctx, func(ctx context.Context) error {
		rev, err := d.update(ctx, doing, []string{keyRevision, keyIndex}, func(now *view) ([]change, error) {
			if rev, err := d.revision(now); err != nil {
				return nil, err
			} else if rev != delta.From {
				return nil, delta.Moved(d.name, rev)
			}
			had := toSet(strings.Fields(now.value(keyIndex)))
			for name, page := range pages {
				if !had[name] {
					if err := d.putPart(ctx, doing, keyPages+name, page); err != nil {
						return nil, err
					}
				}
			}
			return []change{{key: keyRevision, value: strconv.FormatUint(delta.To, 10)}, {key: keyIndex, value: index}}, nil
		})
		if err == nil {
			d.dropParts(ctx, keyPages, toSet(strings.Fields(index)), rev)
		}
		return err
	})
}
