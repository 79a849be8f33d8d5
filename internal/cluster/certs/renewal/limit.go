package renewal

import (
	"cmp"
	"math"
	"slices"
	"time"

	"roost/internal/core"
)

// Want is a name that needs a certificate.
type Want struct {
	Name    string
	Service core.ServiceID // set if only an agent has asked for the name
}

// Order is an entry in the log of recent orders.
type Order struct {
	At        time.Time      `json:"at"`
	Directory string         `json:"directory,omitempty"` // the authority; a stored order without one counts for all
	Service   core.ServiceID `json:"service,omitempty"`   // set for an announced name without a certificate
}

// Recent returns the orders that count against the hourly limit.
func Recent(log []Order, now time.Time) []Order {
	return slices.DeleteFunc(slices.Clone(log), func(o Order) bool { return now.Sub(o.At).Abs() >= time.Hour })
}

// OrdersAt returns the orders that count for an authority.
func OrdersAt(log []Order, directory string) []Order {
	return slices.DeleteFunc(slices.Clone(log), func(o Order) bool { return o.Directory != "" && o.Directory != directory })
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
	return Order{At: now, Service: c.Service}
}

// Choose returns the index of the candidate to order next, or -1 if limit allows none. recent has
// the last hour's orders at the authority.
//
// Agents choose their names, so new announced names may use only a third of the limit. They come
// after renewals and configured names, and their services take turns.
func Choose(due []Candidate, recent []Order, limit int) int {
	if len(recent) >= limit {
		return -1
	}
	byService := map[core.ServiceID]int{}
	announced := 0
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
