package seeds

import (
	"bytes"
	"crypto/rand"
	"log/slog"
	"sync"
	"sync/atomic"

	"roost/internal/cluster/gossip"
	"roost/internal/cluster/seeds/seedlist"
	"roost/internal/core"
	"roost/internal/machine/atomicfile"
)

// copyName is the file in the state directory that lets a member start while the bucket is
// unavailable.
const copyName = "bucket.copy"

// localCopy is a member's copy of the bucket's object. It keeps the file on disk and the gossip
// keys in sync with that copy.
type localCopy struct {
	file   *atomicfile.State
	log    *slog.Logger
	member atomic.Pointer[gossip.Cluster] // nil until the member runs, or if its keys come from elsewhere

	mu      sync.Mutex // guards the fields below
	state   copyState
	counted uint64 // number of the member's key changes already included in state
}

type copyState struct {
	Cluster   string        `json:"cluster"`
	Object    string        `json:"object"`
	Endpoint  string        `json:"endpoint,omitempty"`
	Ring      seedlist.Ring `json:"keyring,omitzero"`
	Addresses []string      `json:"addresses"`
}

// openCopy returns a copy that starts from the saved file if that describes the same cluster and
// object as empty. The check keeps one cluster's key out of another's bucket.
func openCopy(dir string, empty copyState, hasKeys bool, log *slog.Logger) *localCopy {
	l := &localCopy{log: log, state: empty}
	l.file = &atomicfile.State{Dir: dir, Name: copyName, Log: log,
		MakeDir:    true, // on an agent the directory may not exist yet
		SaveFailed: "failed to save a local copy of the bucket object; the next start will need the bucket"}
	if s, ok := atomicfile.LoadJSON[copyState](l.file); ok && s.Cluster == empty.Cluster && s.Object == empty.Object && s.Endpoint == empty.Endpoint {
		l.state = s
	}
	switch {
	case !hasKeys:
		l.state.Ring = seedlist.Ring{}
	case !l.state.Ring.Valid():
		key := make([]byte, seedlist.KeySize)
		rand.Read(key) // never fails: crypto/rand crashes the process instead
		l.state.Ring = seedlist.Ring{Keys: [][]byte{key}}
	}
	return l
}

// ring saves and returns the current keys, including any rotation.
func (l *localCopy) ring() seedlist.Ring { return l.update(seedlist.Object{}, false) }

// update stores the seeds in found. It also adopts the keys in found, unless the member's keys take
// precedence and force is false. It returns the keys in use.
func (l *localCopy) update(found seedlist.Object, force bool) seedlist.Ring {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(found.Seeds) > 0 {
		l.state.Addresses = found.Addresses()
	}
	if member := l.member.Load(); member != nil {
		l.updateKeys(member, found.Ring, force)
	}
	if l.state.Ring.Agreed() || len(l.state.Addresses) > 0 {
		l.file.SaveJSON(l.state)
	}
	return l.state.Ring
}

func (l *localCopy) updateKeys(member *gossip.Cluster, found seedlist.Ring, force bool) {
	ring := &l.state.Ring
	changed := false
	err := member.ReplaceKeys(func(keys [][]byte, changes uint64) [][]byte {
		ring.Keys = keys
		ring.Changes = ring.Changes + changes - l.counted
		l.counted = changes
		if found.Agreed() && (force || !ring.Supersedes(found)) {
			*ring, changed = found, !ring.Agreed() || !bytes.Equal(keys[0], found.Keys[0])
		}
		return ring.Keys
	})
	if err != nil {
		l.log.Error("the keys in the bucket cannot be used", "error", err)
	} else if changed {
		l.log.Info("gossip uses the key in the bucket", "fingerprint", core.Secret(ring.Keys[0]).Fingerprint())
	}
}
