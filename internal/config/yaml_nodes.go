package config

import "go.yaml.in/yaml/v4"

// These helpers build YAML nodes for input that does not come from a file: flags and announcements.
// A string stays a single value, whatever characters it contains.

func textNode(text string) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text}
}

func listNode(texts []string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.SequenceNode}
	for _, text := range texts {
		n.Content = append(n.Content, textNode(text))
	}
	return n
}

// blockNode builds a mapping from alternating names and nodes, skipping nil nodes.
func blockNode(pairs ...any) *yaml.Node {
	n := &yaml.Node{Kind: yaml.MappingNode}
	for i := 0; i < len(pairs); i += 2 {
		if val := pairs[i+1].(*yaml.Node); val != nil {
			n.Content = append(n.Content, textNode(pairs[i].(string)), val)
		}
	}
	return n
}

// memberNode returns the value of name in block. If there is none, it adds an empty node of the
// given kind.
func memberNode(block *yaml.Node, name string, kind yaml.Kind) *yaml.Node {
	for i := 0; i < len(block.Content); i += 2 {
		if block.Content[i].Value == name {
			return block.Content[i+1]
		}
	}
	n := &yaml.Node{Kind: kind}
	block.Content = append(block.Content, textNode(name), n)
	return n
}
