package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
	"go.yaml.in/yaml/v4/plugin/loaderlimits"

	"roost/internal/format/textfile"
)

const (
	// maxDepth limits YAML nesting. The format itself needs six levels.
	maxDepth = 64
	// maxMarks limits the number of value separators, because the YAML library needs a few hundred
	// bytes per value.
	maxMarks = 1_000_000
)

// load parses text as a single YAML document and returns its root. On failure it adds a diagnostic
// and returns nil.
func (d *decoder) load(text []byte) *yaml.Node {
	l := d.newLoader(text)
	if l == nil {
		return nil
	}
	var doc, next yaml.Node
	if err := l.Load(&doc); err == io.EOF || (err == nil && (len(doc.Content) != 1 || doc.Content[0].ShortTag() == "!!null")) {
		d.add(Diagnostic{Code: CodeMissing, File: d.file, Message: "the file is empty", Fix: `it needs at least a pool, as in "pools: { fn: { nodes: [ \"10.0.0.11:8080\" ] } }"`})
		return nil
	} else if err != nil {
		d.syntax(err)
		return nil
	}
	if err := l.Load(&next); err == nil {
		d.add(Diagnostic{Code: CodeYAML, File: d.file, Line: next.Line, Col: next.Column, Message: "a second YAML document begins here",
			Fix: "a configuration must be one document; remove the ---"})
		return nil
	} else if err != io.EOF {
		d.syntax(err)
		return nil
	}
	return doc.Content[0]
}

// loadAll returns the non-empty YAML documents in text, or nil on error.
func (d *decoder) loadAll(text []byte) (roots []*yaml.Node) {
	for l := d.newLoader(text); l != nil; {
		var doc yaml.Node
		if err := l.Load(&doc); err == io.EOF {
			return roots
		} else if err != nil {
			d.syntax(err)
			break
		}
		if len(doc.Content) == 1 && doc.Content[0].ShortTag() != "!!null" {
			roots = append(roots, doc.Content[0])
		}
	}
	return nil
}

// newLoader returns a YAML loader for file, or nil on error.
func (d *decoder) newLoader(file []byte) *yaml.Loader {
	text, ok := d.decodeText(file)
	if !ok || !d.checkText(text) {
		return nil
	}
	l, err := yaml.NewLoader(bytes.NewReader(text), yaml.WithPlugin(loaderlimits.New(loaderlimits.DepthValue(maxDepth), loaderlimits.AliasNone())))
	if err != nil {
		d.syntax(err)
		return nil
	}
	return l
}

// noteFiles starts recording the files and directories that the configuration refers to, whether or
// not they exist. They may be created after the configuration, which should then be loaded again.
// An existing file that is only passed to stat is not recorded: it is a log, which changes with
// every request.
func (d *decoder) noteFiles() *[]string {
	var named []string
	read := d.read
	readLarge := d.readLarge
	stat := d.stat
	d.readLarge = func(path string) ([]byte, error) { named = append(named, path); return readLarge(path) }
	d.read = func(path string) ([]byte, error) { named = append(named, path); return read(path) }
	d.stat = func(path string) (fs.FileInfo, error) {
		info, err := stat(path)
		if err != nil || info.IsDir() {
			named = append(named, path)
		}
		return info, err
	}
	return &named
}

// decodeText converts file to UTF-8, and keeps its lines for diagnostics.
func (d *decoder) decodeText(file []byte) (text []byte, ok bool) {
	if len(file) > MaxFile {
		d.add(Diagnostic{Code: CodeTooLarge, File: d.file, Message: fmt.Sprintf("the file is larger than %d MiB", MaxFile>>20)})
		return nil, false
	}
	d.lines = strings.Split(string(textfile.Convert(file)), "\n")
	for i, l := range d.lines {
		d.lines[i] = strings.TrimSuffix(l, "\r")
	}
	text, err := textfile.Decode(file)
	if e, ok := errors.AsType[*textfile.Error](err); ok {
		d.add(Diagnostic{Code: CodeEncoding, File: d.file, Line: e.Line, Col: e.Column, Message: e.Cause, Fix: e.Fix})
	}
	return text, err == nil
}

