package renewal

import (
	"crypto/x509"
	"slices"
	"time"
)

// backoff returns the pause after the given number of attempts. The first is short, so that the
// other challenge type is tried soon. There are at most five attempts in the first hour, because
// Let's Encrypt blocks a name after five failed validations in an hour.
func backoff(attempts int) time.Duration {
	steps := [...]time.Duration{10 * time.Second, time.Minute, 5 * time.Minute, 15 * time.Minute, time.Hour, 3 * time.Hour}
	return steps[min(max(attempts, 1), len(steps))-1]
}

const (
	// outageAttempts is where the backoff stops growing while the authority is unavailable.
	outageAttempts = 3
	// maxPause limits the pause that an authority can demand.
	maxPause = 7 * 24 * time.Hour
)

// Target describes the certificates that a balancer orders.
type Target struct {
	Directory string
	RSA       bool
	Settings  string // a digest of the settings that can make an order fail
}

// Fits reports whether r, which may be nil, has a certificate from t's authority with t's type of key.
func (r *Record) Fits(t Target) bool {
	return r != nil && r.PEM != nil && r.Directory == t.Directory && r.RSA == t.RSA
}

// IsRetrying reports whether r's attempts and error apply to the given authority.
func (r *Record) IsRetrying(directory string) bool {
	return r.Attempts > 0 && (r.Tried == "" || r.Tried == directory)
}

func (r *Record) resetAttempts() {
	r.Attempts = 0
	r.RetryAt = time.Time{}
	r.Error = ""
	r.FailingSince = time.Time{}
	r.Tried = ""
	r.Settings = ""
}

// Begin returns the record for an order that is about to begin.
func (r *Record) Begin(now time.Time, t Target) *Record {
	next := r.next(now)
	if !r.IsRetrying(t.Directory) {
		next.resetAttempts()
	}
	next.Attempts++
	next.Tried = t.Directory
	next.Settings = t.Settings
	next.RetryAt = now.Add(backoff(next.Attempts))
	return next
}

// Failure describes why an order has failed.
type Failure struct {
	Reason string
	Pause  time.Duration // demanded by the authority; 0 for none
	Outage bool          // the authority was unavailable, and has not received the order
}

// Fail returns the record after a failed order. A pause that the authority demands replaces the
// backoff.
func (r *Record) Fail(now time.Time, f Failure) *Record {
	next := r.next(now)
	next.Error = f.Reason
	if next.FailingSince.IsZero() {
		next.FailingSince = now
	}
	pause := backoff(r.Attempts)
	if f.Outage && r.Attempts > outageAttempts {
		next.Attempts--
		pause = backoff(outageAttempts)
	}
	if f.Pause > 0 {
		pause = min(max(f.Pause, backoff(1)), maxPause)
		if next.Pauses == nil {
			next.Pauses = map[string]time.Time{}
		}
		next.Pauses[r.Tried] = now.Add(pause)
	}
	next.RetryAt = now.Add(pause)
	return next
}

// Succeed returns the record for a new certificate. It is renewed after two thirds of its
// remaining lifetime, unless the authority suggests another time.
func (r *Record) Succeed(now time.Time, directory, account string, leaf *x509.Certificate, pem []byte) *Record {
	issuer := slices.Concat(leaf.Issuer.Organization, []string{leaf.Issuer.CommonName})
	issued := &Record{Name: r.Name, Directory: directory, Account: account, Issuer: issuer[0], NotAfter: leaf.NotAfter, PEM: pem, RSA: hasRSAKey(pem)}
	if len(issuer) > 1 && leaf.Issuer.CommonName != "" {
		issued.Issuer += " " + leaf.Issuer.CommonName
	}
	issued.RenewAt = now.Add(max(leaf.NotAfter.Sub(now)/3*2, backoff(1)))
	return r.Adopt(now, issued)
}

// Adopt returns the record that replaces r's certificate with that of other. The certificate counts
// as obtained now even if it is older, because balancers prefer the one that was obtained last.
func (r *Record) Adopt(now time.Time, other *Record) *Record {
	successor := r.next(now)
	next := *other
	next.resetAttempts()
	next.Updated = successor.Updated
	next.Pauses = successor.Pauses
	next.Obtained = after(now, r.Obtained)
	return &next
}

// Suggest applies the authority's renewal window (RFC 9773). at is a random time within it. Suggest
// returns r itself if the renewal is already within the window.
func (r *Record) Suggest(now, start, end, at time.Time) *Record {
	if !r.RenewAt.After(end) && (!r.RenewAt.Before(start) || !r.RenewAt.After(now)) {
		return r
	}
	// A faulty authority must neither let the certificate expire nor cause a loop of orders.
	life := r.NotAfter.Sub(r.Obtained)
	earliest := r.Obtained.Add(min(life/10, time.Hour))
	latest := r.NotAfter.Add(-life / 10)
	switch {
	case at.Before(earliest):
		at = earliest
	case at.After(latest):
		at = latest
	}
	if at.Equal(r.RenewAt) {
		return r
	}
	next := r.next(now)
	next.RenewAt = at
	return next
}

// MakeDue returns a record whose order is due now, on an operator's request.
func (r *Record) MakeDue(now time.Time, t Target) *Record {
	next := r.SkipBackoff(now)
	delete(next.Pauses, t.Directory)
	if r.Fits(t) && !r.IsRetrying(t.Directory) {
		next.RenewAt = now
	}
	return next
}

// SkipBackoff returns a record whose next attempt waits only for the authority's own pause.
func (r *Record) SkipBackoff(now time.Time) *Record {
	next := r.next(now)
	next.RetryAt = time.Time{}
	return next
}

// Due returns the time of the next order. r may be nil.
func (r *Record) Due(t Target) (at time.Time) {
	switch {
	case r == nil:
		return at
	case r.IsRetrying(t.Directory):
		at = r.RetryAt
	case r.Fits(t):
		at = r.RenewAt
	}
	if end := r.Pauses[t.Directory]; end.After(at) {
		return end
	}
	return at
}

// IsObsolete reports whether the record of a name that is no longer served can be deleted. Until
// then the name may return, and must find its certificate and its backoff.
func (r *Record) IsObsolete(now time.Time) bool { return now.After(r.NotAfter) && now.After(r.RetryAt) }
