package pki_test

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"encoding/asn1"
	"encoding/base64"
	"encoding/binary"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"roost/internal/format/pki"
	"roost/internal/format/pki/pkitest"
)

// asUTF16 encodes text as PowerShell's > operator does.
func asUTF16(text []byte, order binary.AppendByteOrder) []byte {
	b := order.AppendUint16(nil, 0xfeff)
	for _, u := range utf16.Encode([]rune(string(text))) {
		b = order.AppendUint16(b, u)
	}
	return b
}

func join(parts ...[]byte) []byte { return slices.Concat(parts...) }

func edit(file []byte, old, new string) []byte {
	return bytes.ReplaceAll(file, []byte(old), []byte(new))
}

// encodings returns the accepted forms of a PEM file, by name.
func encodings() map[string]func(file []byte) []byte {
	return map[string]func(file []byte) []byte{
		"unchanged":             func(f []byte) []byte { return f },
		"leading BOM":           func(f []byte) []byte { return join([]byte("\ufeff"), f) },
		"UTF-16, little endian": func(f []byte) []byte { return asUTF16(f, binary.LittleEndian) },
		"UTF-16, big endian":    func(f []byte) []byte { return asUTF16(f, binary.BigEndian) },
		"CRLF":                  func(f []byte) []byte { return edit(f, "\n", "\r\n") },
		"trailing blanks":       func(f []byte) []byte { return edit(f, "\n", " \t\n") },
		"empty lines":           func(f []byte) []byte { return edit(f, "\n", "\n\n") },
		"no final newline":      func(f []byte) []byte { return bytes.TrimSpace(f) },
		"attributes of PKCS #12": func(f []byte) []byte {
			return join([]byte("Bag Attributes\n    friendlyName: Zo\xeb\nKey Attributes: <No Attributes>\n"), f)
		},
		"a subject like a marker": func(f []byte) []byte {
			return join([]byte("subject=CN = Backend Certificate - Prod\n    friendlyName: Front End Key-2027\nBackend Signing Key-2027\n"), f)
		},
		"a comment": func(f []byte) []byte { return join([]byte("# -----BEGIN CERTIFICATE-----\n# begin - end\n"), f) },
		"prose":     func(f []byte) []byte { return join(f, []byte("--- end of the chain ---\n")) },
	}
}

type damage struct {
	apply func(file []byte) []byte
	want  string // in the error
}

// damages returns the rejected forms of a PEM file with one certificate, by name.
func damages() map[string]damage {
	const malformed = "is malformed; put -----BEGIN"
	replace := func(old, new string) func([]byte) []byte {
		return func(f []byte) []byte { return edit(f, old, new) }
	}
	return map[string]damage{
		"UTF-16 without a BOM":     {func(f []byte) []byte { return asUTF16(f, binary.LittleEndian)[2:] }, "without a byte order mark; save the file as UTF-8"},
		"CR":                       {replace("\n", "\r"), "carriage return is an ambiguous line ending; use line feeds"},
		"indented":                 {func(f []byte) []byte { return join([]byte("    "), edit(f, "\n", "\n    ")) }, malformed},
		"on one line":              {func(f []byte) []byte { return append(edit(f, "\n", " "), '\n') }, malformed},
		"JSON string":              {func(f []byte) []byte { return fmt.Appendf(nil, "%q\n", f) }, malformed},
		"lower-case markers":       {bytes.ToLower, malformed},
		"dashes for hyphens":       {replace("-----", "—–"), malformed},
		"Windows-1252 dashes":      {replace("-----", "\x97\x96-"), malformed},
		"first hyphen missing":     {func(f []byte) []byte { return f[1:] }, malformed},
		"different labels":         {replace("END CERTIFICATE", "END X509 CRL"), "damaged or cut off; copy it again"},
		"joined without a newline": {func(f []byte) []byte { return join(bytes.TrimSpace(f), f) }, "add a line break before -----BEGIN"},
	}
}

func TestDamagedBlockIsReportedWhereverItStands(t *testing.T) {
	good := pkitest.New(t, "good").PEM
	other := pkitest.New(t, "other").PEM
	for name, d := range damages() {
		bad := d.apply(other)
		for place, file := range map[string][]byte{"alone": bad, "first": join(bad, good), "last": join(good, bad), "between": join(good, bad, good)} {
			blocks, err := pki.Blocks(file)
			if err == nil || !strings.Contains(err.Error(), d.want) || !strings.HasPrefix(err.Error(), "line ") {
				t.Errorf("%s, %s: Blocks returned %d blocks and the error %v, want a line number and %q", name, place, len(blocks), err, d.want)
			}
		}
	}
}

