package sqlstore

import (
	"io/fs"
	"os"
	"time"
)

// stampGranularity covers the coarsest timestamps of common file systems.
const stampGranularity = 2 * time.Second

// Fingerprint identifies a state of a database file, at a fraction of the cost of opening the database. The
// zero value equals no other.
type Fingerprint struct{ info fs.FileInfo }

// Fingerprint returns the state of the claimed file. It is zero if a write could go unnoticed, or if c is nil.
func (c *Claim) Fingerprint() Fingerprint {
	if c == nil {
		return Fingerprint{}
	}
	info, err := os.Stat(c.path)
	if err != nil || time.Since(info.ModTime()).Abs() < stampGranularity {
		return Fingerprint{}
	}
	if _, err := os.Stat(c.path + "-wal"); err == nil { // another program has the database open
		return Fingerprint{}
	}
	return Fingerprint{info}
}

// Equal reports whether the file is known to be unchanged.
func (f Fingerprint) Equal(other Fingerprint) bool {
	a, b := f.info, other.info
	if a == nil || b == nil || !os.SameFile(a, b) {
		return false
	}
	return a.Size() == b.Size() && a.Mode() == b.Mode() && a.ModTime().Equal(b.ModTime())
}
