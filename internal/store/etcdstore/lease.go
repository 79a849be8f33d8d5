package etcdstore

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/store"
)

// leaseValue is the stored form of a lease.
type leaseValue struct {
	Holder core.Incarnation `json:"holder"` // zero if the lease was released
	Term   uint64           `json:"term"`
}

func encode(l store.Lease) string {
	text, err := json.Marshal(leaseValue(l))
	if err != nil {
		panic(err) // cannot happen: only a number and hex digits
	}
	return string(text)
}

// lastLease returns the most recently granted lease, even if it has expired.
func (d *database) lastLease(now *view) (store.Lease, error) {
	var l leaseValue
	if text := now.value(keyLast); text != "" {
		if err := json.Unmarshal([]byte(text), &l); err != nil {
			return store.Lease{}, d.corrupt(keyLast, err)
		}
	}
	return store.Lease(l), nil
}

func (d *database) Peek(ctx context.Context) (p store.Peek, err error) {
	err = d.track(ctx, func(ctx context.Context) error {
		now, err := d.get(ctx, "check for changes", keyRevision, keyEpoch, keyLast, keyHeld)
		if err != nil {
			return err
		}
		last, err := d.lastLease(now)
		if err != nil {
			return err
		}
		p.Term = last.Term
		if now.keys[keyHeld] != nil {
			p.Leader = last.Holder
		}
		p.Rev, err = d.revision(now)
		if err != nil {
			return err
		}
		p.Epoch, err = store.DecodeEpoch(d.name, now.value(keyEpoch))
		return err
	})
	if err != nil {
		return store.Peek{}, err
	}
	return p, nil
}

func (d *database) AcquireLease(ctx context.Context, b store.LeaseRequest) (l store.Lease, err error) {
	if err := b.Check(d.name); err != nil {
		return l, err
	}
	const doing = "acquire the lease"
	err = d.track(ctx, func(ctx context.Context) error {
		_, err := d.update(ctx, doing, []string{keyLast, keyHeld}, func(now *view) ([]change, error) {
			last, err := d.lastLease(now)
			if err != nil {
				return nil, err
			}
			held := now.keys[keyHeld]
			if l, err = b.Grant(d.name, last, held == nil); err != nil {
				return nil, err
			}
			if l == last && held != nil {
				if kept, err := d.renew(ctx, doing, held.Lease, b.TTL); err != nil || kept {
					return nil, err
				}
			}
			id, err := d.grant(ctx, doing, b.TTL)
			return []change{{key: keyLast, value: encode(l)}, {key: keyHeld, value: encode(l), lease: id}}, err
		})
		return err
	})
	if err != nil {
		return store.Lease{}, err
	}
	return l, nil
}

func (d *database) Resign(ctx context.Context, l store.Lease) error {
	return d.track(ctx, func(ctx context.Context) error {
		_, err := d.update(ctx, "release the lease", []string{keyLast}, func(now *view) ([]change, error) {
			if last, err := d.lastLease(now); err != nil || last != l || l == (store.Lease{}) {
				return nil, err
			}
			return []change{{key: keyLast, value: encode(store.Lease{Term: l.Term})}, {key: keyHeld}}, nil
		})
		return err
	})
}

func (d *database) RegisterMember(ctx context.Context, self core.Member) (all []core.Member, err error) {
	text, err := store.EncodeMember(self)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", d.name, err)
	}
	const doing = "find the other balancers"
	err = d.track(ctx, func(ctx context.Context) error {
		now, err := d.get(ctx, doing, keyMembers)
		if err != nil {
			return err
		}
		key := keyMembers + string(self.ID)
		kept := false
		for _, kv := range now.below[keyMembers] {
			if string(kv.Key) == d.prefix+key && string(kv.Value) == text {
				if kept, err = d.renew(ctx, doing, kv.Lease, store.MemberTTL); err != nil {
					return err
				}
			}
		}
		if !kept {
			id, err := d.grant(ctx, doing, store.MemberTTL)
			if err != nil {
				return err
			}
			_, err = d.update(ctx, doing, nil, func(*view) ([]change, error) { return []change{{key, text, id}}, nil })
			if err != nil {
				return err
			}
			if now, err = d.get(ctx, doing, keyMembers); err != nil {
				return err
			}
		}
		for _, kv := range now.below[keyMembers] {
			m, err := store.DecodeMember(d.name, core.MemberID(strings.TrimPrefix(string(kv.Key), d.prefix+keyMembers)), string(kv.Value))
			if err != nil {
				return err
			}
			all = append(all, m)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

// grant creates an etcd lease. If no key is ever attached to it, the lease simply expires.
func (d *database) grant(ctx context.Context, doing string, last time.Duration) (id int64, err error) {
	var given ttl
	err = d.call(ctx, doing, func(ctx context.Context) error {
		return d.client.request(ctx, "lease/grant", ttl{Seconds: seconds(last)}, &given)
	})
	return given.ID, err
}

// renew renews an etcd lease, which needs no disk write. kept is false if the lease has expired or
// its TTL is too short.
func (d *database) renew(ctx context.Context, doing string, id int64, last time.Duration) (kept bool, err error) {
	var now renewed
	err = d.call(ctx, doing, func(ctx context.Context) error {
		err := d.client.request(ctx, "lease/keepalive", ttl{ID: id}, &now)
		if hasMessage(err, leaseNotFound) {
			return nil
		}
		return err
	})
	return err == nil && now.Result.Seconds >= seconds(last), err // etcd may have granted more than requested
}

// seconds rounds d up to whole seconds, the unit of etcd leases.
func seconds(d time.Duration) int64 { return int64((d + time.Second - 1) / time.Second) }