// der returns the contents of a file's blocks, as package pem decodes them.
func der(t testing.TB, file []byte) (all [][]byte) {
	t.Helper()
	for {
		b, rest := pem.Decode(file)
		if b == nil {
			return all
		}
		all = append(all, b.Bytes)
		file = rest
	}
}

func TestKeyPairIsReadInCommonForms(t *testing.T) {
	root := pkitest.New(t, "root")
	leaf := root.Issue(t, nil, "a.example")
	key, err := x509.ParsePKCS8PrivateKey(der(t, leaf.KeyPEM)[0])
	if err != nil {
		t.Fatal(err)
	}
	sec1, err := x509.MarshalECPrivateKey(key.(*ecdsa.PrivateKey))
	if err != nil {
		t.Fatal(err)
	}
	block := func(label string, der []byte) []byte { return pem.EncodeToMemory(&pem.Block{Type: label, Bytes: der}) }
	certs := encodings()
	keys := encodings()
	for name, form := range map[string][]byte{
		"DER":                    join(leaf.Cert.Raw, root.Cert.Raw),
		"issuer first":           join(root.PEM, leaf.PEM),
		"duplicate leaf":         join(leaf.PEM, leaf.PEM, root.PEM),
		"with the key before it": join(leaf.KeyPEM, root.PEM, leaf.PEM),
		"old labels":             join(block("X509 CERTIFICATE", leaf.Cert.Raw), block("TRUSTED CERTIFICATE", root.Cert.Raw)),
		"with DH parameters":     join(block("DH PARAMETERS", []byte{0x30, 0}), leaf.PEM, root.PEM),
	} {
		certs[name] = func([]byte) []byte { return form }
	}
	for name, form := range map[string][]byte{
		"DER":                 der(t, leaf.KeyPEM)[0],
		"SEC 1, parameters":   join(block("EC PARAMETERS", []byte{6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7}), block("EC PRIVATE KEY", sec1)),
		"with certificates":   join(leaf.PEM, root.PEM, leaf.KeyPEM),
		"after another key":   join(root.Issue(t, nil, "b.example").KeyPEM, leaf.KeyPEM),
		"under a wrong label": block("RSA PRIVATE KEY", sec1),
	} {
		keys[name] = func([]byte) []byte { return form }
	}
	check := func(what string, certFile, keyFile []byte) {
		t.Helper()
		pair, certErr, keyErr := pki.KeyPair(certFile, keyFile)
		if certErr != nil || keyErr != nil {
			t.Errorf("%s: KeyPair failed: certificate error %v, key error %v", what, certErr, keyErr)
			return
		}
		if !slices.EqualFunc(pair.Certificate, [][]byte{leaf.Cert.Raw, root.Cert.Raw}, bytes.Equal) || !pair.Leaf.Equal(leaf.Cert) || !key.(*ecdsa.PrivateKey).Equal(pair.PrivateKey) {
			t.Errorf("%s: KeyPair returned %d certificates, the first for %v; want the leaf for a.example, its root and its key", what, len(pair.Certificate), pair.Leaf.DNSNames)
		}
	}
	for name, way := range certs {
		check("certificates "+name, way(join(leaf.PEM, root.PEM)), leaf.KeyPEM)
	}
	for name, way := range keys {
		check("key "+name, join(leaf.PEM, root.PEM), way(leaf.KeyPEM))
	}
}

func TestCAKeyIsNotMistakenForServerKey(t *testing.T) {
	signer := pkitest.New(t, "root").Issue(t, func(c *x509.Certificate) {
		c.IsCA = true
		c.BasicConstraintsValid = true
	}, "signer")
	key := must(x509.ParsePKCS8PrivateKey(der(t, signer.KeyPEM)[0]))
	server := pkitest.New(t, "x").Issue(t, nil, "a.example")
	raw := must(x509.CreateCertificate(rand.Reader, server.Cert, signer.Cert, server.Cert.PublicKey, key))
	chain := join(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: raw}), signer.PEM)
	if _, certErr, keyErr := pki.KeyPair(chain, signer.KeyPEM); certErr != nil || keyErr == nil || !strings.Contains(keyErr.Error(), "which is for a.example") {
		t.Errorf("KeyPair with the CA's key: certificate error %v, key error %v; want only a key error that names a.example", certErr, keyErr)
	}
	if pair, certErr, keyErr := pki.KeyPair(chain, join(signer.KeyPEM, server.KeyPEM)); certErr != nil || keyErr != nil || !bytes.Equal(pair.Certificate[0], raw) {
		t.Errorf("KeyPair with both keys: certificate error %v, key error %v; want no errors and the server's certificate first", certErr, keyErr)
	}
}

