package listen

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/format/pki"
	"roost/internal/machine/watch"
)

// Certs holds the certificates of one listener, along with its client CAs and session ticket keys.
//
// A certificate is selected by SNI: exact names come first, then single-label wildcards, then
// automatic certificates, then the first certificate. If a name has several certificates, such as RSA and ECDSA, the first that the
// client supports is used.
type Certs struct {
	current atomic.Pointer[selection]
	stale   atomic.Pointer[[]core.StaleFile]
	opts    CertOptions

	lostLists atomic.Pointer[[]core.WaitingFile] // see reloadRevoked

	mu          sync.Mutex // guards the next five fields; handshakes never take it
	automatic   Automatic  // nil without ACME
	pairs       []*pair    // in configuration order
	authorities reloadable[[]*x509.Certificate]
	revoked     reloadable[pki.Revoked]
	tickets     reloadable[[][32]byte]

	watch *watch.Watcher
}

// CertOptions holds the options of [OpenCerts].
type CertOptions struct {
	Log *slog.Logger
	// Permits is a semaphore that limits concurrent private key operations across all listeners
	// that share it. A signature takes 20 µs to 1 ms of CPU, and handshakes must not take all CPUs
	// from the event loops. nil means no limit.
	Permits chan struct{}
	// Automatic supplies the certificates of a listener with core.TLS.ACME.
	Automatic Automatic
	// Unwatched, if not nil, reports whether Run is to ignore changed files at present.
	Unwatched func() bool
	// RevokedChanged, if not nil, is called after changed revocation lists have taken effect. It must not block.
	RevokedChanged func()
}

// Automatic is a source of certificates that change without a file. Its methods must not block.
type Automatic interface {
	// Certificate returns the certificate for a lower-case name, or nil. The name "" stands for the
	// default certificate.
	Certificate(name string) *tls.Certificate
	// ChallengeCertificate returns the response to a pending TLS-ALPN-01 challenge, or nil.
	ChallengeCertificate(name string) *tls.Certificate
}

// datesEvery is how often validity periods are checked, to warn about certificates that clients no
// longer accept.
const datesEvery = time.Minute

// selection is the immutable set of certificates and keys that handshakes use.
type selection struct {
	all         []*tls.Certificate
	names       map[string][]*tls.Certificate // keys are lower case; "*.example.com" is ".example.com"
	automatic   Automatic                     // may be nil
	status      []core.CertStatus
	authorities *x509.CertPool
	revoked     pki.Revoked
	tickets     [][32]byte
}

// OpenCerts loads the files of t. The error names every unusable file and the reason. An expired or
// not yet valid certificate is used with a warning, which is better than failing every handshake.
// An OCSP response that cannot be stapled is omitted, also with a warning. Call Run to reload files
// when they change.
func OpenCerts(t *core.TLS, o CertOptions) (*Certs, error) {
	c := &Certs{opts: o, watch: watch.New(o.Log)}
	if err := c.Replace(t); err != nil {
		return nil, err
	}
	return c, nil
}

// Replace switches to the files of t, starting with the next handshake. If any file is unusable, it
// changes nothing.
func (c *Certs) Replace(t *core.TLS) error {
	var automatic Automatic
	if t.ACME != nil {
		automatic = c.opts.Automatic
	}
	if len(t.Certificates) == 0 && automatic == nil {
		return errors.New("TLS needs at least one certificate")
	}
	var pairs []*pair
	var faults []error
	for _, f := range t.Certificates {
		p, err := readPair(f, c.opts.Permits, nil)
		pairs = append(pairs, p)
		faults = append(faults, err)
	}
	authorities := reloadable[[]*x509.Certificate]{what: "client CA", files: t.ClientCA, add: addAuthorities}
	tickets := reloadable[[][32]byte]{what: "ticket key", files: t.TicketKeys, add: addTicketKey}
	revoked := reloadable[pki.Revoked]{what: "revocation list", files: slices.Concat(t.ClientCA, t.ClientCRL)}
	_, err1 := authorities.read(nil)
	if err1 == nil { // otherwise both would report the same file
		revoked.add = addRevokedBy(authorities.value)
		_, err1 = revoked.read(nil)
	}
	_, err2 := tickets.read(nil)
	if err := errors.Join(append(faults, err1, err2)...); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.automatic = automatic
	c.pairs = pairs
	c.authorities = authorities
	c.revoked = revoked
	c.tickets = tickets
	c.updateStaples()
	c.publish()
	c.warnDates()
	c.updateStale()
	c.watch.CheckNow()
	return nil
}

