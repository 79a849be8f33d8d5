package admin

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"roost/internal/format/pki"
	"roost/internal/machine/atomicfile"
)

const (
	tokenBytes = 32   // 256 bits: too long to guess
	minToken   = 16   // characters; a custom token may be shorter than a generated one
	maxToken   = 4096 // maximum size of a token file, in bytes
)

// Token is a bearer token (RFC 6750). It stores only the hash, so the token cannot be printed by
// mistake. The zero Token matches nothing.
type Token struct {
	sum   [sha256.Size]byte
	known bool
}

func (Token) String() string { return "(a token)" }

// OpenToken reads the token from a file. If the file does not exist, OpenToken creates it with a
// new token, readable only by its owner.
func OpenToken(path string) (t Token, created bool, err error) {
	text, err := readToken(path)
	if errors.Is(err, fs.ErrNotExist) {
		text, err = makeToken(path)
		created = err == nil
		if errors.Is(err, fs.ErrExist) { // another process created it first
			text, err = readToken(path)
		}
	}
	if err != nil {
		return Token{}, false, err
	}
	return Token{sha256.Sum256([]byte(text)), true}, created, nil
}

// readToken reads an existing token file. Its errors never include the file's contents.
func readToken(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", fmt.Errorf("read the admin token: %w", err)
	}
	switch mode := info.Mode(); {
	case !mode.IsRegular():
		return "", fmt.Errorf("read the admin token: %s is not a file", path)
	case mode&0o027 != 0: // allow group read access, for a group of operators
		return "", fmt.Errorf("read the admin token: other users can read or change %s (mode %#o); run chmod 600 %s, and replace the token if it may have been read",
			path, mode.Perm(), path)
	case info.Size() > maxToken:
		return "", fmt.Errorf("read the admin token: %s has %d bytes, too many for a token", path, info.Size())
	}
	raw, err := os.ReadFile(path)
	if err != nil {
		return "", fmt.Errorf("read the admin token: %w", err)
	}
	text, err := pki.Token(raw)
	switch {
	case errors.Is(err, pki.ErrEmpty):
		return "", fmt.Errorf("read the admin token: %s is empty; remove it, and the next start creates a new token", path)
	case err != nil:
		return "", fmt.Errorf("read the admin token: %s: %w", path, err)
	case len(text) < minToken:
		return "", fmt.Errorf("read the admin token: the token in %s is shorter than %d characters, so it could be guessed", path, minToken)
	}
	return text, nil
}

// makeToken atomically creates a file with a new token.
func makeToken(path string) (string, error) {
	var raw [tokenBytes]byte
	rand.Read(raw[:]) // never fails: crypto/rand crashes the process instead
	text := base64.RawURLEncoding.EncodeToString(raw[:])
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*") // with O_EXCL and mode 0600
	if err != nil {
		return "", fmt.Errorf("create the admin token: %w", err)
	}
	defer os.Remove(f.Name())
	_, err = f.WriteString(text + "\n")
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = os.Link(f.Name(), path) // unlike a rename, fails if path exists
	}
	if err == nil {
		err = atomicfile.SyncDir(filepath.Dir(path))
	}
	if err != nil {
		return "", fmt.Errorf("create the admin token: %w", err)
	}
	return text, nil
}

// bearer returns the request's bearer token, or "" if it has none or more than one.
func bearer(r *http.Request) string {
	fields := r.Header.Values("Authorization")
	if len(fields) != 1 {
		return ""
	}
	scheme, text, _ := strings.Cut(fields[0], " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return strings.TrimSpace(text)
}

// matches reports whether text matches the token, using a constant-time comparison.
func (t Token) matches(text string) bool {
	sum := sha256.Sum256([]byte(text))
	return t.known && subtle.ConstantTimeCompare(sum[:], t.sum[:]) == 1
}
