package certs

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"roost/internal/cluster/certs/renewal"
	"roost/internal/core"
)

const (
	// orderTimeout limits a whole order. Let's Encrypt needs a few seconds, and others up to a minute.
	orderTimeout = 3 * time.Minute
	// rateLimitPause follows a rate limit that has no Retry-After.
	rateLimitPause = time.Hour
	// maxError limits an error text, which is stored and shown.
	maxError = 500
)

// order obtains a certificate for r's name, with one order and one challenge.
func (m *Manager) order(ctx context.Context, client *client, s Settings, r *renewal.Record) (*renewal.Record, error) {
	m.mu.Lock()
	busy := m.busy
	m.mu.Unlock()
	if busy != nil && busy.directory == s.ACME.Directory && time.Now().Before(busy.until) {
		return nil, busy
	}
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	directory, err := client.GetDirectory(ctx)
	if err != nil {
		return nil, err
	}
	client.orderURL = directory.NewOrder
	account, order, err := m.newOrder(ctx, client, s, r, directory)
	if account.Location != "" && hasLostAccount(ctx, client.Client, account, err) {
		m.dropAccount(account.Location)
		account, order, err = m.newOrder(ctx, client, s, r, directory)
	}
	if err != nil {
		return nil, err
	}
	for _, url := range order.Authorizations {
		if err := m.authorize(ctx, client, account, url, r, s.Challenges); err != nil {
			return nil, err
		}
	}
	file, err := finalize(ctx, client.Client, account, order, r.Name, s.target().RSA)
	if err != nil {
		return nil, err
	}
	cert, err := (&renewal.Record{Name: r.Name, PEM: file}).Certificate()
	switch {
	case err != nil:
		return nil, fmt.Errorf("the authority sent an unusable certificate: %w", err)
	case time.Now().After(cert.Leaf.NotAfter):
		return nil, errors.New("the new certificate has already expired; check this machine's clock")
	case len(file) > renewal.MaxRecord/2:
		return nil, fmt.Errorf("the authority sent a chain of %d bytes", len(file))
	}
	return r.Succeed(time.Now(), s.ACME.Directory, account.Location, cert.Leaf, file), nil
}

func (m *Manager) newOrder(ctx context.Context, client *client, s Settings, r *renewal.Record, directory acme.Directory) (acme.Account, acme.Order, error) {
	account, err := m.openAccount(ctx, client.Client, s.ACME)
	if err != nil {
		return acme.Account{}, acme.Order{}, err
	}
	request := acme.Order{Identifiers: []acme.Identifier{{Type: "dns", Value: r.Name}}}
	// Only the first attempt names the old certificate, because an authority may allow that once.
	if old, err := r.Certificate(); err == nil && r.Account == account.Location && r.Attempts == 1 && directory.RenewalInfo != "" {
		request.Replaces, _ = acme.ARIUniqueIdentifier(old.Leaf) // optional
	}
	order, err := client.NewOrder(ctx, account, request)
	return account, order, err
}

// hasLostAccount reports whether an order has failed with err because its account is deleted or deactivated. Authorities
// also use "unauthorized" for a name that they refuse, so the account is queried then.
func hasLostAccount(ctx context.Context, client *acme.Client, account acme.Account, err error) bool {
	if problemType(err) != acme.ProblemTypeUnauthorized {
		return problemType(err) == acme.ProblemTypeAccountDoesNotExist
	}
	found, err := client.GetAccount(ctx, acme.Account{PrivateKey: account.PrivateKey})
	if err == nil {
		return found.Status == acme.StatusDeactivated || found.Status == acme.StatusRevoked
	}
	return problemType(err) == acme.ProblemTypeUnauthorized || problemType(err) == acme.ProblemTypeAccountDoesNotExist
}

// problemType returns "" unless err comes from the authority.
func problemType(err error) string {
	problem, _ := errors.AsType[acme.Problem](err)
	return problem.Type
}

// finalize generates a key, and returns it with its certificate chain as PEM.
func finalize(ctx context.Context, client *acme.Client, account acme.Account, order acme.Order, name string, useRSA bool) ([]byte, error) {
	key, der, err := newKey(useRSA)
	if err != nil {
		return nil, err
	}
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{name}}, key)
	if err != nil {
		return nil, err
	}
	order, err = client.FinalizeOrder(ctx, account, order, request)
	if err != nil {
		return nil, err
	}
	chains, err := client.GetCertificateChain(ctx, account, order.Certificate)
	if err != nil || len(chains) == 0 {
		return nil, cmp.Or(err, errors.New("the authority sent no certificate"))
	}
	return slices.Concat(bytes.TrimSpace(chains[0].ChainPEM), []byte("\n"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})), nil
}

