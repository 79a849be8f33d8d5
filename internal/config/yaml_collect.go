package config

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// declarations holds the result of running the readers without a file: every setting, and the
// shapes of YAML that each reader asks for.
type declarations struct {
	settings []setting             // in declaration order, each named by its full path
	shapes   map[string]*shape     // by path
	ranges   map[valueRange]string // the kinds of numeric settings
}

// shape describes the YAML that is accepted at one path. The zero shape means that the reader
// examines the nodes itself, so that any YAML may be valid.
type shape struct {
	scalar   bool
	settings []setting // of a block
	entries  string    // path of the values of a mapping with user-chosen keys
	items    string    // path of the items of a list
	single   bool      // one item may replace the list
	repeated bool      // a list of such values is accepted too
	sameAs   string    // path of a block with the same settings
}

// collectDeclarations runs all readers in collect mode.
func collectDeclarations() *declarations {
	d := &decoder{collect: &declarations{shapes: map[string]*shape{}}}
	d.root(value{kind: "a block of settings"})
	d.collect.ranges = d.kinds
	return d.collect
}

// settings returns all setting declarations, each named by its full path.
func settings() []setting { return collectDeclarations().settings }

// shape returns the shape at v's path.
func (c *declarations) shape(v value) *shape {
	return cached(&c.shapes, v.path, func(string) *shape { return &shape{} })
}

// collectSettings records the settings of a section, and runs their readers. A nested setting is
// read as omitted. Other readers expect a written value and may branch on its kind, so they run
// once for each kind.
func (d *decoder) collectSettings(v value, settings []setting) {
	block := d.collect.shape(v)
	block.settings = slices.Clone(settings)                                                  // or every section's declarations would escape to the heap
	block.scalar = !strings.HasPrefix(strings.TrimPrefix(v.kind, "a "), "block of settings") // a short form
	for _, s := range settings {
		s.name = join(v.path, s.name)
		d.collect.settings = append(d.collect.settings, s)
		if s.nested {
			s.readValue(value{path: s.name})
			continue
		}
		for _, n := range []*yaml.Node{textNode(""), listNode(nil), blockNode()} {
			s.readValue(value{n: n, path: s.name})
		}
	}
}

// collectEntry records that v is a mapping with user-chosen keys, and reads one entry named key.
func (d *decoder) collectEntry(v value, key string, read func(key, val value)) {
	entry := value{n: v.n, path: join(v.path, key)}
	d.collect.shape(v).entries = entry.path
	read(value{n: textNode(key), path: entry.path + " key"}, entry)
}

// collectItem records that v is a list, and reads one item.
func (d *decoder) collectItem(v value, read func(value)) {
	item := value{n: v.n, path: v.path + "[]", kind: v.kind}
	d.collect.shape(v).items = item.path
	read(item)
}
