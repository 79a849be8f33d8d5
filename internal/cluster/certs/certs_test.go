package certs

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/cluster/certs/acmetest"
	"roost/internal/cluster/certs/renewal"
	"roost/internal/core"
	"roost/internal/plan/catchup"
	"roost/internal/testkit/waittest"
)

const name = "shop.test"

// balancer is a Manager with a listener for HTTP-01.
type balancer struct {
	*Manager
	http     string
	leads    atomic.Bool
	peer     atomic.Pointer[balancer]
	stop     func()
	fetching sync.WaitGroup
}

func settingsFor(a *acmetest.Authority, key string, names ...string) Settings {
	s := Settings{ACME: &core.ACME{Directory: a.Directory, CA: a.CA, MaxOrders: 90, BalancerKey: core.Secret(key)},
		Wants: map[string]renewal.Want{}, Challenges: []string{httpChallenge}}
	for _, name := range names {
		s.Wants[name] = renewal.Want{Name: name}
	}
	return s
}

func newBalancer(t testing.TB, dir string, s Settings) *balancer {
	b := &balancer{}
	b.Manager = New(Options{Dir: dir, Log: slog.New(slog.NewTextHandler(t.Output(), nil)), StoreSecret: func() []byte { return nil }, Leads: b.leads.Load,
		Peers: func() []core.MemberID {
			if b.peer.Load() == nil {
				return nil
			}
			return []core.MemberID{"peer"}
		},
		Call: func(ctx context.Context, _ core.MemberID, q []byte) ([]byte, error) {
			return b.peer.Load().Answer(ctx, q)
		},
		Announce: func(version []byte) {
			if peer := b.peer.Load(); peer != nil {
				peer.Announced(core.Member{ID: "peer"}, version)
			}
		},
		SetMissing: func(_ catchup.Kind, wants []catchup.Want) {
			for _, w := range wants {
				b.fetching.Go(func() { b.Fetch(t.Context(), catchup.Fetch{From: w.From[0]}) })
			}
		}})
	t.Cleanup(b.fetching.Wait)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, b.ChallengeResponse(path.Base(r.URL.Path)))
	}))
	t.Cleanup(server.Close)
	b.http = server.Listener.Addr().String()
	b.Configure(s)
	return b
}

func (b *balancer) run(t *testing.T, leads bool) *balancer {
	b.leads.Store(leads)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { b.Run(ctx) })
	b.stop = func() { cancel(); running.Wait() }
	t.Cleanup(b.stop)
	return b
}

// await waits for a certificate other than old, which may be nil.
func (b *balancer) await(t *testing.T, old *x509.Certificate) *x509.Certificate {
	t.Helper()
	waittest.For(t, "the balancer has a new certificate", func() bool { c := b.Certificate(name); return c != nil && !c.Leaf.Equal(old) })
	return b.Certificate(name).Leaf
}

// obtain returns a running leader that has a certificate.
func obtain(t *testing.T, a *acmetest.Authority, dir string) (*balancer, *x509.Certificate) {
	b := newBalancer(t, dir, settingsFor(a, "k", name))
	a.ValidateAt(b.http, "")
	return b, b.run(t, true).await(t, nil)
}

func (b *balancer) due() int {
	due, _ := b.dueOrders(time.Now())
	return len(due)
}

func TestRestartOrdersNothingAndReplacesOnlyADamagedFile(t *testing.T) {
	t.Parallel()
	a := acmetest.Start(t, acmetest.Options{})
	dir := filepath.Join(t.TempDir(), "certificates")
	b, first := obtain(t, a, dir)
	b.stop()
	files, _ := os.ReadDir(dir)
	for _, f := range files {
		if info, _ := f.Info(); info.Mode() != 0o600 || len(files) != 3 {
			t.Errorf("%s has mode %v and is one of %d files, want 0600 and 3 files", f.Name(), info.Mode(), len(files))
		}
	}
	b = newBalancer(t, dir, settingsFor(a, "k", name))
	if c := b.Certificate(name); c == nil || !c.Leaf.Equal(first) || b.Certificate("") != c || b.due() != 0 {
		t.Fatalf("status after a restart = %+v, want the saved certificate as the default and no order due", b.Status())
	}

	file, _ := b.File(name)
	text, _ := os.ReadFile(file)
	os.WriteFile(file, text[:len(text)-100], 0o600)
	obtain(t, a, dir)
	if a.Orders() != 2 || a.Accounts() != 1 {
		t.Errorf("the authority got %d orders from %d accounts, want 2 from 1", a.Orders(), a.Accounts())
	}
}

