package config

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"flag"
	"io/fs"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"roost/internal/format/pki/pkitest"
	"roost/internal/format/textfile"
)

var update = flag.Bool("update", false, "rewrite golden files and docs/reference/settings.md")

// today returns the fixed time of all tests, so that certificates with fixed dates stay valid.
func today() time.Time { return time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC) }

// certificate returns a self-signed certificate for name and its key, both in PEM.
func certificate(t testing.TB, name string, from, to time.Time) (cert, key []byte) {
	t.Helper()
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}, NotBefore: from, NotAfter: to}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &k.PublicKey, k)
	if err != nil {
		t.Fatal(err)
	}
	return block(t, "CERTIFICATE", der, nil), private(t, k)
}

func private(t testing.TB, k any) []byte {
	t.Helper()
	der, err := x509.MarshalPKCS8PrivateKey(k)
	return block(t, "PRIVATE KEY", der, err)
}

func public(t testing.TB, k any) []byte {
	t.Helper()
	der, err := x509.MarshalPKIXPublicKey(k)
	return block(t, "PUBLIC KEY", der, err)
}

func block(t testing.TB, kind string, der []byte, err error) []byte {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

// gossipKey returns a key in the format of 'roost keygen'.
func gossipKey(n byte) string { return base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{n}, 32)) }

// testSystem returns a fake system with fixed certificates, keys and environment variables.
func testSystem(t testing.TB) system {
	t.Helper()
	files := map[string][]byte{"secret": bytes.Repeat([]byte("s"), 33), "short": []byte("hush\n"), "text": []byte("hello\n")}
	add := func(name string, from, to time.Time) {
		files[name+".pem"], files[name+".key"] = certificate(t, name+".example.com", from, to)
	}
	now := today()
	add("good", now.AddDate(-1, 0, 0), now.AddDate(1, 0, 0))
	add("other", now.AddDate(-1, 0, 0), now.AddDate(1, 0, 0))
	add("expired", time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC))
	add("future", time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(2028, 1, 1, 0, 0, 0, 0, time.UTC))
	pub, _, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	weak := &rsa.PublicKey{N: new(big.Int).SetBytes(bytes.Repeat([]byte{0xff}, 1024/8)), E: 65537}
	files["ed.pub"] = public(t, pub)
	files["both.pub"] = append(append([]byte("a comment\n"), files["ed.pub"]...), files["good.pem"]...)
	files["ticket.48"], files["ticket.80"] = []byte(strings.Repeat("012345", 8)), []byte(strings.Repeat("0123456789", 8))
	leaf := pkitest.New(t, "ca").Issue(t, func(c *x509.Certificate) { c.NotBefore, c.NotAfter = now.AddDate(-1, 0, 0), now.AddDate(1, 0, 0) }, "good.example.com")
	files["good.pem"], files["good.key"] = leaf.PEM, leaf.KeyPEM
	files["good.ocsp"] = leaf.Staple(t, pkitest.Good, now.Add(-time.Hour), now.Add(time.Hour))
	files["old.ocsp"] = leaf.Staple(t, pkitest.Good, now.AddDate(0, 0, -8), now.AddDate(0, 0, -1))
	files["weak.pub"] = public(t, weak)
	files["gossip.key"] = []byte("# of all balancers\n" + gossipKey(1) + "\n" + gossipKey(2) + "\n")
	files["meters.csv"], files["twice.csv"] = []byte("m1,acme\n"), []byte("m1,acme\nm2\nm1,globex\n")
	w := system{
		dir:     "/etc/roost",
		state:   "/var/lib/roost",
		machine: "lb1.example.com",
		env: func(name string) (string, bool) {
			v, ok := map[string]string{"HOMES": "many", "EMPTY": "", "TWO": "2", "HOST": "10.0.0.7", "STORE_PASSWORD": "a:b%40c"}[name]
			return v, ok
		},
		read: func(path string) ([]byte, error) {
			if b, ok := files[strings.TrimPrefix(path, "/etc/roost/")]; ok {
				return b, nil
			}
			return nil, &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
		},
		stat: func(path string) (fs.FileInfo, error) {
			if path == "/etc/roost" || path == "/var/log" {
				return os.Stat(".")
			}
			return nil, &fs.PathError{Op: "stat", Path: path, Err: fs.ErrNotExist}
		},
		now: today,
	}
	w.readLarge = w.read
	return w
}

// golden compares got with the named file, or rewrites the file with -update.
func golden(t *testing.T, name string, got []byte) {
	t.Helper()
	if *update {
		if err := os.WriteFile(name, got, 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(name)
	if err != nil {
		t.Fatalf("%v (write it with -update and read it)", err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("%s differs (rewrite it with -update and read the diff); got:\n%s", name, got)
	}
}

func TestBadFilesAreExplained(t *testing.T) {
	names, err := filepath.Glob("testdata/bad/*.yaml")
	if err != nil || len(names) < 30 {
		t.Fatalf("found %d files in testdata/bad (error %v), want at least 30", len(names), err)
	}
	w := testSystem(t)
	for _, name := range names {
		t.Run(filepath.Base(name), func(t *testing.T) {
			text, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			cfg, ds := parse(filepath.Base(name), text, w)
			if (cfg == nil) != ds.Failed() {
				t.Errorf("parse returned a configuration: %t, and errors: %t; want exactly one of them", cfg != nil, ds.Failed())
			}
			if len(ds) == 0 {
				t.Fatal("parse returned no diagnostics, want at least one")
			}
			checkPositions(t, textfile.Convert(text), ds)
			var b bytes.Buffer
			if err := ds.Text(&b); err != nil {
				t.Fatal(err)
			}
			golden(t, strings.TrimSuffix(name, ".yaml")+".golden", b.Bytes())
			b.Reset()
			if err := ds.JSON(&b); err != nil {
				t.Fatal(err)
			}
			golden(t, strings.TrimSuffix(name, ".yaml")+".json", b.Bytes())
		})
	}
}

// checkPositions checks that the diagnostics are complete, point into the text, and are in file order.
func checkPositions(t *testing.T, text []byte, ds Diagnostics) {
	t.Helper()
	lines := strings.Split(string(text), "\n")
	last := Diagnostic{}
	for _, g := range ds {
		if g.Code == "" || g.Message == "" || (g.Severity != Error && g.Severity != Warning) {
			t.Errorf("diagnostic %+v lacks a code, a message or a valid severity", g)
		}
		if g.Line < 0 || g.Line > len(lines) || (g.Line == 0 && g.Col != 0) || (g.Line > 0 && (g.Col < 1 || g.Col > len([]rune(lines[g.Line-1]))+1)) {
			t.Errorf("position %d:%d is outside the text: %+v", g.Line, g.Col, g)
		}
		if g.Line < last.Line || (g.Line == last.Line && g.Col < last.Col) {
			t.Errorf("the diagnostic at %d:%d follows one at %d:%d, want file order", g.Line, g.Col, last.Line, last.Col)
		}
		last = g
	}
}
