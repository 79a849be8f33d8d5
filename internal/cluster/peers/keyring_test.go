package peers

import (
	"bytes"
	"context"
	"encoding/base64"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/cluster/gossip"
	"roost/internal/core"
	"roost/internal/machine/atomicfile"
	"roost/internal/store"
	"roost/internal/testkit/waittest"
)

func rotatedKey() []byte { return bytes.Repeat([]byte{7}, 32) }

// keyedBy makes a balancer take its key from a store.
func keyedBy(s store.Store, stateDir string) func(*Options) {
	return func(o *Options) {
		o.Config.Gossip.Keys = nil
		o.Config.State = stateDir
		o.Store = s
	}
}

// rotate replaces p's key with rotatedKey, and returns the result of each step.
func rotate(t *testing.T, p *Peers) (results []api.Keyring) {
	t.Helper()
	for _, c := range []api.KeyChange{
		{Add: base64.StdEncoding.EncodeToString(rotatedKey())},
		{Use: core.Secret(rotatedKey()).Fingerprint()},
		{Remove: p.fingerprints()[0]},
	} {
		ring, err := p.ChangeKeyring(t.Context(), c)
		if err != nil || len(ring.Missed) > 0 {
			t.Fatalf("ChangeKeyring(%+v) = %+v, %v; want no missed members", c, ring, err)
		}
		results = append(results, ring)
	}
	return results
}

func TestNewBalancerJoinsAfterTheStoresKeyIsRotated(t *testing.T) {
	s := store.NewMemory()
	dir := t.TempDir()
	n := newNetwork(t)
	first := n.peer('a', keyedBy(s, dir))
	rotate(t, first)
	second := n.peer('b', keyedBy(s, ""))
	n.awaitMembers(second, 2)
	for _, p := range []*Peers{first, second} {
		if keys := p.Cluster().Keys(); !reflect.DeepEqual(keys, [][]byte{rotatedKey()}) {
			t.Errorf("%s has the keys %x, want only the rotated key", p.o.Self.ID, keys)
		}
	}
}

// sameSecret is a store with the secret of another store, like a restored backup.
type sameSecret struct {
	store.Store
	of store.Store
}

func (s sameSecret) Secret() [32]byte { return s.of.Secret() }

func TestRemovedKeyDoesNotReturn(t *testing.T) {
	original := store.NewMemory()
	secret := original.Secret()
	halfway := store.Keyring{Keys: [][]byte{rotatedKey(), secret[:]}, Changes: 2}
	done := store.Keyring{Keys: [][]byte{rotatedKey()}, Changes: 3}
	rotated := t.TempDir()
	rotate(t, newNetwork(t).peer('a', keyedBy(original, rotated)))
	withoutCount := func(ring store.Keyring) string {
		dir := t.TempDir()
		if err := (keyFile{dir: dir, configured: keysID([][]byte{secret[:]})}).write(ring.Keys); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	for name, c := range map[string]struct {
		dir    string
		stored store.Keyring
	}{
		"a backup was restored":         {rotated, halfway},
		"the count was not saved":       {withoutCount(done), store.Keyring{}},
		"the balancer missed the end":   {withoutCount(halfway), done},
		"the balancer missed all steps": {t.TempDir(), done},
	} {
		t.Run(name, func(t *testing.T) {
			s := sameSecret{store.NewMemory(), original}
			if _, err := s.MergeKeyring(t.Context(), c.stored); err != nil {
				t.Fatal(err)
			}
			p := newNetwork(t).peer('b', keyedBy(s, c.dir))
			waittest.For(t, "the balancer and the store have only the new key", func() bool {
				stored, _ := s.MergeKeyring(t.Context(), store.Keyring{})
				return reflect.DeepEqual(stored, done) && reflect.DeepEqual(p.Cluster().Keys(), done.Keys)
			})
		})
	}
}

func TestRotatedKeysAreSavedOnceTheDiskWorksAgain(t *testing.T) {
	for name, keySource := range map[string]func(*Options){"configured": func(*Options) {}, "from the store": keyedBy(store.NewMemory(), "")} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "state")
			if err := os.WriteFile(dir, nil, 0o600); err != nil { // blocks the directory, even for root
				t.Fatal(err)
			}
			unsaved := atomicfile.NewBacklog(nil)
			p := newNetwork(t).peer('a', func(o *Options) {
				keySource(o)
				o.Config.State = dir
				o.Unsaved = unsaved
			})
			configured := keysID(p.Cluster().Keys())
			rotate(t, p)
			want := [][]byte{rotatedKey()}
			waittest.For(t, "the rotated key waits to be saved", func() bool {
				return reflect.DeepEqual(keyFile{dir: dir, configured: configured, unsaved: unsaved}.read(nil), want)
			})
			if err := os.Remove(dir); err != nil {
				t.Fatal(err)
			}
			unsaved.Retry()
			if got := (keyFile{dir: dir, configured: configured}).read(nil); !reflect.DeepEqual(got, want) {
				t.Errorf("after the repair, the file has the keys %x, want only the rotated key", got)
			}
		})
	}
}

func TestConfiguredKeyIsNotStored(t *testing.T) {
	s := store.NewMemory()
	rotate(t, newNetwork(t).peer('a', func(o *Options) { o.Store = s }))
	if stored, err := s.MergeKeyring(t.Context(), store.Keyring{}); err != nil || len(stored.Keys) > 0 {
		t.Errorf("stored keyring = %v, %v; want no keys", stored, err)
	}
}

func TestKeyringWarnsIfTheStoreFails(t *testing.T) {
	s := store.NewMemory()
	p := newNetwork(t).peer('a', keyedBy(s, ""))
	s.Close()
	if got := rotate(t, p)[2].Warnings; len(got) != 1 || !strings.Contains(got[0], "the store may lack the current keys") {
		t.Errorf("warnings = %q, want one that the store may lack the current keys", got)
	}
}

func TestKeyringWarnsAboutUnreachableMember(t *testing.T) {
	n := newNetwork(t)
	stopping := newNetwork(t)
	ctx, stop := context.WithCancel(stopping.ctx)
	defer stop()
	stopping.ctx = ctx
	p := n.peer('a', nil)
	n.join(p, stopping.member('b', gossip.Options{Self: core.Member{Roles: core.Balancer}}))
	n.awaitMembers(p, 2)
	stop()
	waittest.For(t, "the member is unreachable", func() bool {
		return slices.ContainsFunc(p.control.Status().Members.Members, func(m core.MemberStatus) bool { return !m.Heard })
	})
	listed, err := p.Keyring(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	results := append(rotate(t, p), listed)
	for i, want := range []string{"did not get the key", "cannot rejoin", "locked out", "is not counted"} {
		got := results[i]
		if !slices.Equal(got.Unreachable, []core.MemberID{"b"}) || len(got.Warnings) != 1 ||
			!strings.Contains(got.Warnings[0], want) || !strings.Contains(got.Warnings[0], "key file") {
			t.Errorf("keyring result %d = %+v, want b unreachable and one warning with %q and the key file", i, got, want)
		}
	}
}
