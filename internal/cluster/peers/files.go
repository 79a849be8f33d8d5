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

	"roost"
	"roost/internal/machine/atomicfile"
	"roost/internal/plan/control"
)

// Files in the state directory about others, for the next start.
const (
	addressesName = "peers"    // where they were
	listingsName  = "listings" // what they list, for a process that serves before it hears them
	keysName      = "gossip.keys"
)

// saveEvery is how often they are written.
const saveEvery = time.Minute

// SaveFiles keeps the files up to date until ctx ends, or another process does it.
func (p *Peers) SaveFiles(ctx context.Context) error {
	tick := time.NewTicker(saveEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			p.saveAddresses() // no lists: others may have left by now, and Save wrote them when the end began
			return nil
		case <-p.o.Replaced: // the new process meets others that this one does not
			return nil
		case <-tick.C:
			p.Save(ctx)
		}
	}
}

// Save writes where others are, and what they list.
func (p *Peers) Save(ctx context.Context) {
	p.saveAddresses()
	if p.Cluster() == nil || p.o.Config.State == "" {
		return
	}
	p.saving.Lock()
	defer p.saving.Unlock()
	all, err := p.control.SavedPeers(ctx)
	if err != nil {
		return // it ends, and has written them
	}
	text, err := json.Marshal(all)
	if err != nil {
		panic(err) // these types have nothing that JSON does not
	}
	if err := atomicfile.Replace(filepath.Join(p.o.Config.State, listingsName), text); err != nil {
		p.o.Log.Warn("what others list cannot be kept for the next start", "error", err)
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
		p.o.Log.Warn("addresses of other balancers cannot be kept", "error", err)
	}
}

// read returns nil for a file that is not there, as at the first start.
func (p *Peers) read(name string) []byte {
	if p.o.Config.State == "" {
		return nil
	}
	text, _ := os.ReadFile(filepath.Join(p.o.Config.State, name))
	return text
}

func (p *Peers) savedAddresses() []string { return strings.Fields(string(p.read(addressesName))) }

// SavedPeers are what others listed when the process before wrote that down.
func (p *Peers) SavedPeers() (all []control.SavedPeer) {
	text := p.read(listingsName)
	if p.Alone() || text == nil {
		return nil
	}
	if err := json.Unmarshal(text, &all); err != nil {
		p.o.Log.Warn("what others listed before cannot be read; they say it again", "error", err)
		return nil
	}
	return all
}

// keyFile has the keys that members agreed on since the start, so that one that is restarted still understands the others.
type keyFile struct {
	dir        string // "": nothing is kept
	configured string // keysID of the configured keys: when others are configured, the file does not count
}

// keysID tells sets of keys apart.
func keysID(keys [][]byte) string { return roost.Secret(bytes.Join(keys, nil)).Fingerprint() }

// read returns the keys of the file, of which the first encrypts; without a usable file the configured ones.
func (f keyFile) read(configured [][]byte) [][]byte {
	if f.dir == "" {
		return configured
	}
	text, _ := os.ReadFile(filepath.Join(f.dir, keysName)) // there is none before the first change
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
