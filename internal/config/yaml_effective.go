package config

import (
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

// The effective configuration is built during decoding. Each value has a node in it,
// value.effective, where the code that decodes the value records its interpretation. The result
// contains every setting, with absolute paths and defaults filled in, and parses to the same
// configuration. Secrets appear only as the names of files and variables (yaml_variables.go, yaml_credentials.go).

// setEffective records the effective value of v. It escapes ${, so that the text is not expanded
// again when it is parsed.
func (v value) setEffective(text string) {
	if v.effective == nil {
		return
	}
	n := yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: strings.ReplaceAll(text, "${", "$${")}
	if isUint(text) || text == "true" || text == "false" {
		// Unambiguous numbers and booleans need no quotes. Text that only some YAML parsers treat
		// as such stays quoted.
		n.Tag = ""
	}
	if isLiteral(v.n) {
		n.Tag = "!!str"
		n.Style = yaml.TaggedStyle
	}
	*v.effective = n
}

// nameNode returns the effective node for the name of an entry.
func nameNode(written *yaml.Node) *yaml.Node {
	n := textNode(written.Value)
	if isLiteral(written) {
		n.Style = yaml.TaggedStyle
	}
	return n
}

func isUint(text string) bool {
	if strings.ContainsFunc(text, func(r rune) bool { return r < '0' || r > '9' }) {
		return false // without allocating an error
	}
	_, err := strconv.ParseUint(text, 10, 64)
	return err == nil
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
	return v.effectiveEntry(textNode(name), nil)
}

// effectiveEntry is like effectiveMember, with nodes that may be shared. If n is nil, it creates
// the node for the value.
func (v value) effectiveEntry(key, n *yaml.Node) *yaml.Node {
	if v.effective == nil {
		return nil
	}
	if n == nil {
		n = &yaml.Node{}
	}
	v.effective.Kind = yaml.MappingNode
	v.effective.Content = append(v.effective.Content, key, n)
	return n
}

// detachEffective returns the setting at a dotted path inside v, with a new effective node. The
// previous node may be shared with other uses of the default.
func (v value) detachEffective(path string) value {
	name, rest, nested := strings.Cut(path, ".")
	i := memberIndex(v.effective, name)
	switch {
	case i < 0:
		return value{}
	case nested:
		return value{effective: v.effective.Content[i]}.detachEffective(rest)
	}
	v.effective.Content[i] = &yaml.Node{}
	return value{effective: v.effective.Content[i]}
}

// shareEffective makes n the effective value of the setting name inside v. Unlike a copy, n still hides the values of variables.
func (v value) shareEffective(name string, n *yaml.Node) {
	if i := memberIndex(v.effective, name); i >= 0 {
		v.effective.Content[i] = n
	}
}

// dropEffective removes the setting name inside v from the effective configuration.
func (v value) dropEffective(name string) {
	if i := memberIndex(v.effective, name); i >= 0 {
		v.effective.Content = slices.Delete(v.effective.Content, i-1, i+1)
	}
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
		kept := n.Content[:0]
		for _, c := range n.Content {
			if pruneEmpty(c) {
				kept = append(kept, c)
			}
		}
		n.Content = kept
	case yaml.MappingNode:
		kept := n.Content[:0]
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
	return yamlText(root)
}
