package seeds

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"roost"
	"roost/internal/cluster/bucket"
	"roost/internal/cluster/gossip"
	"roost/internal/cluster/seeds/seedlist"
)

// bucketSource is the cluster's object in a bucket. One goroutine asks it.
type bucketSource struct {
	object  *bucket.Object
	openErr error // why there is no object
	cluster string
	writes  bool // this is a balancer
	hasKeys bool // the member's keys are the bucket's. Other keys never go into it, and are never replaced
	private bool // a request without credentials did not get the object
	copy    *localCopy
}

func newBucketSource(o *gossip.Options, at roost.BucketObject, stateDir string) *bucketSource {
	b := &bucketSource{cluster: o.Cluster, writes: o.Self.Roles&roost.Balancer != 0, hasKeys: len(o.Keys) == 0}
	b.object, b.openErr = bucket.New(at)
	b.copy = openCopy(stateDir, copyState{Cluster: o.Cluster, Object: at.String(), Endpoint: at.Endpoint}, b.hasKeys, o.Log)
	return b
}

// ask reads the object, and writes it if this is a balancer. heard are the addresses of the other balancers that c hears.
func (b *bucketSource) ask(ctx context.Context, c *gossip.Cluster, heard []string) (a answer) {
	if b.hasKeys {
		b.copy.member.Store(c)
	}
	var found seedlist.Object
	switch {
	case b.openErr != nil:
		a.err = b.openErr
	case b.writes:
		found, a.err = b.write(ctx, c.Self(), heard)
	default:
		found, a.err = b.read(ctx)
	}
	a.addresses = found.Addresses()
	// An agent can't write its keys back. If they reach no balancer, it takes the bucket's even if those seem out of date.
	ring := b.copy.update(found, !b.writes && len(heard) == 0)
	if a.err == nil {
		a.notes = b.checkKeys(ctx, c.Keys(), found.Ring)
	} else if b.hasKeys && !ring.Agreed() {
		a.err = fmt.Errorf("this member has no key yet, and hears nobody: %w", a.err)
	}
	return a
}

func (b *bucketSource) read(ctx context.Context) (seedlist.Object, error) {
	body, err := b.object.Read(ctx)
	if err != nil {
		return seedlist.Object{}, err
	}
	found, err := seedlist.Decode(body, b.cluster)
	switch {
	case err != nil:
	case len(found.Seeds) == 0:
		err = errors.New("no balancer has written the object yet")
	case b.hasKeys && !found.Ring.Agreed():
		err = seedlist.ErrKeyElsewhere
	}
	return found, err
}

// write returns the seeds that it read, expired or not, and the keys that are in the bucket now as far as it knows.
func (b *bucketSource) write(ctx context.Context, self roost.Member, heard []string) (found seedlist.Object, err error) {
	var next seedlist.Object
	err = b.object.Update(ctx, func(old []byte) (_ []byte, err error) {
		if found, err = seedlist.Decode(old, b.cluster); err != nil {
			return nil, err
		}
		seed := seedlist.Seed{Member: self.ID, Address: netip.MustParseAddrPort(self.Addr), Written: time.Now().UTC()}
		if next, err = found.With(seed, b.copy.ring(), heard); err != nil {
			return nil, err
		}
		return next.Encode()
	})
	if err == nil {
		found.Ring = next.Ring
	}
	return found, err
}

func (b *bucketSource) checkKeys(ctx context.Context, own [][]byte, found seedlist.Ring) (notes []string) {
	if !found.Agreed() {
		return nil
	}
	if !b.hasKeys && !slices.ContainsFunc(own, func(k []byte) bool { return bytes.Equal(k, found.Keys[0]) }) {
		notes = append(notes, "this member was given another key than the object has, so it does not hear members that take theirs from there; if there are none, delete the object")
	}
	if b.writes && !b.private {
		if b.private = !b.object.Public(ctx); !b.private {
			notes = append(notes, "the object has the key of the cluster, and can be read without credentials: make it private, then change the key with 'roost keyring'")
		}
	}
	return notes
}