// checkText reports whether text is acceptable. It rejects text that has too many values, is not
// UTF-8, or has characters that programs split into lines differently.
func (d *decoder) checkText(text []byte) bool {
	marks := 0
	line := 1
	col := 1
	for i := 0; i < len(text); {
		r, size := utf8.DecodeRune(text[i:])
		if why := forbiddenRuneReason(r, size, text[i:]); why != "" {
			d.add(Diagnostic{Code: CodeEncoding, File: d.file, Line: line, Col: col, Message: why})
			return false
		}
		i += size
		col++
		if r == '\n' || r == ',' || r == '[' || r == '{' || r == ':' {
			marks++
		}
		if r == '\n' {
			line = line + 1
			col = 1
		}
	}
	if marks > maxMarks {
		d.add(Diagnostic{Code: CodeTooLarge, File: d.file, Message: "the file has too many values"})
		return false
	}
	return true
}

// forbiddenRuneReason returns the reason why r is not allowed in a configuration, or "" if it is
// allowed.
func forbiddenRuneReason(r rune, size int, text []byte) string {
	switch {
	case ' ' <= r && r <= '~':
	case r == utf8.RuneError && size == 1:
		return fmt.Sprintf("the byte %#02x is not UTF-8; save the file as UTF-8", text[0])
	case r == '\r' && !bytes.HasPrefix(text, []byte("\r\n")):
		return "a lone carriage return is an ambiguous line ending; use line feeds"
	case r == 0x85 || r == 0x2028 || r == 0x2029:
		return fmt.Sprintf("the character %U is an ambiguous line ending; remove it", r)
	case (r < ' ' && r != '\t' && r != '\n' && r != '\r') || (0x7f <= r && r <= 0x9f) || r == 0xfffe || r == 0xffff:
		return fmt.Sprintf("the control character %U is not allowed in YAML; remove it", r)
	}
	return ""
}

// syntax reports a YAML syntax error. The parser stops at the first one.
func (d *decoder) syntax(err error) {
	g := Diagnostic{Code: CodeSyntax, File: d.file, Message: "invalid YAML: " + err.Error()}
	if le, ok := errors.AsType[*yaml.LoadError](err); ok {
		g.Message = "invalid YAML: " + le.Message
		mark := le.Mark
		if mark.Line == 0 {
			mark = le.ContextMark
		}
		if le.ContextMsg != "" && mark != le.ContextMark && le.ContextMark.Line > 0 {
			g.Message += fmt.Sprintf(" (%s that began in line %d)", le.ContextMsg, le.ContextMark.Line)
			if mark.Line >= len(d.lines) { // at the end of the text, the construct's start is more useful
				mark = le.ContextMark
			}
		}
		g.Line = min(mark.Line, len(d.lines))
		g.Col = mark.Column
	}
	if d.lookalikeBefore(g.Line) {
		return
	}
	if g.Line > 0 {
		g.Col = min(g.Col, utf8.RuneCountInString(d.lines[g.Line-1])+1)
		g.Fix = syntaxFix(d.lines[g.Line-1], g.Col, g.Message)
	}
	d.add(g)
}

// syntaxFix guesses a fix from the source line and the parser's message.
func syntaxFix(line string, col int, message string) string {
	indent := line[:len(line)-len(strings.TrimLeft(line, " \t"))]
	rest := []rune(line)[min(max(col-1, 0), utf8.RuneCountInString(line)):]
	switch {
	case strings.Contains(message, "quoted scalar") && strings.Contains(message, "end of stream"):
		return "close the quote"
	case strings.Contains(indent, "\t"):
		return "indent with spaces, not tabs"
	case len(rest) > 0 && strings.ContainsRune("@`%&*!|>", rest[0]):
		return fmt.Sprintf("a string that begins with %c needs quotes", rest[0])
	case strings.Contains(line, "{"):
		return `strings with braces need quotes, as in "{app}/{fn}"`
	case strings.Count(line, ": ") > 1:
		return `a string that contains ": " needs quotes`
	case strings.Contains(message, "expected key"):
		return "align this line with the first entry of its block"
	}
	return ""
}
