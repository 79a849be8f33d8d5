package renewal

import (
	"cmp"
	"crypto/x509"
	"math"
	"slices"
	"time"

	"roost/internal/core"
)

// backoff returns the pause after the given number of attempts. The first is short, so that the
// other challenge type is tried soon. There are at most five attempts in the first hour, because
// Let's Encrypt blocks a name after five failed validations in an hour.
func backoff(attempts int) time.Duration {
	steps := [...]time.Duration{10 * time.Second, time.Minute, 5 * time.Minute, 15 * time.Minute, time.Hour, 3 * time.Hour}
	return steps[min(max(attempts, 1), len(steps))-1]
}

// Begin returns the record for an order that is about to begin.
func (r *Record) Begin(now time.Time) *Record {
	next := r.next(now)
	next.Attempts++
	next.RetryAt = now.Add(backoff(next.Attempts))
	return next
}

// Fail returns the record after a failed order. limited is set if the authority has reported one of
// its rate limits.
func (r *Record) Fail(now time.Time, why string, limited bool) *Record {
	next, pause := r.next(now), backoff(r.Attempts)
	if limited {
		pause = max(pause, time.Hour)
	}
	next.Error, next.RetryAt = why, now.Add(pause)
	if next.FailingSince.IsZero() {
		next.FailingSince = now
	}
	return next
}

// Succeed returns the record for a new certificate. It is renewed after two thirds of its
// remaining lifetime, unless the authority suggests another time.
func (r *Record) Succeed(now time.Time, directory, account string, leaf *x509.Certificate, pem []byte) *Record {
	issuer := slices.Concat(leaf.Issuer.Organization, []string{leaf.Issuer.CommonName})
	next := &Record{Name: r.Name, Updated: after(now, r.Updated), Directory: directory, Account: account, Issuer: issuer[0],
		Obtained: after(now, r.Obtained), NotAfter: leaf.NotAfter, PEM: pem}
	if len(issuer) > 1 && leaf.Issuer.CommonName != "" {
		next.Issuer += " " + leaf.Issuer.CommonName
	}
	next.RenewAt = now.Add(max(leaf.NotAfter.Sub(now)/3*2, backoff(1)))
	return next
}

// Suggest applies the authority's renewal window (RFC 9773). at is a random time within it. Suggest
// returns r itself if the renewal is already within the window.
func (r *Record) Suggest(now, start, end, at time.Time) *Record {
	if !r.RenewAt.After(end) && (!r.RenewAt.Before(start) || !r.RenewAt.After(now)) {
		return r
	}
	// A faulty authority must neither let the certificate expire nor cause a loop of orders.
	life := r.NotAfter.Sub(r.Obtained)
	earliest, latest := r.Obtained.Add(min(life/10, time.Hour)), r.NotAfter.Add(-life/10)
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

// Hurry returns a record whose order is due now, on an operator's request.
func (r *Record) Hurry(now time.Time) *Record {
	next := r.next(now)
	next.RetryAt = time.Time{}
	if r.PEM != nil && r.Attempts == 0 {
		next.RenewAt = now
	}
	return next
}

// Due returns the time of the next order from the given authority. r may be nil.
func (r *Record) Due(directory string) time.Time {
	switch {
	case r == nil:
		return time.Time{}
	case r.Attempts > 0, r.Directory != directory:
		return r.RetryAt
	}
	return r.RenewAt
}

// IsObsolete reports whether the record of a name that is no longer served can be deleted. Until
// then the name may return, and must find its certificate and its backoff.
func (r *Record) IsObsolete(now time.Time) bool { return now.After(r.NotAfter) && now.After(r.RetryAt) }

// Want is a name that needs a certificate.
type Want struct {
	Name    string
	Service core.ServiceID // set if only an agent has asked for the name
}

// Order is an entry in the log of recent orders.
type Order struct {
	At      time.Time      `json:"at"`
	Service core.ServiceID `json:"service,omitempty"` // set for an announced name without a certificate
}

// Recent returns the orders that count against the hourly limit.
func Recent(log []Order, now time.Time) []Order {
	return slices.DeleteFunc(slices.Clone(log), func(o Order) bool { return now.Sub(o.At).Abs() >= time.Hour })
}

// Candidate is a name whose order is due. Record may be nil.
type Candidate struct {
	Want
	Record *Record
}

// OrderFor returns the log entry for an order of c.
func (c *Candidate) OrderFor(now time.Time) Order {
	if c.Record != nil && c.Record.PEM != nil {
		return Order{At: now}
	}
	return Order{now, c.Service}
}

// Choose returns the index of the candidate to order next, or -1 if limit allows none. recent is
// the result of Recent.
//
// Agents choose their names, so new announced names may use only a third of the limit. They come
// after renewals and configured names, and their services take turns.
func Choose(due []Candidate, recent []Order, limit int) int {
	if len(recent) >= limit {
		return -1
	}
	byService, announced := map[core.ServiceID]int{}, 0
	for _, o := range recent {
		if o.Service != "" {
			byService[o.Service]++
			announced++
		}
	}
	rank := func(c *Candidate) (turn int, attempts int, expiry int64) {
		if service := c.OrderFor(time.Time{}).Service; service != "" {
			turn = 1 + byService[service]
		}
		switch {
		case c.Record == nil:
			return turn, 0, math.MaxInt64
		case c.Record.PEM == nil:
			return turn, c.Record.Attempts, math.MaxInt64
		}
		return turn, c.Record.Attempts, c.Record.NotAfter.Unix() // names that are in use come first
	}
	best := -1
	for i := range due {
		turn, attempts, expiry := rank(&due[i])
		if turn > 0 && announced >= max(limit/3, 1) {
			continue
		}
		if best >= 0 {
			t, a, e := rank(&due[best])
			if cmp.Or(cmp.Compare(turn, t), cmp.Compare(attempts, a), cmp.Compare(expiry, e), cmp.Compare(due[i].Name, due[best].Name)) > 0 {
				continue
			}
		}
		best = i
	}
	return best
}
