package config

import (
	"bytes"

	"roost/internal/format/textfile"
)

// normalizeText removes artifacts of saving or copying a text: UTF-16 encoding, CR line endings and
// Markdown code fences. It preserves line numbers.
func normalizeText(text []byte) []byte {
	text = fromUTF16(text, MaxFile)
	if len(text) <= MaxFile && bytes.IndexByte(text, '\n') < 0 { // classic Mac OS line endings
		text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	}
	return dropCodeFence(text)
}

// codeFence delimits a code block in Markdown.
const codeFence = "```"

// dropCodeFence blanks the code fence lines around a text that was pasted from a web page or chat.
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

// fromUTF16 converts text to UTF-8 if it is UTF-16. Text longer than limit is returned unchanged,
// so that it is still too long.
func fromUTF16(text []byte, limit int) []byte {
	if len(text) > limit {
		return text
	}
	return textfile.FromUTF16(text)
}
