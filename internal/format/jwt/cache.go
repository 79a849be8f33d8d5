package jwt

import (
	"crypto/sha256"
	"fmt"
	"sync/atomic"
)

const (
	// maxCached is the number of tokens that a Cache holds at most. With 64 bytes and a pointer each, that is 4.5 MiB.
	maxCached  = bucketSize << bucketBits
	bucketBits = 14
	bucketSize = 4
)

// Cache remembers tokens whose signature is valid, so that a client's further requests need no verification. All keys
// of one configuration share a Cache, and the next configuration starts with an empty one. The zero value is ready for
// use, and allocates when it stores its first token.
//
// A token is recognized by its SHA-256 digest, so a forged token cannot match an entry, and an entry reveals no token.
// Only tokens with a valid signature are stored, so forged ones cannot displace others either.
type Cache struct {
	keySets map[string]*Keys // by a description of the keys
	buckets atomic.Pointer[[1 << bucketBits]bucket]
}

// bucket holds the tokens whose tags begin with the same bits. Unused elements are nil.
type bucket [bucketSize]atomic.Pointer[cachedToken]

// cachedToken is an immutable entry of a Cache.
type cachedToken struct {
	tag      uint64
	keys     *Keys // that have verified the signature
	digest   [sha256.Size]byte
	validity validity
}

// Attach returns keys that verify like ks, and remember tokens in c. Routes with the same keys get the same result, and
// so share their entries. Attach is not safe for concurrent use.
func (c *Cache) Attach(ks *Keys) *Keys {
	description := string(ks.describe())
	for _, k := range ks.keys {
		description += fmt.Sprintf("%T\n", k.Material) // an HMAC secret may have the bytes of a public key
	}
	if c.keySets == nil {
		c.keySets = map[string]*Keys{}
	}
	if c.keySets[description] == nil {
		c.keySets[description] = &Keys{keys: ks.keys, cache: c}
	}
	return c.keySets[description]
}

// find returns the validity of a token that ks has verified before. c may be nil.
func (c *Cache) find(ks *Keys, token string) (v validity, ok bool) {
	if c == nil {
		return v, false
	}
	buckets := c.buckets.Load()
	if buckets == nil {
		return v, false
	}
	tag := tagOf(token)
	b := &buckets[tag>>(64-bucketBits)]
	for i := range b {
		if t := b[i].Load(); t != nil && t.tag == tag && t.keys == ks && t.digest == digestOf(token) {
			return t.validity, true
		}
	}
	return v, false
}

// add stores a token that ks has verified. It replaces an expired token if there is one, and otherwise an arbitrary one.
// c may be nil.
func (c *Cache) add(ks *Keys, token string, v validity, now int64) {
	if c == nil {
		return
	}
	if c.buckets.Load() == nil {
		c.buckets.CompareAndSwap(nil, new([1 << bucketBits]bucket))
	}
	entry := &cachedToken{tag: tagOf(token), keys: ks, digest: digestOf(token), validity: v}
	b := &c.buckets.Load()[entry.tag>>(64-bucketBits)]
	place := (uint64(entry.digest[0]) + uint64(now)) % bucketSize // with the time, so that two tokens do not displace each other for ever
	for i := range b {
		if t := b[i].Load(); t == nil || !t.validity.includes(now) {
			place = uint64(i)
			break
		}
	}
	b[place].Store(entry)
}

// tagOf hashes the end of a token's signature. The tag spares unknown tokens the cost of a digest, and proves nothing.
func tagOf(token string) (tag uint64) {
	const signatureChars = 12
	const multiplier = 0x9e3779b97f4a7c15 // 2^64 divided by the golden ratio, which mixes the input into the upper bits
	for i := max(0, len(token)-signatureChars); i < len(token); i++ {
		tag = (tag ^ uint64(token[i])) * multiplier
	}
	return tag
}

// digestOf returns the SHA-256 digest of a token. It copies the token in parts, because a conversion to []byte would allocate.
func digestOf(token string) (digest [sha256.Size]byte) {
	h := sha256.New()
	var part [1024]byte
	for token != "" {
		n := copy(part[:], token)
		h.Write(part[:n])
		token = token[n:]
	}
	h.Sum(digest[:0])
	return digest
}