func TestCAsAreReadInCommonForms(t *testing.T) {
	a, b := pkitest.New(t, "a"), pkitest.New(t, "b")
	for name, way := range encodings() {
		all, err := pki.Certificates(way(join(a.PEM, b.PEM)))
		if err != nil || len(all) != 2 || !all[0].Equal(a.Cert) || !all[1].Equal(b.Cert) {
			t.Errorf("%s: Certificates returned %d certificates, error %v; want a and b", name, len(all), err)
		}
	}
}

// A block that begins in a file is never skipped silently.
func TestUnreadableBlocksAreReportedWithLine(t *testing.T) {
	root := pkitest.New(t, "root")
	leaf := root.Issue(t, nil, "a.example")
	lines := func(f []byte) int { return bytes.Count(f, []byte("\n")) }
	second := lines(leaf.PEM) + 1 // where the second block begins
	broken := join(leaf.PEM, root.PEM)
	broken[len(leaf.PEM)+60] = '!'
	short := slices.Delete(join(leaf.PEM, root.PEM), len(leaf.PEM)+60, len(leaf.PEM)+64)
	text := func(s string) []byte { return []byte(s) }
	for name, x := range map[string]struct {
		file []byte
		line int // 0 if the error has no line number
		want string
	}{
		"cut off":                   {join(leaf.PEM, root.PEM[:len(root.PEM)-40]), second, "damaged or cut off"},
		"cut off at its marker":     {join(leaf.PEM, text("-----BEGIN CERTIFICATE-----")), second, "damaged or cut off"},
		"cut off in the middle":     {join(leaf.PEM[:100], text("\n"), root.PEM), 1, "damaged or cut off"},
		"no BEGIN line":             {join(root.PEM[100:], leaf.PEM), lines(root.PEM[100:]), "with its BEGIN and END lines"},
		"invalid character":         {broken, second, "is damaged"},
		"characters missing":        {short, second, "the certificate is damaged"},
		"a bad label":               {join(leaf.PEM, pem.EncodeToMemory(&pem.Block{Type: "PKCS7", Bytes: []byte{0x30, 0}})), second, "openssl pkcs7 -print_certs"},
		"a key":                     {leaf.KeyPEM, 0, "no certificate, but a private key"},
		"a request":                 {pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: []byte{0x30, 0}}), 0, "a certificate request"},
		"empty":                     {nil, 0, "it is empty"},
		"blank":                     {text("\ufeff \r\n"), 0, "it is empty"},
		"zeros":                     {make([]byte, 100), 1, "NUL byte"},
		"no newline before the key": {join(bytes.TrimSpace(leaf.PEM), leaf.KeyPEM), second - 1, "without a final newline"},
		"BOM between blocks":        {join(leaf.PEM, text("\ufeff"), root.PEM), second, "byte order mark in the middle"},
		"UTF-8 after UTF-16":        {join(asUTF16(leaf.PEM, binary.LittleEndian), root.PEM, bytes.Repeat(text("\n"), len(root.PEM)%2)), 0, "continues as UTF-8"},
		"DER after PEM":             {join(leaf.PEM, root.Cert.Raw), 0, "binary data"},
		"PEM after DER":             {join(leaf.Cert.Raw, root.PEM), 0, "mixes DER and PEM"},
		"base64 of PEM":             {text(base64.StdEncoding.EncodeToString(leaf.PEM)), 0, "base64 -d"},
		"base64 of DER":             {text(base64.StdEncoding.EncodeToString(leaf.Cert.Raw)), 0, "base64 -d"},
		"text":                      {text("hello"), 0, "neither PEM"},
		"half of DER":               {leaf.Cert.Raw[:200], 0, "binary (DER), and damaged or cut off"},
		"a keystore":                {text("\xfe\xed\xfe\xed\x00\x00\x00\x02"), 0, "Java keystore"},
		"PKCS #12":                  {must(asn1.Marshal(struct{ V, S any }{3, asn1.RawValue{Tag: 16, IsCompound: true}})), 0, "openssl pkcs12 -nodes"},
	} {
		_, err, _ := pki.KeyPair(x.file, leaf.KeyPEM)
		if err == nil || !strings.Contains(err.Error(), x.want) {
			t.Errorf("%s: KeyPair's certificate error = %v, want one with %q", name, err, x.want)
			continue
		}
		if at := fmt.Sprintf("line %d of the file", x.line); x.line > 0 && !strings.Contains(err.Error(), at) {
			t.Errorf("%s: KeyPair's certificate error = %v, want one with %q", name, err, at)
		}
	}
	for want, file := range map[string][]byte{
		"line 1 of the file: the private key is encrypted":           pem.EncodeToMemory(&pem.Block{Type: "ENCRYPTED PRIVATE KEY", Bytes: []byte{0x30, 0}}),
		"the private key is encrypted; decrypt it with openssl pkey": pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Headers: map[string]string{"Proc-Type": "4,ENCRYPTED", "DEK-Info": "AES-256-CBC,00"}, Bytes: []byte("x")}),
		"no private key, but a certificate":                          leaf.PEM,
		"not the private key of the certificate":                     root.Issue(t, nil, "b.example").KeyPEM,
		"ssh-keygen -p -m PEM":                                       pem.EncodeToMemory(&pem.Block{Type: "OPENSSH PRIVATE KEY", Bytes: []byte("openssh-key-v1")}),
		"line 1 of the file: the private key":                        pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: []byte{0x30, 0}}),
	} {
		_, certErr, err := pki.KeyPair(join(leaf.PEM, root.PEM), file)
		if certErr != nil || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("KeyPair: certificate error %v, key error %v; want only a key error with %q", certErr, err, want)
		}
	}
}

