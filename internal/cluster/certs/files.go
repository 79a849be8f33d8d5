package certs

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"time"

	"roost/internal/cluster/certs/renewal"
	"roost/internal/machine/atomicfile"
)

// ordersFile holds the orders of the last hour.
const ordersFile = "orders.json"

func accountFile(directory string) string {
	sum := sha256.Sum256([]byte(directory))
	return fmt.Sprintf("account-%x.json", sum[:8])
}

// load reads all records and the log of orders. An unusable record is skipped, and so ordered or
// fetched again. The caller holds mu.
func (m *Manager) load() {
	entries, err := os.ReadDir(m.o.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.o.Log.Error("cannot read the automatic certificates", "error", err)
	}
	all := make([]*renewal.Record, len(entries))
	var readers sync.WaitGroup
	count := runtime.GOMAXPROCS(0)
	for first := range count {
		readers.Go(func() {
			for i := first; i < len(entries); i += count {
				if name := entries[i].Name(); strings.HasSuffix(name, ".pem") {
					all[i] = m.readRecord(name)
				}
			}
		})
	}
	readers.Wait()
	m.records = make(map[string]*renewal.Record, len(all))
	for _, r := range all {
		if r == nil {
			continue
		}
		m.records[r.Name] = r
		if r.PEM != nil {
			m.served.Store(r.Name, &served{record: r})
		}
	}
	m.orders, _ = atomicfile.LoadJSON[[]renewal.Order](m.file(ordersFile))
}

// readRecord returns nil if the file is missing or unusable.
func (m *Manager) readRecord(file string) *renewal.Record {
	stored := atomicfile.State{Dir: m.o.Dir, Name: file, Log: m.o.Log, LoadFailed: "a stored certificate cannot be used"}
	var r *renewal.Record
	ok := stored.Load(func(text []byte) (err error) {
		r, err = renewal.Decode(text)
		if err == nil && renewal.FileName(r.Name) != file {
			return fmt.Errorf("it is for %s", r.Name)
		}
		return err
	})
	if !ok {
		return nil
	}
	return r
}

func (m *Manager) readAccount(directory string) *renewal.Account {
	a, _ := atomicfile.LoadJSON[*renewal.Account](m.file(accountFile(directory)))
	return a
}

func (m *Manager) file(name string) *atomicfile.State {
	return &atomicfile.State{Dir: m.o.Dir, Name: name, MakeDir: true, Log: m.o.Log, LoadFailed: "a file of the automatic certificates cannot be used"}
}

// save writes a file with mode 0600. The caller holds saving, but not mu.
func (m *Manager) save(file string, text []byte) error {
	err := m.file(file).Write(text)
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil && m.saveError == "" {
		m.o.Log.Error("cannot save automatic certificates", "error", err)
	}
	m.saveError, m.status = "", nil
	if err != nil {
		m.saveError = err.Error()
	}
	return err
}

func (m *Manager) saveJSON(file string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return m.save(file, append(text, '\n'))
}

// removeObsolete deletes the records that no name needs any more.
func (m *Manager) removeObsolete(now time.Time) {
	m.saving.Lock()
	defer m.saving.Unlock()
	var files []string
	m.mu.Lock()
	for name, r := range m.records {
		if _, wanted := m.settings.Wants[name]; !wanted && r.IsObsolete(now) {
			delete(m.records, name)
			m.served.Delete(name)
			files = append(files, filepath.Join(m.o.Dir, renewal.FileName(name)))
		}
	}
	m.mu.Unlock()
	for _, file := range files {
		if err := os.Remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
			m.o.Log.Warn("cannot remove an expired certificate", "error", err)
		}
	}
}

// File returns the path of the file with a name's key and chain, and the time when that certificate
// was obtained. The path is "" if there is no certificate yet.
func (m *Manager) File(name string) (path string, obtained time.Time) {
	s, ok := m.served.Load(name)
	if !ok {
		return "", time.Time{}
	}
	return filepath.Join(m.o.Dir, renewal.FileName(name)), s.(*served).record.Obtained
}