// Run reloads the files when they change, until ctx is done.
func (c *Certs) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	changed := func() {
		if c.opts.Unwatched == nil || !c.opts.Unwatched() {
			c.reload()
		}
	}
	wg.Go(func() { c.watch.Run(ctx, c.files, changed) })
	tick := time.NewTicker(datesEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			c.mu.Lock()
			if c.updateStaples() {
				c.publish()
			}
			c.warnDates()
			c.updateStale()
			c.mu.Unlock()
		}
	}
}

func (c *Certs) files() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	files := slices.Concat(c.revoked.files, c.tickets.files) // revoked.files includes the CA files
	for _, p := range c.pairs {
		files = append(files, p.file.Cert, p.file.Key)
		if p.file.OCSP != "" {
			files = append(files, p.file.OCSP)
		}
	}
	return files
}

// TLS returns a listener configuration that always serves the current certificates.
//
// A minVersion of 0 means TLS 1.2, which every client of the last decade supports. Curves are Go's
// defaults, as are cipher suites unless ciphers is given. protocols lists the ALPN protocols in
// order of preference; if it is empty, the client's offer is ignored.
//
// Keep the result for the lifetime of the listener so that sessions resume across reloads. Unless
// ticket keys come from files, crypto/tls generates and rotates them and stores them in the
// returned Config.
func (c *Certs) TLS(minVersion uint16, auth core.ClientAuth, protocols []string, ciphers ...uint16) *tls.Config {
	type inner struct {
		of   *selection
		conf *tls.Config
	}
	var last atomic.Pointer[inner]
	return &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		s := c.current.Load()
		if conf := s.challengeConfig(hello); conf != nil {
			return conf, nil
		}
		in := last.Load()
		if in == nil || in.of != s { // concurrent handshakes may build the same config
			in = &inner{s, s.config(minVersion, auth, protocols)}
			in.conf.CipherSuites = ciphers
			last.Store(in)
		}
		return in.conf, nil
	}}
}

// config builds the TLS configuration for handshakes that use s. If the CA of a client's
// certificate has been removed, the client's session is not resumed, and the client is rejected
// like any other.
func (s *selection) config(minVersion uint16, auth core.ClientAuth, protocols []string) *tls.Config {
	conf := &tls.Config{
		MinVersion:     cmp.Or(minVersion, tls.VersionTLS12),
		NextProtos:     protocols,
		GetCertificate: s.getCertificate,
		ClientCAs:      s.authorities,
		ClientAuth:     [...]tls.ClientAuthType{tls.NoClientCert, tls.VerifyClientCertIfGiven, tls.RequireAndVerifyClientCert}[auth],
	}
	if s.revoked.Len() > 0 { // unlike VerifyPeerCertificate, this also runs for resumed sessions
		conf.VerifyConnection = func(state tls.ConnectionState) error { return s.revoked.Check(state.VerifiedChains) }
	}
	if len(s.tickets) > 0 {
		conf.SetSessionTicketKeys(s.tickets)
	}
	return conf
}

// challengeConfig returns the configuration for an authority that validates a name, or nil for any
// other client. It asks for no client certificate, so the engine must close such a connection after
// the handshake.
func (s *selection) challengeConfig(hello *tls.ClientHelloInfo) *tls.Config {
	if s.automatic == nil || len(hello.SupportedProtos) != 1 || hello.SupportedProtos[0] != pki.ACMEProtocol {
		return nil
	}
	cert := s.automatic.ChallengeCertificate(hello.ServerName)
	if cert == nil {
		return nil
	}
	return &tls.Config{Certificates: []tls.Certificate{*cert}, NextProtos: []string{pki.ACMEProtocol}, SessionTicketsDisabled: true}
}

// Status lists the certificates in use, the default first.
func (c *Certs) Status() []core.CertStatus { return slices.Clone(c.current.Load().status) }

var errNoCertificate = errors.New("no certificate has been obtained yet; see 'roost certs'")