func must[T any](b T, err error) T {
	if err != nil {
		panic(err)
	}
	return b
}

func TestAuthoritiesThatOpenSSLDistrustsAreNotTrusted(t *testing.T) {
	a := pkitest.New(t, "a")
	server := asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 3, 1}
	email := asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 3, 4}
	type settings struct {
		Trusted  []asn1.ObjectIdentifier `asn1:"optional,omitempty"`
		Rejected []asn1.ObjectIdentifier `asn1:"optional,omitempty,tag:0"`
		Alias    string                  `asn1:"utf8"`
	}
	for _, x := range []struct {
		settings
		trusted bool
	}{
		{settings{Alias: "a"}, true},
		{settings{Trusted: []asn1.ObjectIdentifier{email, server}, Alias: "a"}, true},
		{settings{Trusted: []asn1.ObjectIdentifier{email}, Alias: "a"}, false},
		{settings{Rejected: []asn1.ObjectIdentifier{server}, Alias: "a"}, false},
		{settings{Rejected: []asn1.ObjectIdentifier{email}, Alias: "a"}, true},
	} {
		file := pem.EncodeToMemory(&pem.Block{Type: "TRUSTED CERTIFICATE", Bytes: join(a.Cert.Raw, must(asn1.Marshal(x.settings)))})
		if all, err := pki.Certificates(file); (err == nil) != x.trusted || (x.trusted && !all[0].Equal(a.Cert)) {
			t.Errorf("Certificates with trust settings %+v returned %d certificates, error %v; want trusted: %t", x.settings, len(all), err, x.trusted)
		}
	}
}

// FuzzBlocks checks that Blocks finds every block that package pem finds, and skips no BEGIN line without an error.
func FuzzBlocks(f *testing.F) {
	root := pkitest.New(f, "root")
	leaf := root.Issue(f, nil, "a.example")
	for _, way := range encodings() {
		f.Add(way(join(leaf.PEM, leaf.KeyPEM)))
	}
	for _, d := range damages() {
		f.Add(join(leaf.PEM, d.apply(root.PEM)))
	}
	f.Add(join(leaf.Cert.Raw, root.Cert.Raw))
	f.Add([]byte("-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nMAA=\n-----END RSA PRIVATE KEY-----"))
	f.Fuzz(func(t *testing.T, file []byte) {
		blocks, err := pki.Blocks(file)
		if err != nil || blocks[0].Line == 0 { // DER may contain any text
			return
		}
		begins := 0
		for line := range bytes.Lines(file) {
			if bytes.HasPrefix(line, []byte("-----BEGIN CERTIFICATE-----")) {
				begins++
			}
		}
		if len(blocks) < begins {
			t.Errorf("Blocks returned %d blocks, want at least %d", len(blocks), begins)
		}
		if !bytes.Contains(file, []byte("\n#")) && !bytes.HasPrefix(file, []byte("#")) {
			for _, want := range der(t, file) {
				if !slices.ContainsFunc(blocks, func(b pki.Block) bool { return bytes.Equal(b.DER, want) }) {
					t.Errorf("Blocks missed the block %x, which package pem finds", want)
				}
			}
		}
	})
}
