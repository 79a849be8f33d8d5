package sqlstore

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"roost/internal/format/pki/pkitest"
	"roost/internal/store/dbtest"
)

// serverFiles returns a function that writes a file for a database server, and returns its path.
func serverFiles(t *testing.T) func(name string, text []byte) string {
	dir, err := os.MkdirTemp("", "tls") // the server runs as another user, which cannot enter t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	os.Chmod(dir, 0o755)
	return func(name string, text []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, text, 0o644); err != nil {
			t.Fatal(err)
		}
		return path
	}
}

// cipherOf connects to a MySQL server, and returns the cipher of the connection, or "" for clear text.
func cipherOf(t *testing.T, url string) (cipher string) {
	t.Helper()
	p, err := newServerPool("store", url)
	if err != nil {
		t.Fatal(err)
	}
	defer p.db.Close()
	if err := p.db.QueryRowContext(t.Context(), "SHOW STATUS LIKE 'Ssl_cipher'").Scan(new(string), &cipher); err != nil {
		t.Fatal(err)
	}
	return cipher
}

func TestMySQLWithOutdatedTLSIsReachedInClearText(t *testing.T) {
	t.Parallel()
	file := serverFiles(t)
	leaf := pkitest.New(t, "database").Issue(t, nil, "localhost")
	server := dbtest.Start(t, dbtest.MariaDB, "--tls-version=TLSv1.1", "--ssl-cert="+file("cert", leaf.PEM), "--ssl-key="+file("key", leaf.KeyPEM))
	if cipher := cipherOf(t, server.Database()); cipher != "" {
		t.Errorf("the cipher is %s, want none", cipher)
	}
}

func TestMySQLThatRequiresTLSAndLacksAutocommit(t *testing.T) {
	t.Parallel()
	file := serverFiles(t)
	authority := pkitest.New(t, "database")
	leaf := authority.Issue(t, nil, "localhost")
	ca := file("ca", authority.PEM)
	other := file("other", pkitest.New(t, "other").PEM)
	server := dbtest.Start(t, dbtest.MariaDB, "--autocommit=0", "--ssl-cert="+file("cert", leaf.PEM), "--ssl-key="+file("key", leaf.KeyPEM))
	byAddress := server.Database()
	byName := strings.Replace(byAddress, "127.0.0.1", "localhost", 1)
	if cipher := cipherOf(t, byAddress); cipher == "" {
		t.Error("a URL without options connects in clear text, although the server offers TLS")
	}
	server.Exec("", "SET GLOBAL require_secure_transport = ON")

	for url, wantErr := range map[string]string{
		byAddress:                                         "",
		byAddress + "?ssl-mode=REQUIRED":                  "",
		byAddress + "?sslMode=preferred":                  "",
		byAddress + "?tls=skip-verify":                    "",
		byAddress + "?ssl_ca=" + ca:                       "",
		byName + "?ssl-mode=VERIFY_IDENTITY&ssl-ca=" + ca: "",

		byAddress + "?ssl-mode=VERIFY_IDENTITY&ssl-ca=" + ca: "IP SANs",
		byName + "?ssl-mode=VERIFY_IDENTITY":                 "certificate",
		byAddress + "?ssl-ca=" + other:                       "unknown authority",
		byAddress + "?ssl-mode=REQUIRED&ssl-ca=" + other:     "unknown authority",
		byAddress + "?ssl-mode=DISABLED":                     "Error ",
		byAddress + "?ssl-mode=VERIFY_CA":                    "needs ssl-ca",
		byAddress + "?ssl-mode=sure":                         "unknown ssl-mode",
		byAddress + "?ssl-crl=a":                             "unknown option",
		byAddress + "?ssl-ca=":                               "one value",
		byAddress + "?tls=true&ssl-ca=" + ca:                 "cannot be combined",
	} {
		var autocommit bool
		p, err := newServerPool("store", url)
		if err == nil {
			err = p.db.QueryRowContext(t.Context(), "SELECT @@autocommit").Scan(&autocommit)
			p.db.Close()
		}
		switch {
		case wantErr == "" && (err != nil || !autocommit):
			t.Errorf("%s: autocommit = %v, %v; want true", url, autocommit, err)
		case wantErr != "" && (err == nil || !strings.Contains(err.Error(), wantErr)):
			t.Errorf("%s: the error is %v, want one with %q", url, err, wantErr)
		}
	}
}
