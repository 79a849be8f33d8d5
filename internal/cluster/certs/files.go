package certs

import (
	"crypto/sha256"
	"encoding/hex"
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

const (
	// ordersFile holds the orders of the last hour.
	ordersFile = "orders.json"
	// saveRetry is the interval at which failed writes are repeated.
	saveRetry = 2 * time.Second
)

// authorityID stands for an authority in file names.
func authorityID(directory string) string {
	sum := sha256.Sum256([]byte(directory))
	return hex.EncodeToString(sum[:8])
}

func accountFile(directory string) string { return "account-" + authorityID(directory) + ".json" }

// load reads all records and the log of orders. An unusable record is skipped, and so ordered or
// fetched again. The caller holds mu.
func (m *Manager) load() {
	names := m.fileNames()
	all := make([]*renewal.Record, len(names))
	var readers sync.WaitGroup
	count := runtime.GOMAXPROCS(0)
	for first := range count {
		readers.Go(func() {
			for i := first; i < len(names); i += count {
				if name := names[i]; strings.HasSuffix(name, ".pem") || strings.HasSuffix(name, keptSuffix) {
					all[i] = m.readRecord(name)
				}
			}
		})
	}
	readers.Wait()
	m.records = make(map[string]*renewal.Record, len(all))
	m.kept = map[keptID]*renewal.Record{}
	for i, r := range all {
		if r == nil {
			continue
		}
		if strings.HasSuffix(names[i], keptSuffix) {
			m.kept[keptIDOf(r)] = r
			continue
		}
		m.records[r.Name] = r
		if r.PEM != nil {
			m.served.Store(r.Name, &served{record: r})
		}
	}
	m.orders, _ = atomicfile.LoadJSON[[]renewal.Order](m.file(ordersFile))
}

// fileNames lists the directory, and the files that the previous process could not write there.
func (m *Manager) fileNames() (names []string) {
	entries, err := os.ReadDir(m.o.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.o.Log.Error("cannot read the automatic certificates", "error", err)
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	for _, f := range m.o.Unsaved.Files() {
		if filepath.Dir(f.Path) == m.o.Dir {
			names = append(names, filepath.Base(f.Path))
		}
	}
	return names
}

// readRecord returns nil if the file is missing or unusable.
func (m *Manager) readRecord(file string) *renewal.Record {
	stored := atomicfile.State{Dir: m.o.Dir, Name: file, Backlog: m.o.Unsaved, Log: m.o.Log, LoadFailed: "a stored certificate cannot be used"}
	var r *renewal.Record
	ok := stored.Load(func(text []byte) (err error) {
		r, err = renewal.Decode(text)
		if err == nil && renewal.FileName(r.Name) != file && keptIDOf(r).file() != file {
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
	return &atomicfile.State{Dir: m.o.Dir, Name: name, MakeDir: true, Backlog: m.o.Unsaved, Log: m.o.Log, LoadFailed: "a file of the automatic certificates cannot be used"}
}

// save writes a file with mode 0600. If that fails, retrySaves repeats it. The caller holds saving,
// but not mu.
func (m *Manager) save(file string, text []byte) error {
	err := m.file(file).Write(text)
	if err == nil {
		m.dropUnsaved(file)
		return nil
	}
	m.unsaved[file] = text
	signal(m.wake.saves)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.saveError == "" {
		m.o.Log.Error("cannot save automatic certificates; retrying", "error", err)
	}
	m.saveError = err.Error()
	m.status = nil
	return err
}

// dropUnsaved stops the retries for a file, and clears the error if it was the last. The caller
// holds saving, but not mu.
func (m *Manager) dropUnsaved(file string) {
	delete(m.unsaved, file)
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.unsaved) == 0 && m.saveError != "" {
		m.saveError = ""
		m.status = nil
	}
}

// retrySaves repeats failed writes until done is closed. Without it, a certificate that arrived
// while the disk was full would be missing there until its renewal.
func (m *Manager) retrySaves(done <-chan struct{}) {
	for {
		select {
		case <-done:
			return
		case <-m.wake.saves:
		}
		select {
		case <-done:
			return
		case <-time.After(saveRetry):
		}
		if m.saveUnsaved() {
			m.changed() // other programs can now load the files
		}
	}
}

// saveUnsaved stops at the first failure, and reports whether it has written any file.
func (m *Manager) saveUnsaved() (written bool) {
	m.saving.Lock()
	defer m.saving.Unlock()
	for file, text := range m.unsaved {
		if m.save(file, text) != nil {
			break
		}
		written = true
	}
	return written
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
			files = append(files, renewal.FileName(name))
		}
	}
	for id, r := range m.kept {
		if now.After(r.NotAfter) {
			delete(m.kept, id)
			files = append(files, id.file())
		}
	}
	m.mu.Unlock()
	for _, file := range files {
		m.remove(file)
	}
}

// remove deletes a file. The caller holds saving, but not mu.
func (m *Manager) remove(file string) {
	m.dropUnsaved(file)
	if err := m.file(file).Remove(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.o.Log.Warn("cannot remove an obsolete certificate", "error", err)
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
