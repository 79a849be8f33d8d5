package config

import (
	"bytes"
	"encoding/json"
	"regexp"
	"strings"
)

// Schema returns a JSON Schema for the configuration file, so that editors can complete, explain
// and check settings. It accepts every file that Parse accepts. It rejects unknown and missing
// settings and many wrong values, but has none of the checks that compare settings or read files.
func Schema() []byte {
	all := collectDeclarations()
	root := all.valueSchema("", "a block of settings")
	root.Dialect = "http://json-schema.org/draft-07/schema#"
	root.Title = "Roost configuration"
	root.Definitions = map[string]*jsonSchema{}
	for _, s := range all.settings {
		root.Definitions[definitionName(s.name)] = all.settingSchema(s)
	}
	var text bytes.Buffer
	enc := json.NewEncoder(&text)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	if err := enc.Encode(root); err != nil {
		panic("config: encode the schema: " + err.Error()) // cannot happen for strings and valid numbers
	}
	return text.Bytes()
}

// jsonSchema has the keywords that Schema uses. Markdown and ErrorMessage are extensions of
// yaml-language-server, which other validators ignore.
type jsonSchema struct {
	Dialect      string `json:"$schema,omitempty"`
	Ref          string `json:"$ref,omitempty"`
	Title        string `json:"title,omitempty"`
	Description  string `json:"description,omitempty"`
	Markdown     string `json:"markdownDescription,omitempty"`
	Default      any    `json:"default,omitempty"`
	Examples     []any  `json:"examples,omitempty"`
	ErrorMessage string `json:"errorMessage,omitempty"`

	Type    []string `json:"type,omitempty"`
	Enum    []any    `json:"enum,omitempty"`
	Pattern string   `json:"pattern,omitempty"`
	Minimum *int64   `json:"minimum,omitempty"`
	Maximum *int64   `json:"maximum,omitempty"`

	Items                *jsonSchema            `json:"items,omitempty"`
	Properties           map[string]*jsonSchema `json:"properties,omitempty"`
	PatternProperties    map[string]*jsonSchema `json:"patternProperties,omitempty"`
	AdditionalProperties any                    `json:"additionalProperties,omitempty"` // false, or a schema
	PropertyNames        *jsonSchema            `json:"propertyNames,omitempty"`
	Required             []string               `json:"required,omitempty"`

	AllOf []*jsonSchema `json:"allOf,omitempty"`
	AnyOf []*jsonSchema `json:"anyOf,omitempty"`
	Not   *jsonSchema   `json:"not,omitempty"`
	If    *jsonSchema   `json:"if,omitempty"`
	Then  *jsonSchema   `json:"then,omitempty"`

	Definitions map[string]*jsonSchema `json:"definitions,omitempty"`
}

// when adds a rule that applies only to values that match condition.
func (s *jsonSchema) when(condition, rule *jsonSchema) {
	s.AllOf = append(s.AllOf, &jsonSchema{If: condition, Then: rule})
}

// definitionName returns the name of a setting's definition. Brackets are not valid in a $ref.
func definitionName(path string) string { return strings.ReplaceAll(path, "[]", "") }

// settingSchema returns the definition of a setting that is named by its full path.
func (c *declarations) settingSchema(s setting) *jsonSchema {
	schema := c.valueSchema(s.name, s.kind)
	schema.Description = describeSetting(s)
	schema.Markdown = schema.Description
	if s.def != "" {
		schema.Default = jsonScalar(s.def)
	}
	// This anyOf accepts everything. Without it, yaml-language-server completes the name of a setting
	// that has no type without a colon, and inserts a sole example as if it were the default.
	schema.AnyOf = []*jsonSchema{{Examples: suggestedValues(s)}}
	c.restrictScalar(schema, s)
	return schema
}

// markdownLink matches a link, and captures its text and its target.
var markdownLink = regexp.MustCompile(`\[([^]]+)\]\(([^)]+)\)`)

