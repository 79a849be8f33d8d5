package config

import (
	"bytes"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

// The effective configuration is written while the file is read: each value has a node in it, value.effective, and what reads
// the value writes there what it was taken for. So it has every setting, and reading it again gives the same configuration:
// paths are absolute, variables replaced, defaults filled in. Of a secret it names the file.

// setEffective writes down what a value was taken for, so that it is read as just that: a ${ in it is no variable.
func (v value) setEffective(text string) {
	if v.effective == nil {
		return
	}
	n := yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: strings.ReplaceAll(text, "${", "$${")}
	if _, err := strconv.ParseUint(text, 10, 64); err == nil || text == "true" || text == "false" {
		n.Tag = "" // what is a number or truth for every reader needs no quotes; what is one for some gets them
	}
	*v.effective = n
}

// setEffectiveNull writes down a value that was left empty on purpose.
func (v value) setEffectiveNull() {
	if v.effective != nil {
		*v.effective = yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null"}
	}
}

// addComment writes a comment after a value.
func (v value) addComment(text string) {
	if v.effective != nil {
		v.effective.LineComment = "# " + text
	}
}

// clearEffective takes back what was written down of a value, and of all inside it.
func (v value) clearEffective() {
	if v.effective != nil {
		*v.effective = yaml.Node{}
	}
}

// setEffectiveList writes down a list, which may stay empty.
func (v value) setEffectiveList() {
	if v.effective != nil && v.effective.Kind == 0 {
		v.effective.Kind = yaml.SequenceNode
	}
}

// effectiveMember is where the value of a setting inside v is written down. Until then it stays out of the file.
func (v value) effectiveMember(name string) *yaml.Node {
	if v.effective == nil {
		return nil
	}
	n := &yaml.Node{}
	v.effective.Kind = yaml.MappingNode
	v.effective.Content = append(v.effective.Content, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: name}, n)
	return n
}

// effectiveItem is where an item of a list is written down.
func (v value) effectiveItem() *yaml.Node {
	if v.effective == nil {
		return nil
	}
	n := &yaml.Node{}
	v.effective.Content = append(v.effective.Content, n)
	return n
}

// pruneEmpty drops nodes in which nothing was written down. It reports whether something is left.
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

// maxDumped is how many nodes the YAML library gets at once: it keeps some hundred bytes of each until it is done.
const maxDumped = 4096

// appendNode appends the text of a node, with indent before each line. Large ones are written in parts.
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
		panic("config: dump the effective configuration: " + err.Error()) // of plain nodes it never fails
	}
	if indent == "" {
		return append(dst, text...)
	}
	for line := range bytes.Lines(text) {
		dst = append(append(dst, indent...), line...)
	}
	return dst
}

// countNodes counts a node and those in it, up to most.
func countNodes(n *yaml.Node, most int) int {
	count := 1
	for i := 0; i < len(n.Content) && count < most; i++ {
		count += countNodes(n.Content[i], most-count)
	}
	return count
}
