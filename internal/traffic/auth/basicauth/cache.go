package basicauth

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"net/netip"
	"sync/atomic"

	"roost/internal/traffic/rate"
)

const (
	cacheSets = 4096
	cacheWays = 8
)

// cache holds the digests of verified credentials.
//
// A digest covers the user's hash, so a changed password needs no invalidation. It also covers the
// client's network. Otherwise anybody could test guesses against the cache as fast as Roost serves
// requests, without waiting for bcrypt.
type cache struct {
	secret  [32]byte // clients cannot compute digests, so comparisons need not take constant time
	sets    [cacheSets][cacheWays]atomic.Pointer[digest]
	evicted atomic.Uint32
}

type digest [sha256.Size]byte

// network identifies a client as rate limits do.
type network [16]byte

func networkOf(client netip.Addr) network { return rate.Client(client.Unmap()).Network().Addr().As16() }

// anyNetwork returns a value that networkOf never does.
func anyNetwork() network { return network{0: 0xff, 15: 0xff} }

func newCache() *cache {
	c := new(cache)
	rand.Read(c.secret[:])
	return c
}

// digest hashes its arguments with the secret. Only client may contain zero bytes.
func (c *cache) digest(name []byte, hash string, password []byte, client network) digest {
	var buf [maxCredentials + 128]byte
	b := append(append(buf[:0], c.secret[:]...), client[:]...)
	b = append(append(b, name...), 0)
	b = append(append(b, hash...), 0)
	return sha256.Sum256(append(b, password...))
}

func (d *digest) index(n int) int { return int(binary.LittleEndian.Uint32(d[:]) % uint32(n)) }

func (c *cache) has(d digest) bool {
	set := &c.sets[d.index(cacheSets)]
	for i := range set {
		if entry := set[i].Load(); entry != nil && *entry == d {
			return true
		}
	}
	return false
}

// add stores d. If its set is full, it replaces another entry.
func (c *cache) add(d digest) {
	if c.has(d) {
		return
	}
	set := &c.sets[d.index(cacheSets)]
	for i := range set {
		if set[i].CompareAndSwap(nil, &d) {
			return
		}
	}
	set[c.evicted.Add(1)%cacheWays].Store(&d)
}
