// Package certs obtains and renews certificates by ACME, and shares them between the balancers of a
// cluster.
//
// Only the leader orders, so no lock is needed. It sends each challenge to all balancers before the
// authority checks it, and each result afterwards. A balancer that has missed a result sees a new
// version, and fetches it. Every balancer keeps all certificates in its state directory and in memory, so a
// handshake never waits.
package certs

import (
	"context"
	"crypto"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/cluster/certs/renewal"
	"roost/internal/core"
	"roost/internal/machine/atomicfile"
	"roost/internal/plan/catchup"
)

// Options configures a Manager.
type Options struct {
	Dir     string // holds the keys; created when it is first needed
	Cluster string
	Version string // of Roost
	Log     *slog.Logger
	// StoreSecret is the secret of the shared store, or nil. It stands in for a missing
	// core.ACME.BalancerKey.
	StoreSecret func() []byte

	Leads func() bool            // reports whether this balancer may order
	Peers func() []core.MemberID // the other reachable balancers
	Call  func(context.Context, core.MemberID, []byte) ([]byte, error)
	// Announce publishes a version for the peers' [Manager.Announced], and SetMissing schedules calls of
	// [Manager.Fetch]. Neither may block.
	Announce   func(version []byte)
	SetMissing func(catchup.Kind, []catchup.Want)

	Signer  func(crypto.Signer) crypto.Signer // wraps the private keys that handshakes use; may be nil
	Changed func()                            // called when a certificate or the account has changed; may be nil
	// Prepare waits until the other programs that serve this balancer's listeners can answer
	// HTTP-01 challenges for the account; see Thumbprint. It may be nil.
	Prepare func(ctx context.Context, thumbprint string) error
	// Unsaved keeps the files that cannot be written. It may be nil.
	Unsaved *atomicfile.Backlog
}

// Manager keeps the automatic certificates of one balancer. Call Configure before any handshake,
// and Run once.
type Manager struct {
	o    Options
	wake struct{ orders, peers, info, saves chan struct{} } // one for each loop of Run

	// Handshakes and requests read these without locking.
	served     sync.Map // name to *served
	fallback   atomic.Pointer[served]
	challenges atomic.Pointer[[]challenge]

	registering sync.Mutex        // lets only one order register the account
	saving      sync.Mutex        // orders the writes to Dir, and guards unsaved; taken before mu
	unsaved     map[string][]byte // the contents of the files whose last write failed, by name

	mu             sync.Mutex // guards the fields below, and changes to those above
	configured     bool       // Configure has been called
	settings       Settings
	target         renewal.Target             // of settings
	sealer         *renewal.Sealer            // nil if there is no secret to share certificates with
	records        map[string]*renewal.Record // the records are immutable; nil until Dir has been read
	kept           map[keptID]*renewal.Record // see kept.go
	busy           *pauseError                // the last response with which an authority has paused all orders
	account        *renewal.Account
	droppedAccount *renewal.Account // unknown to the authority; peers may still offer it
	orders         []renewal.Order
	version        uint64 // see versions.go
	peers          []core.MemberID
	peerVersions   map[core.MemberID]string
	comparisons    int // that this balancer has started by itself
	membersChanged time.Time
	throttled      bool
	notShared      map[core.MemberID]bool
	saveError      string
	status         *core.ACMEStatus // nil if it is out of date
}

// New returns a Manager without any names.
func New(o Options) *Manager {
	m := &Manager{o: o, notShared: map[core.MemberID]bool{}, peerVersions: map[core.MemberID]string{}, unsaved: map[string][]byte{}}
	m.wake.orders = make(chan struct{}, 1)
	m.wake.peers = make(chan struct{}, 1)
	m.wake.info = make(chan struct{}, 1)
	m.wake.saves = make(chan struct{}, 1)
	return m
}

// Configure sets the authority and the names. The first call with an authority reads the stored
// certificates.
func (m *Manager) Configure(s Settings) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.configured = true
	if reflect.DeepEqual(s, m.settings) {
		return
	}
	was := m.target
	m.settings = s
	m.target = s.target()
	m.sealer = nil
	m.raiseVersion()
	m.compareAgain()
	m.notify()
	if s.ACME == nil {
		return
	}
	if m.records == nil {
		m.load()
	}
	if was.Directory != s.ACME.Directory {
		m.account = m.readAccount(s.ACME.Directory)
	}
	if was != m.target {
		m.retryWithNewSettings(was == renewal.Target{})
	}
	secret := []byte(s.ACME.BalancerKey)
	if secret == nil {
		secret = m.o.StoreSecret()
	}
	if secret != nil {
		var err error
		m.sealer, err = renewal.NewSealer(secret, m.o.Cluster)
		if err != nil {
			m.o.Log.Error("cannot derive the key for sharing certificates", "error", err)
		}
	}
	m.chooseFallback()
}