// getCertificate is called by handshakes. It takes no lock and does no I/O.
func (s *selection) getCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	name := strings.ToLower(hello.ServerName)
	fit := s.names[name]
	if dot := strings.IndexByte(name, '.'); fit == nil && dot > 0 {
		fit = s.names[name[dot:]]
	}
	if fit == nil && name != "" && s.automatic != nil {
		if cert := s.automatic.Certificate(name); cert != nil {
			return cert, nil
		}
	}
	if fit == nil {
		fit = s.all
	}
	if fit == nil {
		if cert := s.automatic.Certificate(""); cert != nil {
			return cert, nil
		}
		return nil, errNoCertificate
	}
	if len(fit) > 1 {
		able := *hello
		able.ServerName = "" // the name was decided above; a default certificate need not have it
		for _, cert := range fit {
			if able.SupportsCertificate(cert) == nil {
				return cert, nil
			}
		}
	}
	return fit[0], nil
}

// Reread rereads every file, also those that are open for writing.
func (c *Certs) Reread() { c.watch.Force(c.reload) }

// Waiting returns the changed files that are still open for writing, or wait for Reread.
func (c *Certs) Waiting() []core.WaitingFile {
	return append(c.watch.Waiting(), c.filesWithLostLists()...)
}

// reload rereads every file. Valid changes apply from the next handshake. If a file is invalid, its
// previous contents stay in use, and the error is logged once per distinct reason.
func (c *Certs) reload() {
	c.mu.Lock()
	defer c.mu.Unlock()
	halfWritten := c.watch.BeginRead()
	var fresh []*pair
	for i, old := range c.pairs {
		p, err := readPair(old.file, c.opts.Permits, old)
		if p != old && halfWritten(old.file.Cert, old.file.Key) {
			continue
		}
		if old.problem.set(err) {
			c.opts.Log.Error("changed certificate cannot be used; keeping the previous one", "err", err,
				"expires", old.cert.Leaf.NotAfter)
		}
		if err != nil {
			continue
		}
		if p != old {
			c.pairs[i] = p
			fresh = append(fresh, p)
		}
	}
	authorities := c.authorities.reload(c.opts.Log, c.watch)
	tickets := c.tickets.reload(c.opts.Log, c.watch)
	staples := c.updateStaples()
	revoked := c.authorities.problem.reason == "" && c.reloadRevoked()
	if fresh != nil || authorities || revoked || tickets || staples {
		c.publish()
	}
	if revoked && c.opts.RevokedChanged != nil {
		c.opts.RevokedChanged()
	}
	for _, p := range fresh {
		c.opts.Log.Info("certificate reloaded", "file", p.file.Cert, "names", names(p.cert), "expires", p.cert.Leaf.NotAfter)
	}
	if authorities {
		c.opts.Log.Info("client CAs reloaded", "files", c.authorities.files)
	}
	if revoked && c.revoked.value.Len() > 0 {
		c.opts.Log.Info("revocation lists reloaded", "certificates", c.revoked.value.Len())
	}
	if tickets {
		c.opts.Log.Info("ticket keys reloaded", "files", c.tickets.files)
	}
	c.warnDates()
	c.updateStale()
}

// updateStaples rereads the OCSP responses and reports whether any staple changed.
func (c *Certs) updateStaples() (changed bool) {
	now := time.Now()
	for _, p := range c.pairs {
		changed = p.updateStaple(now, c.opts.Log) || changed
	}
	return changed
}

// publish makes the loaded certificates and keys available to handshakes.
func (c *Certs) publish() {
	s := &selection{automatic: c.automatic, names: map[string][]*tls.Certificate{}, authorities: poolOf(c.authorities.value), revoked: c.revoked.value, tickets: c.tickets.value}
	for _, p := range c.pairs {
		s.all = append(s.all, p.cert)
		known := names(p.cert)
		for _, name := range known {
			name = strings.TrimPrefix(strings.ToLower(name), "*")
			s.names[name] = append(s.names[name], p.cert)
		}
		s.status = append(s.status, core.CertStatus{File: p.file.Cert, Names: known, Issuer: pki.Issuer(p.cert.Leaf),
			NotBefore: p.cert.Leaf.NotBefore, NotAfter: p.cert.Leaf.NotAfter})
	}
	c.current.Store(s)
}

// warnDates logs one warning for each certificate that is expired or not yet valid.
func (c *Certs) warnDates() {
	now := time.Now()
	for _, p := range c.pairs {
		switch leaf := p.cert.Leaf; {
		case p.warned:
		case now.After(leaf.NotAfter):
			c.opts.Log.Warn("certificate has expired", "file", p.file.Cert, "expired", leaf.NotAfter)
			p.warned = true
		case now.Before(leaf.NotBefore):
			c.opts.Log.Warn("certificate is not valid yet", "file", p.file.Cert, "from", leaf.NotBefore)
			p.warned = true
		}
	}
}
