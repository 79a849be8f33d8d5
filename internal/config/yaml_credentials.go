package config

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// A file may hold a credential as plain text, in a header, a parameter, or a service's command or environment. The effective
// configuration shows a variable in its place, so that loading a saved copy fails with a clear error.

// These expressions find a name and its value inside a text.
var (
	assignment  = regexp.MustCompile(`([\w.-]+)=("[^"]*"|'[^']*'|[^\s&;]+)`)
	spacedFlag  = regexp.MustCompile(`\s(--?[\w.-]+) +("[^"]*"|'[^']*'|[^\s-]\S*)`)
	urlPassword = regexp.MustCompile(`(://[^/@:\s]*):([^/\s]+)@`)
)

var (
	flagName    = regexp.MustCompile(`^--?[\w.-]+$`)
	authScheme  = regexp.MustCompile(`^(?i:Basic|Bearer|Token) +`)
	indirection = regexp.MustCompile(`^(\{[^{}"]+\}|"?\$[A-Z_]+"?)$`) // to a part of the request, or to a shell's variable
)

// credentialHider replaces the credentials in an effective configuration with variables.
type credentialHider struct {
	inUse  core.Variables // of the file
	hidden core.Variables
	number int      // of the last variable
	path   []string // of the current node, with "" for a list item
}

// hideCredentials replaces the credentials in root with variables that are not in use, and returns those.
func hideCredentials(root *yaml.Node, inUse core.Variables) core.Variables {
	h := credentialHider{inUse: inUse}
	h.walk(root)
	return h.hidden
}

func (h *credentialHider) walk(n *yaml.Node) {
	if depth := len(h.path); depth > 2 { // the second level has the names of pools and services
		switch h.path[depth-1] {
		case "request_headers", "headers", "query", "json", "environment":
			h.hideByName(n)
			return
		case "command":
			h.hideArguments(n)
			return
		case "probe", "rewrite":
			eachScalar(n, h.hideParts)
			return
		}
	}
	for i, child := range n.Content {
		name := ""
		if n.Kind == yaml.MappingNode {
			if i%2 == 0 {
				continue
			}
			name = n.Content[i-1].Value
		}
		h.path = append(h.path, name)
		h.walk(child)
		h.path = h.path[:len(h.path)-1]
	}
}

// hideByName hides the values of a mapping whose names suggest a credential, and the credentials inside its other values.
func (h *credentialHider) hideByName(n *yaml.Node) {
	if n.Kind != yaml.MappingNode {
		return
	}
	for entry := range slices.Chunk(n.Content, 2) {
		if route.IsSecretName(entry[0].Value) {
			eachScalar(entry[1], h.hideValue)
		}
		eachScalar(entry[1], h.hideParts)
	}
}

// hideArguments hides the credentials in a command, which is a list of words or one text.
func (h *credentialHider) hideArguments(n *yaml.Node) {
	isSecretFlag := func(word string) bool { return flagName.MatchString(word) && route.IsSecretName(word) }
	for i, word := range n.Content {
		name, text, hasValue := strings.Cut(word.Value, "=")
		switch {
		case hasValue && isSecretFlag(name):
			word.Value = name + "=" + h.variableFor(text)
		case i > 0 && isSecretFlag(n.Content[i-1].Value) && !strings.HasPrefix(word.Value, "-"):
			h.hideValue(word)
		}
	}
	eachScalar(n, h.hideParts)
}

// hideValue hides all of a scalar, except for a scheme such as Bearer.
func (h *credentialHider) hideValue(n *yaml.Node) {
	scheme := authScheme.FindString(n.Value)
	if text := scheme + h.variableFor(n.Value[len(scheme):]); text != n.Value {
		*n = yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text, LineComment: n.LineComment}
	}
}

// hideParts hides the passwords of URLs in a scalar, and the values of parameters and flags whose names suggest a credential.
func (h *credentialHider) hideParts(n *yaml.Node) {
	for _, re := range []*regexp.Regexp{urlPassword, assignment, spacedFlag} {
		for _, at := range slices.Backward(re.FindAllStringSubmatchIndex(n.Value, -1)) {
			name := n.Value[at[2]:at[3]]
			if re == urlPassword || route.IsSecretName(name) {
				n.Value = n.Value[:at[4]] + h.variableFor(n.Value[at[4]:at[5]]) + n.Value[at[5]:]
			}
		}
	}
}

// variableFor returns a new variable for an effective text, or the text itself if it is no credential.
func (h *credentialHider) variableFor(text string) string {
	hasVariable := strings.Contains(strings.ReplaceAll(text, "$${", ""), "${")
	if hasVariable || isOneOf(lowerASCII(text), "", "true", "false") || indirection.MatchString(text) {
		return text
	}
	v := core.Variable{Name: h.nextName(), Value: core.Secret(strings.ReplaceAll(text, "$${", "${")), Setting: strings.Join(h.path, ".")}
	h.hidden = append(h.hidden, v)
	return "${" + v.Name + "}"
}

func (h *credentialHider) nextName() string {
	for {
		h.number++
		name := fmt.Sprint("HIDDEN_", h.number)
		if !slices.ContainsFunc(h.inUse, func(v core.Variable) bool { return v.Name == name }) {
			return name
		}
	}
}
