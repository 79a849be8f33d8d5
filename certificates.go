package roost

import "time"

// ACME configures certificates that are obtained automatically (RFC 8555). All listeners of a
// balancer that have it differ only in Names.
type ACME struct {
	Email     string   // contact address of the account; may be empty
	Names     []string // in addition to the hosts of the listener's routes
	Directory string   // URL of the authority
	CA        string   // PEM certificates that sign the authority's own; "" for the system's
	Challenge string   // http-01 or tls-alpn-01; "" to use those that the listeners allow
	MaxOrders int      // per hour

	AccountID  string // external account binding; "" for none
	AccountKey Secret
	// BalancerKey encrypts the certificates that balancers exchange. Unlike the gossip key, agents
	// do not have it. If it is empty, the secret of the shared store is used.
	BalancerKey Secret
}

// ACMEStatus describes the automatic certificates of a balancer.
type ACMEStatus struct {
	Directory    string           `json:"directory"`
	Certificates []AutoCertStatus `json:"certificates"` // sorted by name
	// Thumbprint identifies the account's key (RFC 7638). It is "" until there is an account.
	Thumbprint string `json:"thumbprint,omitempty"`
	// NotShared lists the reachable balancers with which certificates cannot be exchanged.
	NotShared []MemberID `json:"not_shared,omitempty"`
	SaveError string     `json:"save_error,omitempty"` // why the last write to the state directory failed
}

// AutoCertStatus is one name of an ACMEStatus.
type AutoCertStatus struct {
	Name     string     `json:"name"`
	Service  ServiceID  `json:"service,omitempty"` // set for an announced name
	Issuer   string     `json:"issuer,omitempty"`
	Obtained *time.Time `json:"obtained,omitempty"`
	NotAfter *time.Time `json:"not_after,omitempty"` // nil until there is a certificate
	// NextOrder is the time of the next renewal or retry. It is nil if the first order is due.
	NextOrder *time.Time `json:"next_order,omitempty"`
	Throttled bool       `json:"throttled,omitempty"` // the order is due, but the hourly limit is reached

	Error        string     `json:"error,omitempty"` // why the last order failed, in the authority's words
	FailingSince *time.Time `json:"failing_since,omitempty"`
}

// IsValid reports whether the name has a certificate that has not expired.
func (c *AutoCertStatus) IsValid(now time.Time) bool {
	return c.NotAfter != nil && !now.After(*c.NotAfter)
}
