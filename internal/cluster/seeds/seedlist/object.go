package seedlist

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"roost"
	"roost/internal/format/pki"
)

const (
	// format changes when older versions must leave the object alone.
	format = 1
	// Expiry is how long a seed stays without being written: as long as a cluster waits for a silent balancer.
	Expiry = 10 * time.Minute
	// KeySize and maxKeys are those of gossip.
	KeySize = 32
	maxKeys = 8
)

// Object is what a cluster keeps in a bucket.
type Object struct {
	Format  int    `json:"roost"`
	Cluster string `json:"cluster"`
	Ring    Ring   `json:"keyring,omitzero"` // none if the balancers have their keys from elsewhere
	Seeds   []Seed `json:"seeds"`            // the last one written comes first
}

// Seed is a balancer. Seeds are told apart by address, so that two balancers with one name find each other.
type Seed struct {
	Member  roost.MemberID `json:"member"`
	Address netip.AddrPort `json:"address"`
	Written time.Time      `json:"written"`
}

// Ring is the keys of gossip, with what it takes to choose between two sets of them.
type Ring struct {
	Keys    [][]byte  `json:"keys"`    // the first encrypts
	Created time.Time `json:"created"` // when the cluster's first key went into the bucket. Zero: these keys never did
	Changes uint64    `json:"changes"` // steps of rotation since then, which all members count alike
}

// Agreed reports whether the keys are a cluster's, and not one that a member began with for lack of them.
func (r Ring) Agreed() bool { return !r.Created.IsZero() }

// Beats reports whether r replaces other. The older cluster wins, so a newcomer that found the object deleted does not change the key
// of those that run. Within a cluster the later rotation wins, so neither a backup nor a member that was away brings back a removed key.
func (r Ring) Beats(other Ring) bool {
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

// Decode reads the object of a cluster; no bytes are an empty one. After an error the object must not be overwritten.
func Decode(body []byte, cluster string) (Object, error) {
	if body = bytes.TrimSpace(pki.Text(body)); len(body) == 0 {
		return Object{Format: format, Cluster: cluster}, nil
	}
	var o Object
	switch err := json.Unmarshal(body, &o); {
	case o.Format > format:
		return Object{}, fmt.Errorf("the object has format %d, of a later version of Roost", o.Format)
	case err != nil || o.Format != format:
		return Object{}, errors.New("the object is not Roost's, or is damaged: name another one, or delete it")
	case o.Cluster != cluster:
		return Object{}, fmt.Errorf("the object belongs to the cluster %.64q, and this is %q", o.Cluster, cluster)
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

// Addresses are those of all seeds, sorted. Old ones count too: the bucket may have been away, or a clock wrong.
func (o Object) Addresses() (all []string) {
	for _, s := range o.Seeds {
		all = append(all, s.Address.String())
	}
	slices.Sort(all)
	return all
}

// ErrKeyElsewhere keeps a member without a key from founding a second cluster beside the first.
var ErrKeyElsewhere = errors.New("the object has no key, because its balancers have theirs from a file, the environment or a store: give this member the same")

// With returns the object as the balancer self writes it. own is empty if its keys are not for the bucket. Seeds that it hears never expire.
func (o Object) With(self Seed, own Ring, heard []string) (Object, error) {
	seeds := []Seed{self}
	for _, s := range o.Seeds {
		alive := self.Written.Sub(s.Written).Abs() < Expiry || slices.Contains(heard, s.Address.String())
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
	if own.Beats(o.Ring) {
		o.Ring = own
	}
	o.Seeds = seeds
	return o, nil
}
