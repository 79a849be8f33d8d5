package pki

import (
	"bytes"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// MaxFile is the maximum size of a certificate or key file in bytes. A system's full CA bundle is
// about a tenth of that.
const MaxFile = 4 << 20

// Block is one object in a certificate or key file.
type Block struct {
	Line      int    // first line; 0 if the file has no lines
	Label     string // PEM label, such as CERTIFICATE; "" in a binary file
	DER       []byte
	encrypted bool // a header marks it as password-protected (RFC 1421, 4.6.1.1)
}

// marker matches the BEGIN or END line of a block (RFC 7468, 2). For known labels it also tolerates
// typing errors, such as a missing hyphen.
var marker = regexp.MustCompile(`-----(BEGIN|END) ([^-]+)-----|` +
	`(?i:-{2,} *(BEGIN|END) +((?:[A-Z0-9]+ +)*(?:CERTIFICATE|KEY|PARAMETERS|REQUEST|CRL|PKCS7|CMS)) *-{2,5})`)

// Blocks parses a certificate or key file. It accepts PEM, DER, or a concatenation of both. PEM may
// be in any text encoding, indented, on one line, or concatenated without a newline.
//
// Every BEGIN line yields either a block or an error with its line number. Lines that start with #
// and text between blocks are ignored. Errors quote nothing from the file except block labels.
func Blocks(file []byte) ([]Block, error) {
	blocks, err := splitBlocks(file)
	if len(blocks) > 0 || err != nil {
		return blocks, err
	}
	// Kubernetes shows secrets in base64, and some issuers publish keys without BEGIN and END
	// lines.
	if inner, ok := FromBase64(ASCII(file)); ok {
		if blocks, err = splitBlocks(inner); len(blocks) > 0 && err == nil {
			for i := range blocks {
				blocks[i].Line = 0
			}
			return blocks, nil
		}
	}
	return nil, errNoBlocks(file)
}

// errNoBlocks returns the error for a file without any block. It names the file's format if it
// recognizes it.
func errNoBlocks(file []byte) error {
	text := bytes.TrimSpace(ASCII(file))
	switch {
	case len(text) == 0:
		return ErrEmpty
	case bytes.HasPrefix(file, []byte("\x30\x80\x02\x01\x03")):
		return fmt.Errorf("it is %s", pkcs12)
	case bytes.HasPrefix(file, []byte("\x30\x80\x06")):
		return fmt.Errorf("it is %s", pkcs7)
	case len(file) > 1 && file[0] == sequence && file[1] > 0x80:
		return errors.New("it is binary (DER), and damaged or cut off")
	case bytes.HasPrefix(file, []byte("\xfe\xed\xfe\xed")):
		return errors.New("it is a Java keystore; convert it to PKCS #12 with keytool -importkeystore, then to PEM with openssl pkcs12 -nodes")
	case bytes.HasPrefix(text, []byte("ssh-")), bytes.HasPrefix(text, []byte("ecdsa-")):
		return errors.New("it is an SSH key; convert it to PEM with ssh-keygen -e -m PKCS8")
	}
	return errUnknownFormat
}

var errUnknownFormat = errors.New("it contains neither PEM (-----BEGIN ...) nor DER")

// splitBlocks parses the DER blocks of a file and the PEM text between them.
func splitBlocks(file []byte) (blocks []Block, err error) {
	line := 1
	for len(file) > 0 {
		text := file
		der := []byte(nil)
		for i := 0; i < len(file); i++ {
			next := bytes.IndexByte(file[i:], sequence)
			if next < 0 {
				break
			}
			if i += next; i == 0 || (i+1 < len(file) && file[i+1] > 0x80) { // in text, no such byte follows a '0'
				if der = derSequence(file[i:]); der != nil {
					text = file[:i]
					break
				}
			}
		}
		found, lines, err := pemBlocks(ASCII([]byte(dashes.Replace(string(text)))), line)
		if err != nil {
			return nil, err
		}
		blocks = append(blocks, found...)
		line = line + lines
		if der != nil {
			b := Block{DER: der}
			if len(blocks) > 0 {
				b.Line = line
			}
			blocks = append(blocks, b)
		}
		file = file[len(text)+len(der):]
	}
	return blocks, nil
}

// dashes restores hyphens that word processors turned into dashes, in UTF-8, UTF-16 of either byte
// order, and Windows-1252.
var dashes = strings.NewReplacer("\u2013", "--", "\u2014", "--", "\x13\x20", "--", "\x14\x20", "--", "\x20\x13", "--", "\x20\x14", "--", "\x96", "--", "\x97", "--")

// sequence is the DER SEQUENCE tag, the first byte of every DER object that this package reads.
const sequence = 0x30

// derSequence returns the DER sequence at the start of b, or nil if there is none. The sequence
// must itself start with binary data, so that text is not mistaken for DER.
func derSequence(b []byte) []byte {
	var outer, inner asn1.RawValue
	rest, err := asn1.Unmarshal(b, &outer)
	if err != nil || outer.Tag != asn1.TagSequence || !outer.IsCompound {
		return nil
	}
	if _, err := asn1.Unmarshal(outer.Bytes, &inner); err != nil || isText(outer.FullBytes[:min(len(outer.FullBytes), 16)]) {
		return nil
	}
	return b[:len(b)-len(rest)]
}

// pemBlocks parses the PEM blocks in text, whose first line has the number line. It also returns
// the number of lines.
func pemBlocks(text []byte, line int) (blocks []Block, lines int, err error) {
	var open *Block
	var body []byte // base64 contents of the open block
	for first := line; len(text) > 0; line++ {
		var l []byte
		l, text = nextLine(text)
		lines = line - first + 1
		if bytes.HasPrefix(bytes.TrimLeft(l, " \t"), []byte("#")) {
			continue
		}
		for len(l) > 0 {
			var at []int
			if bytes.Contains(l, []byte("--")) {
				at = marker.FindSubmatchIndex(l)
			}
			inside := l
			if at != nil {
				inside = l[:at[0]]
			}
			if open != nil {
				var ok bool
				if body, ok = open.appendBase64(body, inside); !ok {
					return nil, 0, fmt.Errorf("line %d of the file is damaged: it is not valid inside the %s that begins in line %d", line, open.Label, open.Line)
				}
			}
			if at == nil {
				break
			}
			if at[2] < 0 { // marker's second, lenient form matched
				at = append(at[:2], at[6:]...)
			}
			begins := l[at[2]]|0x20 == 'b'
			label := strings.ToUpper(string(l[at[4]:at[5]]))
			if l = l[at[1]:]; len(bytes.Trim(l, "- \t")) == 0 {
				l = nil // ignore extra hyphens
			}
			switch {
			case begins && open != nil:
				return nil, 0, fmt.Errorf("line %d of the file: BEGIN %s has no END before the next one begins in line %d: it was cut off, or a line is damaged", open.Line, open.Label, line)
			case begins:
				open = &Block{Line: line, Label: label}
				body = nil
			case open == nil:
				return nil, 0, fmt.Errorf("line %d of the file: END %s has no BEGIN before it: the beginning is missing, or damaged", line, label)
			default:
				var ok bool
				open.DER, ok = FromBase64(body)
				if !ok && len(body) > 0 {
					return nil, 0, fmt.Errorf("line %d of the file: characters are missing in this %s", open.Line, open.Label)
				}
				blocks = append(blocks, *open)
				open = nil
			}
		}
	}
	if open != nil {
		return nil, 0, fmt.Errorf("line %d of the file: BEGIN %s has no END: the file was cut off, or a line is damaged", open.Line, open.Label)
	}
	return blocks, lines, nil
}

// appendBase64 appends the base64 characters of a line inside a block to body. ok is false if the
// line has an invalid character.
func (b *Block) appendBase64(body, line []byte) (_ []byte, ok bool) {
	if bytes.IndexByte(line, ':') >= 0 {
		b.encrypted = b.encrypted || bytes.Contains(line, []byte("ENCRYPTED"))
		return body, true
	}
	for i := 0; i < len(line); i++ {
		switch c := line[i]; {
		case c <= ' ':
		// An escaped newline, as in JSON and environment variables.
		case c == '\\' && i+1 < len(line) && (line[i+1] == 'n' || line[i+1] == 'r'):
			i++
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '+', c == '/', c == '=':
			body = append(body, c)
		default:
			return body, false
		}
	}
	return body, true
}

// kind describes the contents of a block, in words for error messages.
type kind string

const (
	certificate  kind = "a certificate"
	privateKey   kind = "a private key"
	encryptedKey kind = "an encrypted private key (decrypt it with openssl pkey -in FILE -out NEW)"
	publicKey    kind = "a public key"
	request      kind = "a certificate request (send it to a CA to get a certificate)"
	revocations  kind = "a certificate revocation list"
	parameters   kind = "key parameters"
	sshKey       kind = "an OpenSSH key (convert it with ssh-keygen -p -m PEM)"
	pgpKey       kind = "a PGP key"
	pkcs7        kind = "PKCS #7 (convert it to PEM with openssl pkcs7 -print_certs)"
	pkcs12       kind = "PKCS #12 (.pfx, .p12; convert it to PEM with openssl pkcs12 -nodes)"
	ocspReply    kind = "an OCSP response"
	unknown      kind = "something else"
)

// kind classifies the block by its label, or by its contents if the label is not recognized.
func (b *Block) kind() kind {
	has := func(word string) bool { return strings.Contains(b.Label, word) }
	switch {
	case b.encrypted || has("ENCRYPTED"):
		return encryptedKey
	case has("REQUEST"):
		return request
	case has("PGP"):
		return pgpKey
	case has("SSH"):
		return sshKey
	case (has("PKCS") && has("7")) || b.Label == "CMS":
		return pkcs7
	case has("CRL"):
		return revocations
	case has("PARAMETERS"):
		return parameters
	case has("PRIVATE KEY"):
		return privateKey
	case has("PUBLIC KEY"):
		return publicKey
	case has("CERTIFICATE") && !has("ATTRIBUTE"):
		return certificate
	}
	return kindOf(b.DER)
}

func kindOf(der []byte) kind {
	if _, err := x509.ParseCertificate(der); err == nil {
		return certificate
	}
	if _, err := parsePrivateKey(der); err == nil {
		return privateKey
	}
	if _, err := parsePublicKey(der); err == nil {
		return publicKey
	}
	if _, err := x509.ParseCertificateRequest(der); err == nil {
		return request
	}
	if _, err := parseRevocationList(der); err == nil {
		return revocations
	}
	var store struct {
		Version int
		Safe    asn1.RawValue
		MAC     asn1.RawValue `asn1:"optional"`
	}
	if _, err := asn1.Unmarshal(der, &store); err == nil && store.Version == 3 {
		return pkcs12
	}
	var signed struct {
		Type asn1.ObjectIdentifier
		Data asn1.RawValue
	}
	if _, err := asn1.Unmarshal(der, &signed); err == nil && strings.HasPrefix(signed.Type.String(), "1.2.840.113549.1.7.") {
		return pkcs7
	}
	var locked struct {
		Algorithm struct {
			ID         asn1.ObjectIdentifier
			Parameters asn1.RawValue `asn1:"optional"`
		}
		Data []byte
	}
	if _, err := asn1.Unmarshal(der, &locked); err == nil {
		return encryptedKey
	}
	var answer ocspResponse
	if _, err := asn1.Unmarshal(der, &answer); err == nil {
		return ocspReply
	}
	return unknown
}

// errorf returns an error prefixed with the block's line number.
func (b *Block) errorf(format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	if b.Line == 0 {
		return err
	}
	return fmt.Errorf("line %d of the file: %w", b.Line, err)
}

// errNone returns the error for a file that has no block of the wanted kind.
func errNone(wanted string, blocks []Block) error {
	for _, b := range blocks {
		if k := b.kind(); k != parameters {
			return fmt.Errorf("it contains no %s, but %s", wanted, k)
		}
	}
	return fmt.Errorf("it contains no %s, but %s", wanted, parameters)
}
