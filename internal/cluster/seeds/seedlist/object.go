package seedlist

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/format/textfile"
)

const (
	// format is the version of the object's format. Increase it when older releases must not modify
	// the object.
	format = 1
	// Expiry is how long a seed is kept after its last write. It equals the time that a cluster
	// waits for an unreachable balancer.
	Expiry = 10 * time.Minute
	// KeySize and maxKeys match the limits of gossip.
	KeySize = 32
	maxKeys = 8
)

// Object is the data that a cluster stores in a bucket.
type Object struct {
	Format  int    `json:"roost"`
	Cluster string `json:"cluster"`
	Ring    Ring   `json:"keyring,omitzero"` // zero if the balancers get their keys elsewhere
	Seeds   []Seed `json:"seeds"`            // most recently written first
}

// Seed is a balancer's entry. Seeds are identified by address, so that two balancers with the same
// name can find each other.
type Seed struct {
	Member  core.MemberID  `json:"member"`
	Address netip.AddrPort `json:"address"`
	Written time.Time      `json:"written"`
}

// Ring holds the gossip keys and the metadata needed to choose between two sets of keys.
type Ring struct {
	Keys    [][]byte  `json:"keys"`    // the first encrypts
	Created time.Time `json:"created"` // when the cluster's first key was uploaded; zero if never
	Changes uint64    `json:"changes"` // rotation steps since then; the same on all members
}

// Agreed reports whether the keys belong to a cluster, as opposed to being a member's temporary
// random key.
func (r Ring) Agreed() bool { return !r.Created.IsZero() }

// Supersedes reports whether r takes precedence over other. The older cluster wins, so a new member that
// finds the object deleted does not change the key of running members. Within a cluster the later
// rotation wins, so neither a restored backup nor a returning member brings back a removed key.
func (r Ring) Supersedes(other Ring) bool {
	switch {
	case !r.Agreed() || !other.Agreed():
		return r.Agreed()
	case !r.Created.Equal(other.Created):
		return r.Created.Before(other.Created)
	}
	return r.Changes > other.Changes
}

// Valid reports whether gossip can use the keys.
func (r Ring) Valid() bool {
	return r.Agreed() && len(r.Keys) > 0 && len(r.Keys) <= maxKeys && !slices.ContainsFunc(r.Keys, func(k []byte) bool { return len(k) != KeySize })
}

// Decode parses a cluster's object. Empty input yields an empty Object. After an error the object
// must not be overwritten.
func Decode(body []byte, cluster string) (Object, error) {
	if body = bytes.TrimSpace(textfile.Convert(body)); len(body) == 0 {
		return Object{Format: format, Cluster: cluster}, nil
	}
	var o Object
	switch err := json.Unmarshal(body, &o); {
	case o.Format > format:
		return Object{}, fmt.Errorf("the object has format %d, from a later version of Roost", o.Format)
	case err != nil || o.Format != format:
		return Object{}, errors.New("the object is damaged or was not written by Roost: use another object, or delete it")
	case o.Cluster != cluster:
		return Object{}, fmt.Errorf("the object belongs to the cluster %.64q, not %q", o.Cluster, cluster)
	case !o.Ring.Valid() && (o.Ring.Agreed() || len(o.Ring.Keys) > 0):
		return Object{}, errors.New("the keyring in the object is damaged: delete the object")
	}
	o.Seeds = slices.DeleteFunc(o.Seeds, func(s Seed) bool { return !s.Address.IsValid() })
	o.Seeds = o.Seeds[:min(len(o.Seeds), MaxSeeds)]
	return o, nil
}

func (o Object) Encode() ([]byte, error) {
	body, err := json.MarshalIndent(o, "", "  ")
	return append(body, '\n'), err
}

// Addresses returns the sorted addresses of all seeds. It includes expired seeds, because the
// bucket may have been unavailable or a clock wrong.
func (o Object) Addresses() (all []string) {
	for _, s := range o.Seeds {
		all = append(all, s.Address.String())
	}
	slices.Sort(all)
	return all
}

// ErrKeyElsewhere is returned when a member needs the bucket's key but the balancers get theirs
// elsewhere. It keeps the member from starting a second cluster.
var ErrKeyElsewhere = errors.New("the object has no key, because the balancers get theirs from a file, the environment or a store: give this member the same key")

// With returns the object as the balancer self should write it. own is empty if the balancer's keys
// must not be uploaded. Seeds whose addresses are in reachable never expire.
func (o Object) With(self Seed, own Ring, reachable []string) (Object, error) {
	seeds := []Seed{self}
	for _, s := range o.Seeds {
		alive := self.Written.Sub(s.Written).Abs() < Expiry || slices.Contains(reachable, s.Address.String())
		if alive && s.Address != self.Address && len(seeds) < MaxSeeds {
			seeds = append(seeds, s)
		}
	}
	if len(own.Keys) > 0 && !own.Agreed() && !o.Ring.Agreed() {
		if len(seeds) > 1 {
			return o, ErrKeyElsewhere
		}
		own.Created = self.Written
	}
	if own.Supersedes(o.Ring) {
		o.Ring = own
	}
	o.Seeds = seeds
	return o, nil
}
