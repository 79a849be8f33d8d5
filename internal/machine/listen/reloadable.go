package listen

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"

	"roost/internal/format/pki"
	"roost/internal/machine/watch"
)

// reloadable holds the last valid value loaded from a set of files.
type reloadable[T any] struct {
	what  string
	files []string
	add   func(to T, file []byte) (T, error) // adds the contents of one file to a value
	value T
	texts [][]byte // of the files, as used for value
	// mustWait, if not nil, reports whether a changed file is to keep its previous contents.
	mustWait func(name string, was, now []byte) bool

	problem fileProblem
}

// read rereads the files, and replaces the value if they changed. A file that w finds half-written
// keeps its previous contents. w must be nil for the first call.
func (k *reloadable[T]) read(w *watch.Watcher) (changed bool, err error) {
	var value T
	texts := make([][]byte, len(k.files))
	copy(texts, k.texts)
	for i, f := range k.files {
		was := texts[i]
		texts[i], err = w.Read(f, readFile, was, false)
		if err == nil && k.mustWait != nil && !bytes.Equal(was, texts[i]) && k.mustWait(f, was, texts[i]) {
			texts[i] = was
		}
		if err == nil {
			value, err = k.add(value, texts[i])
		}
		if err != nil {
			return false, fmt.Errorf("%s %s: %w", k.what, f, err)
		}
	}
	if slices.EqualFunc(texts, k.texts, bytes.Equal) {
		return false, nil
	}
	k.value = value
	k.texts = texts
	return true, nil
}

// reload is like read, but logs an error instead of returning it, once per distinct reason. After
// an error, the old value stays in use.
func (k *reloadable[T]) reload(log *slog.Logger, w *watch.Watcher) (changed bool) {
	changed, err := k.read(w)
	if k.problem.set(err) {
		log.Error("changed file cannot be used; keeping its previous contents", "err", err)
	}
	return changed
}

func addAuthorities(cas []*x509.Certificate, file []byte) ([]*x509.Certificate, error) {
	more, err := pki.ClientAuthorities(file)
	return append(cas, more...), err
}

// poolOf returns a pool of cas, or nil if there are none.
func poolOf(cas []*x509.Certificate) *x509.CertPool {
	if len(cas) == 0 {
		return nil
	}
	pool := x509.NewCertPool()
	for _, c := range cas {
		pool.AddCert(c)
	}
	return pool
}

// addRevokedBy returns a function that adds the revocation lists of cas.
func addRevokedBy(cas []*x509.Certificate) func(pki.Revoked, []byte) (pki.Revoked, error) {
	return func(revoked pki.Revoked, file []byte) (pki.Revoked, error) {
		err := revoked.Add(file, cas)
		return revoked, err
	}
}

func addTicketKey(keys [][32]byte, file []byte) ([][32]byte, error) {
	key, err := pki.TicketKey(file)
	return append(keys, key), err
}

func readFile(file string) ([]byte, error) {
	info, err := os.Stat(file)
	switch {
	case err != nil:
		return nil, withoutPath(err)
	case !info.Mode().IsRegular(): // a pipe would block
		return nil, errors.New("not a regular file")
	case info.Size() > pki.MaxFile:
		return nil, fmt.Errorf("has %d bytes; it may have at most %d", info.Size(), pki.MaxFile)
	}
	data, err := os.ReadFile(file)
	return data, withoutPath(err)
}

// withoutPath drops the path from an error, for messages that already name it.
func withoutPath(err error) error {
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		return path.Err
	}
	return err
}
