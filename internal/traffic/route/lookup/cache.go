package lookup

import (
	"hash/maphash"
	"sync/atomic"
	"time"
)

// The cache is 8-way set-associative, with about a million entries in total.
const (
	cacheSets = 1 << 17
	setSize   = 8
)

// cache allows any number of concurrent readers, and one writer at a time.
type cache struct {
	seeds [2]maphash.Seed
	sets  [][setSize]atomic.Pointer[entry]
}

// id is a hash of a URL and a value, so that long values take no more memory than short ones.
type id [2]uint64

type entry struct {
	id       id
	group    string
	due      time.Duration // when the entry must be refreshed
	failed   bool          // the lookup failed, and there is no earlier result
	renewing atomic.Bool
}

func (e *entry) answer() Answer {
	if e.failed {
		return Answer{Err: errFailed}
	}
	return Answer{Group: e.group}
}

func newCache(sets int) cache {
	return cache{[2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}, make([][setSize]atomic.Pointer[entry], sets)}
}

func (c *cache) idOf(url, value string) id {
	both := [2]string{url, value}
	return id{maphash.Comparable(c.seeds[0], both), maphash.Comparable(c.seeds[1], both)}
}

func (c *cache) setOf(key id) *[setSize]atomic.Pointer[entry] {
	return &c.sets[key[0]%uint64(len(c.sets))]
}

func (c *cache) find(key id) *entry {
	set := c.setOf(key)
	for i := range set {
		if e := set[i].Load(); e == nil || e.id == key {
			return e
		}
	}
	return nil
}

func (c *cache) put(e *entry) {
	set := c.setOf(e.id)
	at := 0
	for i := range set {
		old := set[i].Load()
		if old == nil || old.id == e.id {
			at = i
			break
		}
		if old.evictsBefore(set[at].Load()) {
			at = i
		}
	}
	set[at].Store(e)
}

// evictsBefore reports whether e should be evicted before other. Entries without a group go first,
// because clients can invent any number of unlisted values.
func (e *entry) evictsBefore(other *entry) bool {
	if (e.group == "") != (other.group == "") {
		return e.group == ""
	}
	return e.due < other.due
}
