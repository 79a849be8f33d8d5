package certs

import (
	"context"
	"errors"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"roost/internal/cluster/certs/renewal"
)

const (
	// infoEvery is the interval between two requests for a certificate's renewal information, unless
	// the authority names another between minInfoPause and a day (RFC 9773, 4.3).
	infoEvery    = 6 * time.Hour
	minInfoPause = time.Minute
	// infoSpacing limits the rate of these requests. 10,000 certificates take under an hour.
	infoSpacing = 250 * time.Millisecond
)

// infoCheck is the next request for one certificate's renewal information.
type infoCheck struct{ obtained, at time.Time }

// followRenewalInfo asks the authority when each certificate should be renewed. That is earlier
// than planned if the authority is about to revoke it.
func (m *Manager) followRenewalInfo(ctx context.Context) {
	checks := map[string]infoCheck{}
	for {
		wait := minInfoPause
		if due, next := m.dueInfo(checks); len(due) == 0 {
			wait = next
		} else if m.askRenewalInfo(ctx, due, checks) {
			wait = 0
		}
		select {
		case <-ctx.Done():
			return
		case <-m.wake.info:
		case <-time.After(wait):
		}
	}
}

func (m *Manager) dueInfo(checks map[string]infoCheck) (due []*renewal.Record, next time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name := range checks {
		if _, wanted := m.settings.Wants[name]; !wanted {
			delete(checks, name)
		}
	}
	now := time.Now()
	next = maxSleep
	for name := range m.settings.Wants {
		switch r, c := m.records[name], checks[name]; {
		case r == nil || r.Directory != m.settings.ACME.Directory || now.After(r.NotAfter):
		case c.obtained.Equal(r.Obtained) && c.at.After(now):
			next = min(next, c.at.Sub(now))
		default:
			due = append(due, r)
		}
	}
	return due, next
}

// askRenewalInfo reports false if it stopped early, as it does if this balancer is not the leader.
func (m *Manager) askRenewalInfo(ctx context.Context, due []*renewal.Record, checks map[string]infoCheck) (complete bool) {
	conf := m.current().ACME
	if conf == nil {
		return false
	}
	client := m.newClient(conf)
	defer client.close()
	for _, r := range due {
		if ctx.Err() != nil || !m.o.Leads() {
			return false
		}
		var info acme.RenewalInfo
		cert, err := r.Certificate()
		if err == nil {
			limited, cancel := context.WithTimeout(ctx, orderTimeout)
			info, err = client.GetRenewalInfo(limited, cert.Leaf)
			cancel()
		}
		now := time.Now()
		pause := infoEvery
		if info.RetryAfter != nil {
			pause = min(max(info.RetryAfter.Sub(now), minInfoPause), 24*time.Hour)
		}
		checks[r.Name] = infoCheck{r.Obtained, now.Add(pause)}
		switch {
		case errors.Is(err, acme.ErrUnsupported):
			continue
		case err != nil:
			m.o.Log.Debug("cannot get renewal information", "name", r.Name, "error", err)
			return false
		}
		m.mu.Lock()
		latest := m.records[r.Name]
		m.mu.Unlock()
		if latest != nil && latest.Obtained.Equal(r.Obtained) {
			if next := latest.Suggest(now, info.SuggestedWindow.Start, info.SuggestedWindow.End, info.SelectedTime); next != latest {
				m.publish(ctx, next)
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(infoSpacing):
		}
	}
	return true
}
