package certs

// A name has one record in use, which the balancers exchange. When a certificate of another
// authority replaces it, each balancer keeps the old one in a file of its own. If the configuration
// returns to that authority, the leader restores the certificate instead of ordering one.

import (
	"context"
	"strings"
	"time"

	"roost/internal/cluster/certs/renewal"
)

// keptSuffix ends the names of the files whose certificates are not in use.
const keptSuffix = ".kept"

type keptID struct{ name, directory string }

func keptIDOf(r *renewal.Record) keptID { return keptID{r.Name, r.Directory} }

func (id keptID) file() string {
	return strings.TrimSuffix(renewal.FileName(id.name), "pem") + authorityID(id.directory) + keptSuffix
}

// keep stores a certificate that is about to be replaced. The caller holds saving, but not mu.
func (m *Manager) keep(r *renewal.Record) {
	m.save(keptIDOf(r).file(), r.Encode()) // the status reports a failure
	m.mu.Lock()
	defer m.mu.Unlock()
	m.kept[keptIDOf(r)] = r
}

// dropKept deletes a kept certificate, if there is one. The caller holds saving, but not mu.
func (m *Manager) dropKept(id keptID) {
	m.mu.Lock()
	_, found := m.kept[id]
	delete(m.kept, id)
	m.mu.Unlock()
	if found {
		m.remove(id.file())
	}
}

// restorable returns the kept certificate that should replace a name's record, or nil. The caller
// holds mu.
func (m *Manager) restorable(name string, now time.Time) *renewal.Record {
	kept := m.kept[keptID{name, m.target.Directory}]
	r := m.records[name]
	if !kept.Fits(m.target) || now.After(kept.NotAfter) || r == nil || r.Directory == kept.Directory {
		return nil
	}
	return kept
}

// restore puts a name's kept certificate back into use on all balancers.
func (m *Manager) restore(ctx context.Context, name string) {
	m.catchUp(ctx, name)
	now := time.Now()
	m.mu.Lock()
	kept := m.restorable(name, now)
	r := m.records[name]
	m.mu.Unlock()
	if kept == nil {
		return
	}
	if _, err := kept.Certificate(); err != nil {
		m.o.Log.Warn("a stored certificate cannot be used", "name", name, "error", err)
		m.saving.Lock()
		defer m.saving.Unlock()
		m.dropKept(keptIDOf(kept))
		return
	}
	m.publish(ctx, r.Adopt(now, kept))
}
