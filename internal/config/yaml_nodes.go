package config

import "go.yaml.in/yaml/v4"

// YAML for what no file has: flags and announcements. A text stays one value, whatever characters it has.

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

// blockNode takes names and their nodes in turn, and skips those that are nil.
func blockNode(pairs ...any) *yaml.Node {
	n := &yaml.Node{Kind: yaml.MappingNode}
	for i := 0; i < len(pairs); i += 2 {
		if val := pairs[i+1].(*yaml.Node); val != nil {
			n.Content = append(n.Content, textNode(pairs[i].(string)), val)
		}
	}
	return n
}

// memberNode returns what a block has under a name. If that is nothing, it adds an empty node of this kind.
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
