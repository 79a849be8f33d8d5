package config

import (
	"bytes"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// yamlText returns a mapping as the YAML library would write it. The library takes microseconds and
// hundreds of bytes for each node, so it gets only the scalars that may need quotes.
func yamlText(root *yaml.Node) []byte {
	if !isBlock(root) {
		return dump(root, 0)
	}
	w := yamlWriter{entries: map[scalarEntry][]byte{}}
	w.mapping(root, 0)
	return bytes.Clone(w.text) // without spare capacity
}

// yamlWriter writes nested blocks. A depth is the indentation of a block in steps of two spaces.
type yamlWriter struct {
	text    []byte
	entries map[scalarEntry][]byte // cached output of the library; most entries are defaults
}

// scalarEntry is an entry of a mapping whose value is a scalar.
type scalarEntry struct {
	depth                   int
	style                   yaml.Style
	key, tag, text, comment string
}

func (w *yamlWriter) mapping(n *yaml.Node, depth int) {
	for i := 0; i < len(n.Content); i += 2 {
		key := n.Content[i]
		val := n.Content[i+1]
		text, simple := simpleScalar(val)
		if !simple && !isBlock(val) {
			w.entry(key, val, depth)
			continue
		}
		w.key(key, depth)
		switch {
		case simple:
			w.text = append(append(append(w.text, ' '), text...), '\n')
		case val.Kind == yaml.MappingNode:
			w.text = append(w.text, '\n')
			w.mapping(val, depth+1)
		default:
			w.text = append(w.text, '\n')
			w.sequence(val, depth)
		}
	}
}

// key writes a key and its colon.
func (w *yamlWriter) key(key *yaml.Node, depth int) {
	if text, ok := simpleScalar(key); ok {
		w.indent(depth)
		w.text = append(append(w.text, text...), ':')
		return
	}
	w.entry(key, textNode("x"), depth)
	w.text = bytes.TrimSuffix(w.text, []byte(" x\n"))
}

// entry writes an entry of a mapping with the library.
func (w *yamlWriter) entry(key, val *yaml.Node, depth int) {
	e := scalarEntry{depth, val.Style, key.Value, val.Tag, val.Value, val.LineComment}
	text, known := w.entries[e]
	isCached := val.Kind == yaml.ScalarNode && key.Style == 0
	if !known || !isCached {
		// The library modifies the nodes, which other entries may share.
		text = dump(&yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{new(*key), new(*val)}}, depth)
		if isCached {
			w.entries[e] = text
		}
	}
	w.text = append(w.text, text...)
}

// sequence writes the items of a list, whose dashes are at the depth of the list's key.
func (w *yamlWriter) sequence(n *yaml.Node, depth int) {
	for _, item := range n.Content {
		if text, ok := simpleScalar(item); ok {
			w.indent(depth)
			w.text = append(append(append(w.text, "- "...), text...), '\n')
		} else if item.Kind == yaml.MappingNode && isBlock(item) {
			dash := len(w.text) + 2*depth
			w.mapping(item, depth+1)
			w.text[dash] = '-'
		} else {
			w.text = append(w.text, dump(&yaml.Node{Kind: yaml.SequenceNode, Content: []*yaml.Node{item}}, depth+1)...)
		}
	}
}

// indent begins a line.
func (w *yamlWriter) indent(depth int) {
	if cap(w.text)-len(w.text) < 1<<10 {
		w.text = slices.Grow(w.text, len(w.text)+1<<10) // append grows a large slice by only a quarter
	}
	for range depth {
		w.text = append(w.text, "  "...)
	}
}

// dump writes n with the library, as the value of the innermost of some nested mappings. It omits
// the lines of their keys.
func dump(n *yaml.Node, mappings int) []byte {
	for range mappings {
		n = blockNode("x", n)
	}
	options := []yaml.Option{yaml.WithV4Defaults()}
	hasEscapedSpace := false
	eachScalar(n, func(n *yaml.Node) { hasEscapedSpace = hasEscapedSpace || strings.Contains(n.Value, `\ `) })
	if hasEscapedSpace { // in a command, a line that is wrapped there would read as a continued one
		options = append(options, yaml.WithLineWidth(-1))
	}
	text, err := yaml.Dump(n, options...)
	if err != nil {
		panic("config: dump the effective configuration: " + err.Error()) // cannot happen for plain nodes
	}
	for range mappings {
		_, text, _ = bytes.Cut(text, []byte("\n"))
	}
	return text
}

// isBlock reports whether n is a mapping or list with one line or more for each element.
func isBlock(n *yaml.Node) bool { return len(n.Content) > 0 && n.Style == 0 && n.LineComment == "" }

// maxSimpleKey is the length above which the library writes a key on a line of its own.
const maxSimpleKey = 128

// simpleScalar returns the YAML text of the common names, hosts, addresses and paths, whose quoting
// is easy to decide. It returns false for all other nodes.
func simpleScalar(n *yaml.Node) (text string, ok bool) {
	s := n.Value
	if n.Kind != yaml.ScalarNode || n.Style != 0 || n.LineComment != "" || s == "" || len(s) > maxSimpleKey || s[len(s)-1] == ':' {
		return "", false
	}
	for i := range len(s) {
		if c := s[i]; c <= '\'' || c > '~' { // includes spaces, quotes and #
			return "", false
		}
	}
	first := s[0]
	switch {
	case n.Tag == "": // a number or a boolean; see setEffective
		return s, isDigit(first) || s == "true" || s == "false"
	case n.Tag != "!!str":
		return "", false
	case first == '*' || first == '[': // a wildcard host or an IPv6 address
		return "'" + s + "'", true
	case isDigit(first): // a number or a time has at most one dot, and no unit
		return s, strings.Count(s, ".") > 1 || s[len(s)-1] == 's' || strings.HasSuffix(s, "iB")
	case first == '/' || ('a' <= first && first <= 'z'):
		return s, len(s) > len("false") || !slices.Contains([]string{"y", "n", "on", "no", "off", "yes", "null", "true", "false"}, s)
	}
	return "", false
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }
