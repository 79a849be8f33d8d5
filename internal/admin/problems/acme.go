package problems

import (
	"fmt"
	"time"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/format/human"
)

const (
	// maxNamed limits the names that get a problem of their own, for each code. An outage of the
	// authority can affect thousands, and each problem is a series in the metrics.
	maxNamed = 3
	// overdueAfter is how long an order may be due before it is reported as overdue. An order takes at most
	// three minutes.
	overdueAfter = 10 * time.Minute
)

func (f *finder) automaticCertificates() {
	s := f.status.ACME
	self := core.Subject{Kind: KindBalancer}
	if s == nil {
		return
	}
	if s.SaveError != "" {
		f.warnf("acme_not_saved", self, "Automatic certificates cannot be saved, so this balancer orders none: %s", s.SaveError).
			fix("Make the state directory writable, or free some space on its disk.")
	}
	for _, id := range s.NotShared {
		f.warnf("acme_not_shared", member(id), "Automatic certificates are not shared with member %s, because the two have no common secret", id).
			fix("Give all balancers the same acme.balancer_key, from 'roost keygen'.")
	}
	var unserved, failing, expired, throttled, overdue []*core.AutoCertStatus
	for i := range s.Certificates {
		c := &s.Certificates[i]
		switch {
		case c.Error != "" && c.IsValid(f.now):
			failing = append(failing, c)
		case c.Error != "":
			unserved = append(unserved, c)
		case c.NotAfter != nil && !c.IsValid(f.now):
			expired = append(expired, c)
		}
		if c.Throttled {
			throttled = append(throttled, c)
		} else if c.NextOrder != nil && f.now.Sub(*c.NextOrder) > overdueAfter {
			overdue = append(overdue, c)
		}
	}
	f.failingOrders(append(unserved, failing...))
	f.expiredCertificates(expired)
	switch {
	case len(throttled) > 0:
		f.warnf("acme_waiting", self, "The hourly limit of orders delays the certificates for %s", nameList(throttled)).
			fix("Wait, or raise acme.orders_per_hour if the authority allows more.")
	case len(overdue) > 0:
		f.warnf("acme_waiting", self, "The certificate orders for %s are overdue", nameList(overdue)).
			fix("Only the leader orders. Run 'roost members' to find it, and 'roost status' there.")
	}
}

// failingOrders reports names whose last order failed. Those without a valid certificate come first.
func (f *finder) failingOrders(all []*core.AutoCertStatus) {
	for _, c := range all[:min(len(all), maxNamed)] {
		what := fmt.Sprintf("No certificate can be obtained for %s", c.Name)
		if c.IsValid(f.now) {
			what = fmt.Sprintf("The certificate for %s expires in %s, and cannot be renewed", c.Name, human.Age(c.NotAfter.Sub(f.now)))
		} else if c.NotAfter != nil {
			what = fmt.Sprintf("The certificate for %s has expired, and cannot be renewed", c.Name)
		}
		p := f.warnf("acme_failing", certificate(c), "%s%s", what, because(c.Error)).errorIf(!c.IsValid(f.now)).
			fix("Roost retries by itself. Once the cause is fixed, 'roost certs renew %s' retries at once.", c.Name)
		if c.FailingSince != nil {
			p.since(*c.FailingSince)
		}
	}
	if len(all) > maxNamed {
		rest := all[maxNamed:]
		f.warnf("acme_failing", core.Subject{Kind: KindBalancer}, "Certificate orders also fail for %s", nameList(rest)).
			errorIf(!rest[0].IsValid(f.now)).fix("Run 'roost certs' to see why.")
	}
}

// expiredCertificates reports automatic certificates that have expired although no order has failed.
func (f *finder) expiredCertificates(all []*core.AutoCertStatus) {
	const fix = "Run 'roost certs' on the leader to see why it has not been renewed."
	for _, c := range all[:min(len(all), maxNamed)] {
		f.errorf("certificate_expired", certificate(c), "The automatic certificate for %s has expired", c.Name).since(*c.NotAfter).fix(fix)
	}
	if len(all) > maxNamed {
		f.errorf("certificate_expired", core.Subject{Kind: KindBalancer}, "Automatic certificates have also expired for %s", nameList(all[maxNamed:])).fix(fix)
	}
}

func certificate(c *core.AutoCertStatus) core.Subject {
	return core.Subject{Kind: api.KindCertificate, Name: c.Name}
}

func nameList(all []*core.AutoCertStatus) string {
	names := make([]string, len(all))
	for i, c := range all {
		names[i] = c.Name
	}
	return human.FirstFew(names)
}