// retryWithNewSettings ends the backoff of orders that failed with other settings, because the
// operator may have fixed the cause. The caller holds mu.
func (m *Manager) retryWithNewSettings(starting bool) {
	for name, r := range m.records {
		changed := r.Settings != m.target.Settings
		if r.Settings == "" && starting {
			// A stored record may lack its settings. Without an account, this authority has never been used.
			changed = m.account == nil
		}
		if changed && r.IsRetrying(m.target.Directory) && m.settings.Wants[name].Service == "" {
			m.records[name] = r.SkipBackoff(time.Now())
		}
	}
}

// notify wakes Run after a change. The caller holds mu.
func (m *Manager) notify() {
	m.status = nil
	signal(m.wake.orders)
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Renew makes the order for a name due now, regardless of its backoff. The hourly limit still
// applies.
func (m *Manager) Renew(ctx context.Context, name string) error {
	m.mu.Lock()
	_, wanted := m.settings.Wants[name]
	r := m.records[name]
	target := m.target
	if wanted {
		m.busy = nil
	}
	m.mu.Unlock()
	if !wanted {
		return &core.ChangeError{Code: core.CodeBadChange, Text: fmt.Sprintf("%q is not a name with an automatic certificate; see 'roost certs'", name)}
	}
	if r != nil {
		m.publish(ctx, r.MakeDue(time.Now(), target))
	}
	return nil
}

// Status returns nil if the manager is off. The result must not be modified.
func (m *Manager) Status() *core.ACMEStatus {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.status != nil || m.settings.ACME == nil {
		return m.status
	}
	optional := func(t time.Time) *time.Time {
		if t.IsZero() {
			return nil
		}
		return &t
	}
	s := &core.ACMEStatus{Directory: m.settings.ACME.Directory, NotShared: slices.Sorted(maps.Keys(m.notShared)), SaveError: m.saveError,
		Certificates: make([]core.AutoCertStatus, 0, len(m.settings.Wants))}
	now := time.Now()
	for _, name := range slices.Sorted(maps.Keys(m.settings.Wants)) {
		r := m.records[name]
		due := r.Due(m.target)
		c := core.AutoCertStatus{Name: name, Service: m.settings.Wants[name].Service, NextOrder: optional(due), Throttled: m.throttled && due.Before(now)}
		if r != nil {
			c.Issuer = r.Issuer
			c.NotAfter = optional(r.NotAfter)
			c.Obtained = optional(r.Obtained)
		}
		if r != nil && r.IsRetrying(s.Directory) {
			c.Error = r.Error
			c.FailingSince = optional(r.FailingSince)
		}
		s.Certificates = append(s.Certificates, c)
	}
	m.status = s
	return s
}

// take stores and serves a record, unless the present one is as new.
func (m *Manager) take(r *renewal.Record) {
	m.saving.Lock()
	defer m.saving.Unlock()
	m.mu.Lock()
	was := m.records[r.Name]
	m.mu.Unlock()
	if !r.Version().After(was.Version()) {
		return
	}
	if was != nil && was.PEM != nil && was.Directory != r.Directory {
		m.keep(was)
	}
	// Save before serving, so that other programs find the file.
	if m.save(renewal.FileName(r.Name), r.Encode()) == nil {
		m.dropKept(keptIDOf(r))
	}
	renewed := r.PEM != nil && !r.Obtained.Equal(was.Version().Obtained)
	m.mu.Lock()
	m.records[r.Name] = r
	m.raiseVersion()
	if renewed {
		m.served.Store(r.Name, &served{record: r})
		if f := m.fallback.Load(); f == nil || f.record.Name >= r.Name || m.settings.Wants[f.record.Name].Service != "" {
			m.chooseFallback()
		}
	}
	m.notify()
	m.mu.Unlock()
	if renewed {
		m.o.Log.Info("automatic certificate is in use", "name", r.Name, "issuer", r.Issuer, "expires", r.NotAfter)
		signal(m.wake.info)
		m.changed()
	}
}

func (m *Manager) changed() {
	if m.o.Changed != nil {
		m.o.Changed()
	}
}
