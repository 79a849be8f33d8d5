package config

import (
	"bytes"
	"encoding/binary"
	"unicode/utf16"
	"unicode/utf8"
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

// fromUTF16 makes UTF-8 of a text that an editor or shell of Windows saved as UTF-16, with a byte order mark or without
// (YAML 1.2.2, 5.2). What is none, or broken, stays as it is.
func fromUTF16(text []byte, most int) []byte {
	if len(text) < 2 || len(text)%2 != 0 || len(text) > most {
		return text
	}
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(text, []byte("\xff\xfe")) || text[0] != 0 && text[1] == 0:
		order = binary.LittleEndian
	case bytes.HasPrefix(text, []byte("\xfe\xff")) || text[0] == 0 && text[1] != 0:
		order = binary.BigEndian
	default:
		return text
	}
	out := make([]byte, 0, len(text)/2)
	for i := 0; i < len(text); i += 2 {
		r := rune(order.Uint16(text[i:]))
		if utf16.IsSurrogate(r) && i+2 < len(text) {
			i += 2
			r = utf16.DecodeRune(r, rune(order.Uint16(text[i:])))
		}
		if r == utf8.RuneError || utf16.IsSurrogate(r) {
			return text
		}
		out = utf8.AppendRune(out, r)
	}
	return out
}
