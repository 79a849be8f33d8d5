package config

import (
	"bytes"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

// The effective configuration is built during decoding. Each value has a node in it,
// value.effective, where the code that decodes the value records its interpretation. The result
// contains every setting, with absolute paths, expanded variables and defaults filled in, and
// parses to the same configuration. Secrets appear only as file names.

// setEffective records the effective value of v. It escapes ${, so that the text is not expanded
// again when it is parsed.
func (v value) setEffective(text string) {
	if v.effective == nil {
		return
	}
	n := yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: strings.ReplaceAll(text, "${", "$${")}
	if _, err := strconv.ParseUint(text, 10, 64); err == nil || text == "true" || text == "false" {
		// Unambiguous numbers and booleans need no quotes. Text that only some YAML parsers treat
		// as such stays quoted.
		n.Tag = ""
	}
	*v.effective = n
}

// setEffectiveNull records that v was deliberately left empty.
func (v value) setEffectiveNull() {
	if v.effective != nil {
		*v.effective = yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null"}
	}
}

// addComment adds a line comment to v in the effective configuration.
func (v value) addComment(text string) {
	if v.effective != nil {
		v.effective.LineComment = "# " + text
	}
}

// clearEffective removes v and its children from the effective configuration.
func (v value) clearEffective() {
	if v.effective != nil {
		*v.effective = yaml.Node{}
	}
}

// setEffectiveList records that v is a list, which may stay empty.
func (v value) setEffectiveList() {
	if v.effective != nil && v.effective.Kind == 0 {
		v.effective.Kind = yaml.SequenceNode
	}
}

// effectiveMember returns a new node for the effective value of the setting name inside v. The
// setting is omitted unless the node is filled in.
func (v value) effectiveMember(name string) *yaml.Node {
	if v.effective == nil {
		return nil
	}
	n := &yaml.Node{}
	v.effective.Kind = yaml.MappingNode
	v.effective.Content = append(v.effective.Content, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: name}, n)
	return n
}

// effectiveItem returns a new node for the effective value of the next item of list v.
func (v value) effectiveItem() *yaml.Node {
	if v.effective == nil {
		return nil
	}
	n := &yaml.Node{}
	v.effective.Content = append(v.effective.Content, n)
	return n
}

// pruneEmpty removes nodes that were never filled in. It reports whether n itself should be kept.
func pruneEmpty(n *yaml.Node) bool {
	switch n.Kind {
	case yaml.SequenceNode:
		var kept []*yaml.Node
		for _, c := range n.Content {
			if pruneEmpty(c) {
				kept = append(kept, c)
			}
		}
		n.Content = kept
	case yaml.MappingNode:
		var kept []*yaml.Node
		for i := 0; i < len(n.Content); i += 2 {
			if pruneEmpty(n.Content[i+1]) {
				kept = append(kept, n.Content[i], n.Content[i+1])
			}
		}
		n.Content = kept
		return len(kept) > 0
	}
	return n.Kind != 0
}

// effective returns the effective configuration as text.
func effective(root *yaml.Node) []byte {
	pruneEmpty(root)
	return appendNode(nil, root, "")
}

// maxDumped limits the nodes passed to the YAML library at once, because it holds a few hundred
// bytes per node until it returns.
const maxDumped = 4096

// appendNode appends n as YAML, with indent before each line. Large nodes are encoded in pieces.
func appendNode(dst []byte, n *yaml.Node, indent string) []byte {
	if countNodes(n, maxDumped) < maxDumped {
		return appendSmall(dst, n, indent)
	}
	part := yaml.Node{Kind: n.Kind}
	for i := 0; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		key, val := n.Content[i], n.Content[i+1]
		if countNodes(val, maxDumped) < maxDumped {
			part.Content = n.Content[i : i+2]
			dst = appendSmall(dst, &part, indent)
			continue
		}
		dst = appendSmall(dst, key, indent)
		dst = append(dst[:len(dst)-1], ":\n"...)
		if val.Kind == yaml.MappingNode {
			dst = appendNode(dst, val, indent+"  ")
		} else {
			dst = appendNode(dst, val, indent)
		}
	}
	for i := 0; n.Kind == yaml.SequenceNode && i < len(n.Content); {
		end := i
		for room := maxDumped; end < len(n.Content); end++ {
			if room -= countNodes(n.Content[end], maxDumped); room <= 0 {
				break
			}
		}
		if end > i {
			part.Content = n.Content[i:end]
			dst = appendSmall(dst, &part, indent)
			i = end
			continue
		}
		at := len(dst) + len(indent)
		dst = appendNode(dst, n.Content[i], indent+"  ")
		dst[at] = '-'
		i++
	}
	return dst
}

func appendSmall(dst []byte, n *yaml.Node, indent string) []byte {
	text, err := yaml.Dump(n, yaml.WithV4Defaults())
	if err != nil {
		panic("config: dump the effective configuration: " + err.Error()) // cannot happen for plain nodes
	}
	if indent == "" {
		return append(dst, text...)
	}
	for line := range bytes.Lines(text) {
		dst = append(append(dst, indent...), line...)
	}
	return dst
}

// countNodes counts n and its descendants. It stops when the count reaches the given limit.
func countNodes(n *yaml.Node, most int) int {
	count := 1
	for i := 0; i < len(n.Content) && count < most; i++ {
		count += countNodes(n.Content[i], most-count)
	}
	return count
}