func TestOutageKeepsTheCertificateAndTheBackoffSurvivesARestart(t *testing.T) {
	t.Parallel()
	a := acmetest.Start(t, acmetest.Options{})
	dir := t.TempDir()
	b, first := obtain(t, a, dir)
	a.Down.Store(true)
	b.Renew(t.Context(), name)
	waittest.For(t, "the status reports the failed renewal", func() bool { return b.Status().Certificates[0].Error != "" })
	failed := b.Status().Certificates[0]
	b.stop()
	b = newBalancer(t, dir, settingsFor(a, "k", name))
	if s := b.Status().Certificates[0]; !strings.Contains(s.Error, "HTTP 503") || !s.NextOrder.Equal(*failed.NextOrder) ||
		s.NextOrder.Sub(*s.FailingSince) != 10*time.Second || !b.Certificate(name).Leaf.Equal(first) {
		t.Errorf("status after a restart = %+v, want an HTTP 503 error, the same 10s backoff and the old certificate", s)
	}
	a.Down.Store(false)
	a.ValidateAt(b.http, "")
	b.run(t, true).Renew(t.Context(), name)
	if b.await(t, first); b.Status().Certificates[0].Error != "" {
		t.Errorf("status after the outage = %+v, want no error", b.Status())
	}
}

func TestRenewalInformationMovesTheRenewal(t *testing.T) {
	t.Parallel()
	a := acmetest.Start(t, acmetest.Options{})
	dir := t.TempDir()
	b, first := obtain(t, a, dir)
	b.stop()
	start := time.Now().Add(48 * time.Hour).Truncate(time.Second)
	if err := a.SuggestRenewal(first, start, start.Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	b = newBalancer(t, dir, settingsFor(a, "k", name)).run(t, true)
	waittest.For(t, "the next order moves to the suggested window", func() bool { at := b.Status().Certificates[0].NextOrder; return at.Sub(start).Abs() <= time.Hour })
}

func TestPeerFetchesACertificateThatItHasMissed(t *testing.T) {
	t.Parallel()
	a := acmetest.Start(t, acmetest.Options{})
	holder, first := obtain(t, a, t.TempDir())
	follower := newBalancer(t, t.TempDir(), settingsFor(a, "k", name)).run(t, false)
	follower.peer.Store(holder)
	follower.MembersChanged()
	follower.await(t, nil)

	holder.Renew(t.Context(), name) // the holder has no peer, so it announces nothing
	second := holder.await(t, first)
	follower.Announced(core.Member{ID: "peer"}, []byte("9"))
	if got := follower.await(t, first); !got.Equal(second) {
		t.Errorf("the follower has certificate %v, want %v", got.SerialNumber, second.SerialNumber)
	}
}

func TestPeersShareCertificatesOnlyWithTheSameKey(t *testing.T) {
	t.Parallel()
	a := acmetest.Start(t, acmetest.Options{})
	holder, first := obtain(t, a, t.TempDir())
	holder.leads.Store(false)

	// A member with only the gossip key gets nothing, and cannot plant a certificate or a challenge.
	other := acmetest.Start(t, acmetest.Options{})
	agent, _ := obtain(t, other, t.TempDir())
	agent.Configure(settingsFor(other, "gossip key", name))
	sealer, _ := renewal.NewSealer([]byte("gossip key"), "")
	planted, _ := os.ReadFile(filepath.Join(agent.o.Dir, renewal.FileName(name)))
	response, _ := holder.Answer(t.Context(), sealer.Seal(&renewal.Message{Want: map[string]renewal.Version{name: {}}, Records: [][]byte{planted},
		Challenge: &renewal.Challenge{Type: httpChallenge, Name: name, Token: "t", Response: "r"}}, newNonce(), nil))
	holder.peer.Store(agent)
	holder.MembersChanged()
	waittest.For(t, "the status lists the member with another key", func() bool { return len(holder.Status().NotShared) == 1 })
	if len(response) > 0 || !holder.Certificate(name).Leaf.Equal(first) || holder.ChallengeResponse("t") != "" {
		t.Errorf("a member with another key got the response %q, want none, and no change to the certificate or challenges", response)
	}

	// A new leader fetches the certificate and the account, and its peer answers the next challenge.
	next := newBalancer(t, t.TempDir(), settingsFor(a, "k", name))
	next.peer.Store(holder)
	holder.peer.Store(next)
	next.MembersChanged()
	if !next.run(t, true).await(t, nil).Equal(first) {
		t.Error("the new leader ordered a certificate, want it to fetch the existing one")
	}
	holder.Renew(t.Context(), name)
	if !next.await(t, first).Equal(holder.await(t, first)) || a.Orders() != 2 || a.Accounts() != 1 {
		t.Errorf("after the renewal: %d orders from %d accounts; want 2 from 1, and the same certificate on both balancers", a.Orders(), a.Accounts())
	}
}

func TestHourlyLimitSurvivesARestart(t *testing.T) {
	t.Parallel()
	a := acmetest.Start(t, acmetest.Options{AccountID: "id", AccountKey: bytes.Repeat([]byte{1}, 32)})
	dir := t.TempDir()
	s := settingsFor(a, "k", name, "x.test", "y.test")
	s.ACME.MaxOrders, s.ACME.AccountID, s.ACME.AccountKey = 1, "id", bytes.Repeat([]byte{1}, 32)
	for range 2 {
		b := newBalancer(t, dir, s)
		a.ValidateAt(b.http, "")
		b.run(t, true).await(t, nil)
		waittest.For(t, "the hourly limit throttles the third name", func() bool { return b.Status().Certificates[2].Throttled })
		b.stop()
	}
	if a.Orders() != 1 {
		t.Errorf("the authority got %d orders, want 1", a.Orders())
	}
}

func TestHandshakeForAnUnknownNameOrdersNothing(t *testing.T) {
	a := acmetest.Start(t, acmetest.Options{})
	b, _ := obtain(t, a, t.TempDir())
	if c := b.Certificate("unknown.test"); c != nil || b.due() != 0 || a.Orders() != 1 {
		t.Errorf("unknown name: has a certificate: %t, %d orders due, %d placed; want false, 0, 1", c != nil, b.due(), a.Orders())
	}
}

func TestNothingIsOrderedIfDirectoryIsUnwritable(t *testing.T) {
	t.Parallel()
	a := acmetest.Start(t, acmetest.Options{})
	b := newBalancer(t, filepath.Join(a.CAFile, "below a file"), settingsFor(a, "k", name)).run(t, true)
	waittest.For(t, "the status reports an error for the certificate", func() bool { return b.Status().Certificates[0].Error != "" })
	if a.Requests() != 0 || b.Status().SaveError == "" {
		t.Errorf("the authority got %d requests, status %+v; want no request and a SaveError", a.Requests(), b.Status())
	}
}

func TestFailedWritesAreRepeated(t *testing.T) {
	t.Parallel()
	a := acmetest.Start(t, acmetest.Options{})
	obstacle := filepath.Join(t.TempDir(), "state")
	if err := os.WriteFile(obstacle, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	leader, cert := obtain(t, a, t.TempDir())
	dir := filepath.Join(obstacle, "certificates")
	b := newBalancer(t, dir, settingsFor(a, "k", name)).run(t, false)
	b.peer.Store(leader)
	if err := b.fetch(t.Context(), "peer", []string{name}); err != nil || b.Certificate(name) == nil || b.Status().SaveError == "" {
		t.Fatalf("fetch = %v, status %+v; want a certificate that is served but not saved", err, b.Status())
	}

	if err := os.Remove(obstacle); err != nil {
		t.Fatal(err)
	}
	waittest.For(t, "SaveError is cleared", func() bool { return b.Status().SaveError == "" })
	b.stop()
	b = newBalancer(t, dir, settingsFor(a, "k", name))
	if c := b.Certificate(name); c == nil || !c.Leaf.Equal(cert) || b.account == nil {
		t.Errorf("status after a restart = %+v, want the fetched certificate and account", b.Status())
	}
}

func TestNamesAndChallengesFollowTheListeners(t *testing.T) {
	route := func(pool core.PoolRef, hosts ...string) *core.Route {
		return &core.Route{Pool: pool, PoolID: "app", Match: core.Match{Hosts: hosts}}
	}
	cfg := &core.Config{Pools: []core.Pool{{}, {Announced: true}}, Listeners: []core.Listener{
		{TLS: &core.TLS{ACME: &core.ACME{Names: []string{"listed.test"}}},
			Routes: []*core.Route{route(1, "app.test", "both.test"), route(0, "both.test", "*.test", "10.0.0.1"), route(0, "")}},
		{Address: ":80", Routes: []*core.Route{route(0, "plain.test")}}}}
	const want = "map[app.test:{app.test app} both.test:{both.test } listed.test:{listed.test }] [http-01 tls-alpn-01]"
	if s := SettingsOf(cfg); fmt.Sprint(s.Wants, " ", s.Challenges) != want {
		t.Errorf("SettingsOf = %+v, want the names and challenges %s", s, want)
	}
	cfg.Listeners = cfg.Listeners[:1]
	if s := SettingsOf(cfg); fmt.Sprint(s.Challenges) != "[tls-alpn-01]" {
		t.Errorf("challenges without an HTTP listener = %v, want [tls-alpn-01]", s.Challenges)
	}
}
