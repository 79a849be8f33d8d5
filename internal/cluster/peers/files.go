package peers

import (
	"bytes"
	"context"
	"encoding/base64"
	"log/slog"
	"strings"
	"sync"
	"time"

	"roost/internal/core"
	"roost/internal/machine/atomicfile"
	"roost/internal/plan/control"
)

// Files in the state directory that preserve information about peers for the next start.
const (
	addressesName = "peers"     // the peers' addresses
	listingsName  = "listings"  // the peers' node listings, used until gossip delivers them again
	balancersName = "balancers" // the balancers that have not left, and those that have
	keysName      = "gossip.keys"
	storeKeysName = "store.keys"
)

// saveEvery is the interval at which the files are written.
const saveEvery = time.Minute

// files holds the files that Save writes.
type files struct {
	saving    sync.Mutex // serializes writes
	addresses atomicfile.State
	listings  atomicfile.State
	balancers atomicfile.State
}

func newFiles(dir string, unsaved *atomicfile.Backlog, log *slog.Logger) *files {
	return &files{
		addresses: atomicfile.State{Dir: dir, Name: addressesName, Backlog: unsaved, Log: log, SaveFailed: "failed to save peers' addresses"},
		listings: atomicfile.State{Dir: dir, Name: listingsName, Backlog: unsaved, Log: log,
			LoadFailed: "failed to read peers' saved node lists; peers will send them again",
			SaveFailed: "failed to save peers' node lists for the next start"},
		balancers: atomicfile.State{Dir: dir, Name: balancersName, Backlog: unsaved, Log: log,
			LoadFailed: "failed to read the record of the cluster's balancers; peers will send it again",
			SaveFailed: "failed to save the record of the cluster's balancers"},
	}
}

// SaveFiles keeps the files up to date until ctx is done or another process replaces this one.
func (p *Peers) SaveFiles(ctx context.Context) error {
	tick := time.NewTicker(saveEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			// Skip the listings: peers may have left by now, and Save wrote them when shutdown
			// began.
			p.saveAddresses()
			p.saveRecord()
			return nil
		case <-p.o.Replaced: // the new process sees peers that this one does not
			return nil
		case <-p.known.unsaved:
			p.saveRecord()
		case <-tick.C:
			p.Save(ctx)
		}
	}
}

// Save writes the peers' addresses and node listings, and the record of balancers.
func (p *Peers) Save(ctx context.Context) {
	p.saveAddresses()
	p.saveRecord()
	if p.Cluster() == nil || p.o.Config.State == "" {
		return
	}
	p.files.saving.Lock()
	defer p.files.saving.Unlock()
	all, err := p.control.SavedPeers(ctx)
	if err != nil {
		return // shutting down; the listings are already saved
	}
	p.files.listings.SaveJSON(all)
}

func (p *Peers) saveAddresses() {
	cluster := p.Cluster()
	if cluster == nil {
		return
	}
	p.files.saving.Lock()
	defer p.files.saving.Unlock()
	var text []byte
	if known := cluster.Known(); len(known) > 0 {
		text = joinLines(known)
	}
	p.files.addresses.Save(text)
}

func (p *Peers) saveRecord() {
	if p.Cluster() == nil {
		return
	}
	p.recordVoters()
	p.files.saving.Lock()
	defer p.files.saving.Unlock()
	p.files.balancers.SaveJSON(p.known.entries())
}

func (p *Peers) savedAddresses() []string { return loadLines(&p.files.addresses) }

// savedNames returns the members' names by address. They come from the listings,
// because every word in the file of addresses is an address.
func (p *Peers) savedNames() map[string]core.MemberID {
	names := map[string]core.MemberID{}
	for _, saved := range p.SavedPeers() {
		names[saved.Member.Addr] = saved.Member.ID.Name()
	}
	return names
}

// SavedPeers returns the peers' node listings as the previous process saved them.
func (p *Peers) SavedPeers() []control.SavedPeer {
	if p.Alone() {
		return nil
	}
	all, _ := atomicfile.LoadJSON[[]control.SavedPeer](&p.files.listings)
	return all
}

func joinLines(lines []string) []byte { return []byte(strings.Join(lines, "\n") + "\n") }

// loadLines reads a file with one word per line.
func loadLines(file *atomicfile.State) (lines []string) {
	file.Load(func(text []byte) error {
		lines = strings.Fields(string(text))
		return nil
	})
	return lines
}

// keyFile stores the gossip keys after a rotation, so that a restarted member can still communicate
// with the others.
type keyFile struct {
	dir        string // empty if keys are not saved
	configured string // keysID of the configured keys; the file is ignored if they change
	unsaved    *atomicfile.Backlog
}

// keysID returns a fingerprint of a list of keys.
func keysID(keys [][]byte) string { return core.Secret(bytes.Join(keys, nil)).Fingerprint() }

// read returns the keys in the file, encryption key first. If the file is missing or unusable, it
// returns configured.
func (f keyFile) read(configured [][]byte) [][]byte {
	lines := loadLines(f.file()) // missing until the first rotation
	if len(lines) < 2 || lines[0] != f.configured {
		return configured
	}
	var keys [][]byte
	for _, line := range lines[1:] {
		key, err := base64.StdEncoding.DecodeString(line)
		if err != nil || len(key) != 32 {
			return configured
		}
		keys = append(keys, key)
	}
	return keys
}

func (f keyFile) write(keys [][]byte) error {
	lines := []string{f.configured}
	for _, k := range keys {
		lines = append(lines, base64.StdEncoding.EncodeToString(k))
	}
	return f.file().Write(joinLines(lines))
}

func (f keyFile) file() *atomicfile.State {
	return &atomicfile.State{Dir: f.dir, Name: keysName, Backlog: f.unsaved}
}