// describeSetting returns the text that an editor shows for a setting. Links into the manual become
// plain text, because an editor cannot resolve them.
func describeSetting(s setting) string {
	doc := markdownLink.ReplaceAllStringFunc(s.doc, func(link string) string {
		m := markdownLink.FindStringSubmatch(link)
		text := m[1]
		target := m[2]
		switch {
		case strings.Contains(target, "://"):
			return link
		case strings.HasPrefix(target, text):
			return target
		}
		return text + " (" + target + ")"
	})
	doc += "\n\nValue: " + s.kind + "."
	if s.def != "" {
		doc += " Default: `" + s.def + "`."
	}
	return doc
}

// valueSchema returns the schema for the shape at path. kind describes the value in error messages.
//
// All forms of a value share one schema, since each keyword applies to only one JSON type. With a
// branch for each form, an editor could report a misspelled setting as a mismatch of the whole block.
func (c *declarations) valueSchema(path, kind string) *jsonSchema {
	sh := c.shapes[path]
	if sh == nil {
		return &jsonSchema{}
	}
	if sh.sameAs != "" {
		return c.valueSchema(sh.sameAs, kind)
	}
	schema := c.mappingSchema(path)
	scalar := sh.scalar
	switch {
	case sh.repeated:
		schema.Items = c.mappingSchema(path)
	case sh.items != "":
		item := c.shapes[sh.items]
		if sh.single {
			schema = c.mappingSchema(sh.items)
		}
		schema.Items = c.valueSchema(sh.items, "")
		scalar = item == nil || item.scalar // also without oneOrMore, as for nodes and commands
	}
	restrictTypes(schema, scalar, kind)
	return schema
}

// mappingSchema returns the keywords for the members of the mapping at path, if it can be one.
func (c *declarations) mappingSchema(path string) *jsonSchema {
	sh := c.shapes[path]
	switch {
	case sh != nil && sh.entries != "":
		return &jsonSchema{AdditionalProperties: c.valueSchema(sh.entries, "")}
	case sh != nil && sh.settings != nil:
		return blockSchema(path, sh.settings)
	}
	return &jsonSchema{}
}

// blockSchema returns the keywords for the block of settings at path.
func blockSchema(path string, settings []setting) *jsonSchema {
	block := &jsonSchema{Properties: map[string]*jsonSchema{}, AdditionalProperties: false}
	bySpelling := map[string]*jsonSchema{}
	var names, patterns []string
	for _, s := range settings {
		ref := &jsonSchema{Ref: "#/definitions/" + definitionName(join(path, s.name))}
		pattern := namePattern(s)
		block.Properties[s.name] = ref
		bySpelling[pattern] = ref
		names = append(names, s.name)
		patterns = append(patterns, pattern)
		if s.required { // in any spelling
			block.when(&jsonSchema{PropertyNames: &jsonSchema{Not: &jsonSchema{Pattern: pattern}}}, &jsonSchema{Required: []string{s.name}})
		}
	}
	block.PatternProperties = map[string]*jsonSchema{strings.Join(patterns, "|"): {}}
	// The patterns match the usual names too. If they always applied, each level of nesting would
	// double the work of a validator, and the errors that it reports.
	usualNames := &jsonSchema{PropertyNames: &jsonSchema{Pattern: "^(" + strings.Join(names, "|") + ")$"}}
	block.when(&jsonSchema{Not: usualNames}, &jsonSchema{PatternProperties: bySpelling})
	return block
}

// restrictTypes rejects the JSON types for which schema has no keywords. Null stays valid, because
// it often stands for an empty block or list.
func restrictTypes(schema *jsonSchema, scalar bool, kind string) {
	var accepted, rejected []string
	add := func(ok bool, name string) {
		if ok {
			accepted = append(accepted, name)
		} else {
			rejected = append(rejected, name)
		}
	}
	add(schema.AdditionalProperties != nil, "object")
	add(schema.Items != nil, "array")
	switch {
	case !scalar:
		schema.Type = append(accepted, "null")
	case len(rejected) > 0:
		// With a plain type keyword, editors would suggest true, false and null for every setting.
		then := &jsonSchema{Type: append(accepted, "string", "number", "boolean"), ErrorMessage: expected(kind)}
		schema.when(&jsonSchema{Type: rejected}, then)
	}
}

// expected returns the error message for a value that is not of the given kind, which may be "".
func expected(kind string) string {
	if kind == "" {
		return ""
	}
	return "Expected: " + kind + "."
}
