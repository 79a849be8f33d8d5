package store

import (
	"context"
	"crypto/rand"

	"roost/internal/core"
)

// CheckWrite makes the smallest possible write: it records a member without an address, which balancers ignore. The
// record differs each time, because etcd only renews an unchanged one, and that works even when it is full.
func CheckWrite(ctx context.Context, s Store) error {
	_, err := s.RegisterMember(ctx, core.Member{ID: "self", Version: rand.Text()})
	return err
}
