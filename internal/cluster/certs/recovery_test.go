package certs

import (
	"crypto/x509"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"roost/internal/cluster/certs/acmetest"
	"roost/internal/cluster/certs/renewal"
	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// awaitFailure waits until the orders of all names have failed, and returns the first name's status.
func (b *balancer) awaitFailure(t *testing.T) core.AutoCertStatus {
	t.Helper()
	waittest.For(t, "the orders of all names have failed", func() bool {
		return !slices.ContainsFunc(b.Status().Certificates, func(c core.AutoCertStatus) bool { return c.Error == "" })
	})
	return b.Status().Certificates[0]
}

// refusing returns an authority that rejects requests below a path as Let's Encrypt does, while
// refuse returns true.
func refusing(t *testing.T, path string, status int, retryAfter string, refuse func() bool) *acmetest.Authority {
	return acmetest.Start(t, acmetest.Options{Wrap: func(pebble http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !strings.HasPrefix(r.URL.Path, path) || !refuse() {
				pebble.ServeHTTP(w, r)
				return
			}
			w.Header().Set("Content-Type", "application/problem+json")
			w.Header().Set("Retry-After", retryAfter)
			w.WriteHeader(status)
			io.WriteString(w, `{"type":"urn:ietf:params:acme:error:rateLimited","detail":"retry later"}`)
		})
	}})
}

func always() bool { return true }

// editing returns an authority whose authorizations pass through edit.
func editing(t *testing.T, edit func(authz map[string]any, challenges []any)) *acmetest.Authority {
	return acmetest.Start(t, acmetest.Options{Wrap: func(pebble http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			response := httptest.NewRecorder()
			pebble.ServeHTTP(response, r)
			body := response.Body.Bytes()
			var authz map[string]any
			if json.Unmarshal(body, &authz) == nil && authz["challenges"] != nil {
				edit(authz, authz["challenges"].([]any))
				body, _ = json.Marshal(authz)
			}
			maps.Copy(w.Header(), response.Header())
			w.WriteHeader(response.Code)
			w.Write(body)
		})
	}})
}

func TestReturningToAnAuthorityRestoresItsCertificateOnAllBalancers(t *testing.T) {
	t.Parallel()
	trusted := acmetest.Start(t, acmetest.Options{})
	staging := acmetest.Start(t, acmetest.Options{})
	dir := t.TempDir()
	b, first := obtain(t, trusted, dir)
	staging.ValidateAt(b.http, "")
	b.Configure(settingsFor(staging, "k", name))
	trial := b.await(t, first)
	b.stop()

	// The follower has only the staging certificate. The hourly limit is used up, but does not apply.
	s := settingsFor(trusted, "k", name)
	s.ACME.MaxOrders = 1
	b = newBalancer(t, dir, s)
	follower := newBalancer(t, t.TempDir(), s)
	follower.peer.Store(b)
	if err := follower.fetch(t.Context(), "peer", []string{name}); err != nil || !follower.await(t, nil).Equal(trial) {
		t.Fatalf("fetch = %v, want the follower to get the staging certificate", err)
	}
	b.peer.Store(follower)
	if !b.run(t, true).await(t, trial).Equal(first) || !follower.await(t, trial).Equal(first) {
		t.Error("after returning to the first authority, a balancer does not serve that authority's certificate")
	}
	b.Configure(settingsFor(staging, "k", name))
	if !b.await(t, first).Equal(trial) || trusted.Orders() != 1 || staging.Orders() != 1 {
		t.Errorf("back at staging: %d trusted and %d staging orders; want one each, and the staging certificate", trusted.Orders(), staging.Orders())
	}
}

func TestPauseAndHourlyLimitApplyOnlyToTheirAuthority(t *testing.T) {
	t.Parallel()
	limited := refusing(t, "/order-plz", http.StatusTooManyRequests, "7200", always)
	other := acmetest.Start(t, acmetest.Options{})
	dir := t.TempDir()
	start := func(a *acmetest.Authority) *balancer {
		s := settingsFor(a, "k", name)
		s.ACME.MaxOrders = 1
		b := newBalancer(t, dir, s)
		a.ValidateAt(b.http, "")
		return b
	}
	b := start(limited).run(t, true)
	failed := b.awaitFailure(t)
	b.stop()
	b = start(other).run(t, true)
	b.await(t, nil)
	b.stop()
	if next := start(limited).Status().Certificates[0].NextOrder; next == nil || !next.Equal(*failed.NextOrder) {
		t.Errorf("back at the first authority, the order is due at %v, want %v", next, failed.NextOrder)
	}
}

func TestOrderContinuesAfterAShortRetryAfter(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"/dir", "/nonce-plz", "/order-plz", "/authZ/", "/finalize-order/"} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			var refused atomic.Pointer[time.Time]
			a := refusing(t, path, http.StatusServiceUnavailable, "1", func() bool {
				if refused.CompareAndSwap(nil, new(time.Now())) {
					return true
				}
				if waited := time.Since(*refused.Load()); waited < time.Second {
					t.Errorf("the request was retried after %v, want at least the Retry-After of 1s", waited)
				}
				return false
			})
			obtain(t, a, t.TempDir())
			if refused.Load() == nil || a.Orders() != 1 {
				t.Errorf("request refused at %v, %d orders; want a refusal and 1 order", refused.Load(), a.Orders())
			}
		})
	}
}

