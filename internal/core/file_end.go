package core

import "bytes"

// FileEnd describes the end of a text file, so that a version whose writer has failed midway can be recognized.
type FileEnd struct {
	Lines   int    // the number of line breaks up to the end of Last
	Last    string // the last line that is not blank, without its line break
	Repeats int    // the number of lines that equal Last
}

// EndOf returns the end of a text in UTF-8.
func EndOf(text []byte) FileEnd {
	text = bytes.TrimRight(text, " \t\r\n")
	last := string(text[bytes.LastIndexByte(text, '\n')+1:])
	return FileEnd{Lines: bytes.Count(text, []byte("\n")), Last: last, Repeats: countLines(text, last)}
}

// IsCutOffIn reports whether text has fewer lines than the file had, and has lost its last line. A last line that is only edited,
// such as a list of nodes, is not lost.
func (e FileEnd) IsCutOffIn(text []byte) bool {
	now := EndOf(text)
	return now.Lines < e.Lines && now.Last != e.Last && countLines(text, e.Last) < e.Repeats
}

func countLines(text []byte, want string) (count int) {
	for line := range bytes.Lines(text) {
		if string(bytes.TrimRight(line, " \t\r\n")) == want {
			count++
		}
	}
	return count
}
