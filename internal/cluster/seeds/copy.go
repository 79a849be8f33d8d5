package seeds

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"roost"
	"roost/internal/cluster/gossip"
	"roost/internal/cluster/seeds/seedlist"
	"roost/internal/machine/atomicfile"
)

// copyName is the file in the state directory by which a member starts while the bucket is away.
const copyName = "bucket.copy"

// localCopy is what a member knows of the bucket's object. It keeps its file and the keys of gossip in step with that.
type localCopy struct {
	file   string // "": nothing is kept
	log    *slog.Logger
	member atomic.Pointer[gossip.Cluster] // nil: it does not run yet, or has its keys from elsewhere

	mu      sync.Mutex // guards all below
	state   copyState
	counted uint64 // how many of the member's changes of keys are in state
	saved   []byte
}

type copyState struct {
	Cluster   string        `json:"cluster"`
	Object    string        `json:"object"`
	Endpoint  string        `json:"endpoint,omitempty"`
	Ring      seedlist.Ring `json:"keyring,omitzero"`
	Addresses []string      `json:"addresses"`
}

// openCopy begins with the file if that is of the same object as empty: one cluster's key must not get into another's bucket.
func openCopy(dir string, empty copyState, hasKeys bool, log *slog.Logger) *localCopy {
	l := &localCopy{log: log, state: empty}
	if dir != "" {
		l.file = filepath.Join(dir, copyName)
		l.saved, _ = os.ReadFile(l.file) // there is none at the first start
	}
	var s copyState
	if json.Unmarshal(l.saved, &s) == nil && s.Cluster == empty.Cluster && s.Object == empty.Object && s.Endpoint == empty.Endpoint {
		l.state = s
	}
	switch {
	case !hasKeys:
		l.state.Ring = seedlist.Ring{}
	case !l.state.Ring.Valid():
		key := make([]byte, seedlist.KeySize)
		rand.Read(key) // never fails: crypto/rand ends the process instead
		l.state.Ring = seedlist.Ring{Keys: [][]byte{key}}
	}
	return l
}

// ring returns the keys as rotation has left them, and saves them.
func (l *localCopy) ring() seedlist.Ring { return l.update(seedlist.Object{}, false) }

// update takes the seeds that were found, and the keys unless the member's beat them and force is off. It returns the keys in use.
func (l *localCopy) update(found seedlist.Object, force bool) seedlist.Ring {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(found.Seeds) > 0 {
		l.state.Addresses = found.Addresses()
	}
	if member := l.member.Load(); member != nil {
		l.updateKeys(member, found.Ring, force)
	}
	if err := l.save(); err != nil {
		l.log.Warn("what the bucket says cannot be kept, so the next start needs the bucket", "error", err)
	}
	return l.state.Ring
}

func (l *localCopy) updateKeys(member *gossip.Cluster, found seedlist.Ring, force bool) {
	ring, changed := &l.state.Ring, false
	err := member.ReplaceKeys(func(keys [][]byte, changes uint64) [][]byte {
		ring.Keys, ring.Changes, l.counted = keys, ring.Changes+changes-l.counted, changes
		if found.Agreed() && (force || !ring.Beats(found)) {
			*ring, changed = found, !ring.Agreed() || !bytes.Equal(keys[0], found.Keys[0])
		}
		return ring.Keys
	})
	if err != nil {
		l.log.Error("the keys in the bucket cannot be used", "error", err)
	} else if changed {
		l.log.Info("gossip uses the key in the bucket", "fingerprint", roost.Secret(ring.Keys[0]).Fingerprint())
	}
}

func (l *localCopy) save() error {
	if l.file == "" || !l.state.Ring.Agreed() && len(l.state.Addresses) == 0 {
		return nil
	}
	text, err := json.Marshal(l.state)
	if err != nil || bytes.Equal(text, l.saved) {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(l.file), 0o700); err != nil { // an agent may have had no need of it yet
		return err
	}
	if err := atomicfile.Replace(l.file, text); err != nil {
		return err
	}
	l.saved = text
	return nil
}