func TestRetryAfterSetsTheNextAttempt(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		status     int
		retryAfter string
		want       time.Duration
	}{{503, "120", 2 * time.Minute}, {503, "", 10 * time.Second}, {429, "122400", 34 * time.Hour}, {429, "soon", time.Hour}} {
		t.Run(c.want.String(), func(t *testing.T) {
			t.Parallel()
			a := refusing(t, "/order-plz", c.status, c.retryAfter, always)
			began := time.Now()
			b := newBalancer(t, t.TempDir(), settingsFor(a, "k", name)).run(t, true)
			s := b.awaitFailure(t)
			if s.Error != "retry later" || s.NextOrder.Sub(began) < c.want || s.NextOrder.Sub(*s.FailingSince) > c.want {
				t.Errorf("status has error %q and the next attempt in %v, want %q and %v", s.Error, s.NextOrder.Sub(*s.FailingSince), "retry later", c.want)
			}
		})
	}
}

func TestRetryAfterDateIgnoresTheLocalClock(t *testing.T) {
	h := http.Header{"Date": {"Thu, 01 Jan 2026 12:00:00 GMT"}, "Retry-After": {"Thu, 01 Jan 2026 12:05:00 GMT"}}
	if got := retryAfter(h, time.Now()); got != 5*time.Minute {
		t.Errorf("retryAfter(%v) = %v, want 5m", h, got)
	}
}

func TestBusyAuthorityPausesTheOrdersOfAllNames(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	a := refusing(t, "/order-plz", http.StatusServiceUnavailable, "600", func() bool { return requests.Add(1) > 0 })
	newBalancer(t, t.TempDir(), settingsFor(a, "k", strings.Fields("a b c d e f g h i j")...)).run(t, true).awaitFailure(t)
	if requests.Load() > maxConcurrent {
		t.Errorf("the busy authority got %d order requests, want at most %d", requests.Load(), maxConcurrent)
	}
}

func TestAttemptsThatPlaceNoOrderAreNotCounted(t *testing.T) {
	t.Parallel()
	a := acmetest.Start(t, acmetest.Options{})
	dir := t.TempDir()
	a.Down.Store(true)
	s := settingsFor(a, "k", name, "x.test")
	s.ACME.MaxOrders = 1
	b := newBalancer(t, dir, s).run(t, true)
	b.awaitFailure(t)
	b.stop()
	a.Down.Store(false)
	b = newBalancer(t, dir, s)
	a.ValidateAt(b.http, "")
	b.Renew(t.Context(), name)
	b.run(t, true)
	waittest.For(t, "the authority has received one order", func() bool { return a.Orders() == 1 })
}

func TestRestartSkipsTheBackoffOnlyWithChangedSettings(t *testing.T) {
	t.Parallel()
	a := acmetest.Start(t, acmetest.Options{})
	dir := t.TempDir()
	b := newBalancer(t, dir, settingsFor(a, "k", name)).run(t, true) // the validation reaches no listener
	b.awaitFailure(t)
	b.stop()
	for what, change := range map[string]func(*Settings){
		"nothing":   func(*Settings) {},
		"directory": func(s *Settings) { s.ACME.Directory = "https://" + porttest.Free(t) },
		"email":     func(s *Settings) { s.ACME.Email = "ops@example.com" },
		"challenge": func(s *Settings) { s.Challenges = []string{alpnChallenge} },
		"address":   func(s *Settings) { s.Addresses = []string{":80"} },
	} {
		s := settingsFor(a, "k", name)
		change(&s)
		if next := newBalancer(t, dir, s).Status().Certificates[0].NextOrder; (next == nil) != (what != "nothing") {
			t.Errorf("after a change of %s, the next order is due at %v; want a backoff only if nothing changed", what, next)
		}
	}
}

func TestFailedChallengeThatStaysPendingIsReported(t *testing.T) {
	t.Parallel()
	a := editing(t, func(authz map[string]any, challenges []any) { // as step-ca does
		authz["status"] = "pending"
		for _, c := range challenges {
			c.(map[string]any)["status"] = "pending"
		}
	})
	b := newBalancer(t, t.TempDir(), settingsFor(a, "k", name)).run(t, true)
	if s := b.awaitFailure(t); !strings.HasPrefix(s.Error, "http-01: ") || !strings.Contains(s.Error, "/.well-known/acme-challenge/") {
		t.Errorf("status error = %q, want an http-01 error with the challenge URL", s.Error)
	}
}