func newKey(useRSA bool) (key crypto.Signer, pkcs8 []byte, err error) {
	if useRSA {
		key, err = rsa.GenerateKey(rand.Reader, 2048)
	} else {
		key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	}
	if err == nil {
		pkcs8, err = x509.MarshalPKCS8PrivateKey(key)
	}
	return key, pkcs8, err
}

// openAccount returns the cluster's account, and registers it if there is none.
func (m *Manager) openAccount(ctx context.Context, client *acme.Client, conf *core.ACME) (acme.Account, error) {
	m.registering.Lock()
	defer m.registering.Unlock()
	if account, ok := m.currentAccount(conf.Directory); ok {
		return account, nil
	}
	key, der, err := newKey(false)
	account := acme.Account{PrivateKey: key, TermsOfServiceAgreed: true}
	if conf.Email != "" {
		account.Contact = []string{"mailto:" + conf.Email}
	}
	if err == nil && conf.AccountID != "" {
		err = account.SetExternalAccountBinding(ctx, client, acme.EAB{KeyID: conf.AccountID, MACKey: base64.RawURLEncoding.EncodeToString(conf.AccountKey)})
	}
	if err == nil {
		account, err = client.NewAccount(ctx, account)
	}
	if err != nil {
		m.restoreAccount(conf.Directory)
		return account, err
	}
	m.o.Log.Info("registered an account for automatic certificates", "account", account.Location)
	m.takeAccount(&renewal.Account{Directory: conf.Directory, URL: account.Location, Key: der, Generation: m.nextGeneration()})
	return account, nil
}

func (m *Manager) currentAccount(directory string) (_ acme.Account, ok bool) {
	m.mu.Lock()
	a := m.account
	m.mu.Unlock()
	if a == nil || a.Directory != directory {
		return acme.Account{}, false
	}
	parsed, _ := x509.ParsePKCS8PrivateKey(a.Key)
	key, ok := parsed.(crypto.Signer)
	if !ok {
		m.dropAccount(a.URL)
	}
	return acme.Account{Location: a.URL, PrivateKey: key, Status: acme.StatusValid}, ok
}

func (m *Manager) nextGeneration() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.droppedAccount == nil {
		return 0
	}
	return m.droppedAccount.Generation + 1
}

// dropAccount stops using an account that no longer works, so that the next attempt registers one.
func (m *Manager) dropAccount(url string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.account != nil && m.account.URL == url {
		m.droppedAccount = m.account
		m.account = nil
	}
}

// restoreAccount undoes dropAccount after a failed registration, because the old account may only have been suspended.
func (m *Manager) restoreAccount(directory string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if a := m.droppedAccount; m.account == nil && a != nil && a.Directory == directory {
		m.account = a
		m.droppedAccount = nil
	}
}

// Thumbprint identifies the account's key, or is "" if there is no account yet. The response to an
// HTTP-01 challenge is its token, a dot and the thumbprint, so another program can answer all
// challenges with one rule.
func (m *Manager) Thumbprint() string {
	s := m.current()
	if s.ACME == nil {
		return ""
	}
	account, ok := m.currentAccount(s.ACME.Directory)
	if !ok {
		return ""
	}
	thumbprint, _ := account.Thumbprint() // fails only for key types that Roost does not generate
	return thumbprint
}

// describe classifies the error of an attempt. ordered is set if the authority has received the order.
func describe(err error, ordered bool, now time.Time) renewal.Failure {
	f := renewal.Failure{Outage: !ordered}
	why, _, _ := strings.Cut(err.Error(), ": JSON-decoding problem details") // the response to HEAD has none
	if problem, ok := errors.AsType[acme.Problem](err); ok {
		why = cmp.Or(problem.Detail, problem.Type)
		for _, sub := range problem.Subproblems {
			why += "; " + sub.Detail
		}
		if problem.Status/100 == 4 {
			f.Outage = false
		}
		// Let's Encrypt uses this type also with 503, when it is merely busy.
		if problem.Type == acme.ProblemTypeRateLimited && problem.Status != http.StatusServiceUnavailable {
			f.Pause = rateLimitPause
		}
	}
	if pause, ok := errors.AsType[*pauseError](err); ok {
		f.Pause = max(pause.until.Sub(now), time.Second)
	}
	why = strings.Join(strings.Fields(why), " ")
	f.Reason = strings.ToValidUTF8(why[:min(len(why), maxError)], "")
	return f
}
