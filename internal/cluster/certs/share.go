package certs

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"sync"

	"roost/internal/cluster/certs/renewal"
	"roost/internal/core"
)

// errStarting makes a peer repeat a request that has arrived before the first Configure, which sets the secret.
var errStarting = errors.New("share certificates: the balancer is still starting")

// Answer handles a request from another member.
func (m *Manager) Answer(ctx context.Context, request []byte) ([]byte, error) {
	m.mu.Lock()
	sealer := m.sealer
	configured := m.configured
	m.mu.Unlock()
	if !configured {
		return nil, errStarting
	}
	in, err := sealer.Open(request, nil)
	if err != nil {
		return nil, nil // the empty response means renewal.ErrOtherKey
	}
	if err := m.receive(in); err != nil {
		return nil, err
	}
	if in.Challenge != nil {
		if err := m.prepare(ctx, in.Challenge); err != nil {
			return nil, err
		}
	}
	m.mu.Lock()
	out := &renewal.Message{Account: m.account}
	for name, have := range in.Want {
		if r := m.records[name]; r.Version().After(have) {
			out.Records = append(out.Records, r.Encode())
		}
	}
	m.mu.Unlock()
	return sealer.Seal(out, newNonce(), request), nil
}

func newNonce() (n renewal.Nonce) {
	rand.Read(n[:]) // never fails: crypto/rand ends the process instead
	return n
}

// receive takes over the account and the records of a peer's message.
func (m *Manager) receive(in *renewal.Message) error {
	if in.Account != nil {
		m.takeAccount(in.Account)
	}
	var errs []error
	for _, file := range in.Records {
		r, err := renewal.Decode(file)
		if err == nil && r.PEM != nil {
			_, err = r.Certificate()
		}
		if err == nil {
			m.take(r)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (m *Manager) takeAccount(a *renewal.Account) {
	m.saving.Lock()
	defer m.saving.Unlock()
	m.mu.Lock()
	taken := m.settings.ACME != nil && m.settings.ACME.Directory == a.Directory && a.Replaces(m.account) &&
		(m.droppedAccount == nil || !bytes.Equal(a.Key, m.droppedAccount.Key))
	if taken {
		m.account = a
		m.raiseVersion()
	}
	m.mu.Unlock()
	if taken {
		m.saveJSON(accountFile(a.Directory), a) // the status reports a failure
		m.changed()
	}
}

// exchange sends a message to one peer, and takes over the contents of its response.
func (m *Manager) exchange(ctx context.Context, peer core.MemberID, out renewal.Message) error {
	m.mu.Lock()
	sealer := m.sealer
	out.Account = m.account
	m.mu.Unlock()
	var in *renewal.Message
	err := renewal.ErrOtherKey
	if sealer != nil {
		request := sealer.Seal(&out, newNonce(), nil)
		var response []byte
		response, err = m.o.Call(ctx, peer, request)
		if err != nil {
			return err
		}
		in, err = sealer.Open(response, request)
	}
	m.mu.Lock()
	if differs := errors.Is(err, renewal.ErrOtherKey); differs != m.notShared[peer] {
		delete(m.notShared, peer)
		if differs {
			m.notShared[peer] = true
		}
		m.status = nil
	}
	m.mu.Unlock()
	if err != nil {
		return err
	}
	return m.receive(in)
}

// eachPeer calls f for all peers concurrently, and reports whether all calls succeeded.
func (m *Manager) eachPeer(f func(core.MemberID) error) (ok bool) {
	peers := m.o.Peers()
	errs := make([]error, len(peers))
	var calls sync.WaitGroup
	for i, peer := range peers {
		calls.Go(func() {
			errs[i] = f(peer)
			if errs[i] != nil {
				m.o.Log.Debug("cannot exchange certificates with a peer", "member", string(peer), "error", errs[i])
			}
		})
	}
	calls.Wait()
	return errors.Join(errs...) == nil
}

// publish takes a record, and sends it to all peers. Those that miss it see the new version.
func (m *Manager) publish(ctx context.Context, r *renewal.Record) {
	m.take(r)
	out := renewal.Message{Records: [][]byte{r.Encode()}}
	m.eachPeer(func(peer core.MemberID) error { return m.exchange(ctx, peer, out) })
}

// fetch asks a peer for newer records of the given names.
func (m *Manager) fetch(ctx context.Context, peer core.MemberID, names []string) error {
	for rest := names; ; {
		want := map[string]renewal.Version{}
		count := min(len(rest), renewal.MaxWant)
		m.mu.Lock()
		for _, name := range rest[:count] {
			want[name] = m.records[name].Version()
		}
		m.mu.Unlock()
		rest = rest[count:]
		if err := m.exchange(ctx, peer, renewal.Message{Want: want}); err != nil || len(rest) == 0 {
			return err
		}
	}
}
