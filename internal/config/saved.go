package config

import (
	"bytes"

	"roost/internal/format/textfile"
)

// cleanSaved undoes what programs do to a text that they save or copy, and what has no meaning in it. Lines stay where they are.
func cleanSaved(text []byte) []byte {
	text = fromUTF16(text, MaxFile)
	if len(text) <= MaxFile && bytes.IndexByte(text, '\n') < 0 { // as old programs for the Mac end lines
		text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	}
	return dropCodeFence(text)
}

// codeFence begins and ends a block of code in Markdown.
const codeFence = "```"

// dropCodeFence empties the lines around a text that was copied from a page or a chat together with them.
func dropCodeFence(text []byte) []byte {
	first, rest, ok := bytes.Cut(text, []byte("\n"))
	if !ok || !bytes.HasPrefix(first, []byte(codeFence)) {
		return text
	}
	rest, ok = bytes.CutSuffix(bytes.TrimRight(rest, spaces), []byte("\n"+codeFence))
	if !ok {
		return text
	}
	return append(append([]byte("\n"), rest...), '\n')
}

// fromUTF16 converts text to UTF-8 if it is UTF-16. Text longer than limit is returned unchanged, so that it is still too long.
func fromUTF16(text []byte, limit int) []byte {
	if len(text) > limit {
		return text
	}
	return textfile.FromUTF16(text)
}