func TestOnlyOfferedChallengesAreChosen(t *testing.T) {
	t.Parallel()
	a := editing(t, func(authz map[string]any, challenges []any) { // as ZeroSSL does
		authz["challenges"] = slices.DeleteFunc(challenges, func(c any) bool { return c.(map[string]any)["type"] == alpnChallenge })
	})
	s := settingsFor(a, "k", name)
	s.Challenges = []string{alpnChallenge, httpChallenge}
	b := newBalancer(t, t.TempDir(), s)
	a.ValidateAt(b.http, "")
	if b.run(t, true).await(t, nil); a.Orders() != 1 {
		t.Errorf("the authority got %d orders, want 1", a.Orders())
	}
}

func TestChangedKeyTypeIsOrderedOnce(t *testing.T) {
	t.Parallel()
	a := acmetest.Start(t, acmetest.Options{})
	dir := t.TempDir()
	b, first := obtain(t, a, dir)
	s := settingsFor(a, "k", name)
	s.ACME.KeyType = "rsa"
	b.Configure(s)
	if got := b.await(t, first).PublicKeyAlgorithm; first.PublicKeyAlgorithm != x509.ECDSA || got != x509.RSA {
		t.Errorf("key type changed from %v to %v, want from ECDSA to RSA", first.PublicKeyAlgorithm, got)
	}
	b.stop()
	if b = newBalancer(t, dir, s); b.due() != 0 {
		t.Errorf("status after a restart = %+v, want no order due", b.Status())
	}
}

func TestBackoffAndOrdersOfTheLastReleaseStayInForce(t *testing.T) {
	t.Parallel()
	a := acmetest.Start(t, acmetest.Options{})
	dir := t.TempDir()
	b, _ := obtain(t, a, dir) // registers the account
	b.stop()
	now := time.Now().Format(time.RFC3339)
	retry := time.Now().Add(time.Hour).Truncate(time.Second)
	for file, text := range map[string]string{
		"x.test.pem": `# {"name":"x.test","updated":"` + now + `","attempts":5,"retry_at":"` + retry.Format(time.RFC3339) + `","error":"no"}` + "\n",
		ordersFile:   `[{"at":"` + now + `"}]`,
	} {
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	b = newBalancer(t, dir, settingsFor(a, "k", "x.test"))
	if s := b.Status().Certificates[0]; s.Error != "no" || s.NextOrder == nil || !s.NextOrder.Equal(retry) || len(renewal.OrdersAt(b.orders, a.Directory)) != 1 {
		t.Errorf("loaded status %+v and orders %v, want the saved error, a retry at %v and 1 order", s, b.orders, retry)
	}
}

func TestPrivateNamesAreOrderedOnlyFromPrivateAuthorities(t *testing.T) {
	names := []string{"localhost", "nas.local", "wiki.example.com", "wiki.internal"}
	for directory, want := range map[string][]string{
		"https://acme-v02.api.letsencrypt.org/directory": {"wiki.example.com"},
		"https://ca.internal/acme/acme/directory":        names,
	} {
		s := SettingsOf(&core.Config{Listeners: []core.Listener{{TLS: &core.TLS{ACME: &core.ACME{Directory: directory, Names: names}}}}})
		if got := slices.Sorted(maps.Keys(s.Wants)); !slices.Equal(got, want) {
			t.Errorf("names ordered from %s = %v, want %v", directory, got, want)
		}
	}
}

func TestOnlyADeactivatedAccountIsReplaced(t *testing.T) {
	t.Parallel()
	a := acmetest.Start(t, acmetest.Options{})
	b, first := obtain(t, a, t.TempDir())
	conf := b.current().ACME
	client := b.newClient(conf)
	defer client.close()
	account, _ := b.currentAccount(conf.Directory)
	if hasLostAccount(t.Context(), client.Client, account, acme.Problem{Type: acme.ProblemTypeUnauthorized}) {
		t.Error("hasLostAccount = true for a valid account whose order is refused, want false")
	}
	account.Status = acme.StatusDeactivated
	if _, err := client.UpdateAccount(t.Context(), account); err != nil {
		t.Fatal(err)
	}
	b.Renew(t.Context(), name)
	b.await(t, first)
	ofPeer := &renewal.Account{URL: "a URL that sorts first"}
	if stored := b.readAccount(conf.Directory); stored.URL == account.Location || ofPeer.Replaces(stored) {
		t.Errorf("the stored account is %s, of generation %d; want a new one that earlier ones do not replace", stored.URL, stored.Generation)
	}
}

func TestAccountIsKeptIfNoOtherCanBeRegistered(t *testing.T) {
	t.Parallel()
	b, _ := obtain(t, acmetest.Start(t, acmetest.Options{}), t.TempDir())
	conf := *b.current().ACME
	client := b.newClient(&conf)
	defer client.close()
	old, _ := b.currentAccount(conf.Directory)
	b.dropAccount(old.Location)
	conf.Email = "no address"
	if _, err := b.openAccount(t.Context(), client.Client, &conf); err == nil {
		t.Fatal("openAccount succeeded with an invalid contact, want an error")
	}
	if got, _ := b.currentAccount(conf.Directory); got.Location != old.Location {
		t.Errorf("the account after a failed registration is %q, want %q", got.Location, old.Location)
	}
}
