package peers

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/machine/atomicfile"
	"roost/internal/plan/control"
)

// Files in the state directory that preserve information about peers for the next start.
const (
	addressesName = "peers"    // the peers' addresses
	listingsName  = "listings" // the peers' node listings, used until gossip delivers them again
	keysName      = "gossip.keys"
)

// saveEvery is the interval at which the files are written.
const saveEvery = time.Minute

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
			return nil
		case <-p.o.Replaced: // the new process sees peers that this one does not
			return nil
		case <-tick.C:
			p.Save(ctx)
		}
	}
}

// Save writes the peers' addresses and node listings.
func (p *Peers) Save(ctx context.Context) {
	p.saveAddresses()
	if p.Cluster() == nil || p.o.Config.State == "" {
		return
	}
	p.saving.Lock()
	defer p.saving.Unlock()
	all, err := p.control.SavedPeers(ctx)
	if err != nil {
		return // shutting down; the listings are already saved
	}
	text, err := json.Marshal(all)
	if err != nil {
		panic(err) // these types always marshal
	}
	if err := atomicfile.Replace(filepath.Join(p.o.Config.State, listingsName), text); err != nil {
		p.o.Log.Warn("failed to save peers' node lists for the next start", "error", err)
	}
}

func (p *Peers) saveAddresses() {
	cluster, dir := p.Cluster(), p.o.Config.State
	if cluster == nil || dir == "" {
		return
	}
	p.saving.Lock()
	defer p.saving.Unlock()
	known := cluster.Known()
	if len(known) == 0 || slices.Equal(known, p.savedAddresses()) {
		return
	}
	if err := atomicfile.Replace(filepath.Join(dir, addressesName), []byte(strings.Join(known, "\n")+"\n")); err != nil {
		p.o.Log.Warn("failed to save peers' addresses", "error", err)
	}
}

// read returns the contents of a file in the state directory, or nil if it does not exist, as at
// the first start.
func (p *Peers) read(name string) []byte {
	if p.o.Config.State == "" {
		return nil
	}
	text, _ := os.ReadFile(filepath.Join(p.o.Config.State, name))
	return text
}

func (p *Peers) savedAddresses() []string { return strings.Fields(string(p.read(addressesName))) }

// SavedPeers returns the peers' node listings as the previous process saved them.
func (p *Peers) SavedPeers() (all []control.SavedPeer) {
	text := p.read(listingsName)
	if p.Alone() || text == nil {
		return nil
	}
	if err := json.Unmarshal(text, &all); err != nil {
		p.o.Log.Warn("failed to read peers' saved node lists; peers will send them again", "error", err)
		return nil
	}
	return all
}

// keyFile stores the gossip keys after a rotation, so that a restarted member can still communicate
// with the others.
type keyFile struct {
	dir        string // empty if keys are not saved
	configured string // keysID of the configured keys; the file is ignored if they change
}

// keysID returns a fingerprint of a list of keys.
func keysID(keys [][]byte) string { return core.Secret(bytes.Join(keys, nil)).Fingerprint() }

// read returns the keys in the file, encryption key first. If the file is missing or unusable, it
// returns configured.
func (f keyFile) read(configured [][]byte) [][]byte {
	if f.dir == "" {
		return configured
	}
	text, _ := os.ReadFile(filepath.Join(f.dir, keysName)) // missing until the first rotation
	lines := strings.Fields(string(text))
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
	if f.dir == "" {
		return errors.New("there is no state directory")
	}
	lines := []string{f.configured}
	for _, k := range keys {
		lines = append(lines, base64.StdEncoding.EncodeToString(k))
	}
	return atomicfile.Replace(filepath.Join(f.dir, keysName), []byte(strings.Join(lines, "\n")+"\n"))
}
