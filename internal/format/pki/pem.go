package pki

import (
	"bytes"
	"encoding/pem"
	"fmt"
	"regexp"
	"strings"
)

const pemBegin = "-----BEGIN "

// marker matches the BEGIN or END line of a block (RFC 7468, 2), even if an editor has changed its
// case or replaced its hyphens with dashes. Such a line has no word before the marker, unlike the subject
// "Backend Certificate - Prod" that OpenSSL writes above a block.
var marker = regexp.MustCompile(`-----(BEGIN|END) |(?i)^[^\pL\pN]*(BEGIN|END) [A-Z0-9 ]*(CERTIFICATE|KEY|CRL) *[-\x{2013}\x{2014}\x{FFFD}]`)

// intactMarker matches a line that is a valid BEGIN or END line.
var intactMarker = regexp.MustCompile(`^-----(BEGIN|END) [^-]+-----\s*$`)

// pemBlocks parses the PEM blocks in text.
func pemBlocks(text []byte) (blocks []Block, err error) {
	line := 1
	for {
		b, rest := pem.Decode(text)
		if b == nil {
			break
		}
		read := text[:len(text)-len(rest)]
		skipped := read[:bytes.LastIndex(read, []byte(pemBegin))]
		if err := checkSkipped(skipped, line); err != nil {
			return nil, err
		}
		blocks = append(blocks, Block{
			Line:      line + bytes.Count(skipped, []byte("\n")),
			Label:     strings.ToUpper(b.Type),
			DER:       b.Bytes,
			encrypted: strings.Contains(b.Headers["Proc-Type"], "ENCRYPTED"),
		})
		line += bytes.Count(read, []byte("\n"))
		text = rest
	}
	if err := checkSkipped(text, line); err != nil {
		return nil, err
	}
	return blocks, nil
}

// checkSkipped returns an error if text, which pem.Decode has skipped, holds a damaged block. Such a
// block could be an intermediate certificate or a revocation list. line is the number of the first
// line of text.
func checkSkipped(text []byte, line int) error {
	const ownLines = "put -----BEGIN ...----- and -----END ...----- on lines of their own, with five hyphens on each side and no indentation"
	damaged := 0 // the first line that has an intact marker
	for l := range bytes.Lines(text) {
		switch {
		case bytes.HasPrefix(bytes.TrimSpace(l), []byte("#")) || !marker.Match(l):
		case bytes.Contains(l, []byte("-----"+pemBegin)) && bytes.HasPrefix(l, []byte("-----END ")):
			return fmt.Errorf("line %d of the file: a PEM block begins in the line where another ends, as after joining files without a final newline; add a line break before -----BEGIN", line)
		case !intactMarker.Match(l):
			return fmt.Errorf("line %d of the file: the BEGIN or END line of a PEM block is malformed; %s", line, ownLines)
		case damaged == 0:
			damaged = line
		}
		line++
	}
	if damaged > 0 {
		return fmt.Errorf("line %d of the file: this PEM block is damaged or cut off; copy it again, with its BEGIN and END lines", damaged)
	}
	return nil
}
