// Package dns discovers nodes in DNS, and repeats the lookup when the records expire.
//
// A lookup returns either a complete answer or an error. Truncated UDP responses are retried over
// TCP.
//
// The package queries the servers in /etc/resolv.conf directly, because the system resolver does
// not expose TTLs. It therefore ignores /etc/hosts.
package dns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"roost/internal/core"
	"roost/internal/discover/nodelist"
)

const (
	// minRefresh and maxRefresh clamp the TTL that determines the next lookup. Consul's TTLs are 0
	// by default, and Docker's are always ten minutes.
	minRefresh = time.Second
	maxRefresh = 30 * time.Second
	// afterFailure is the lookup interval after a node becomes unhealthy, because its replacement
	// may be about to start. It applies for the duration maxRefresh.
	afterFailure = 2 * time.Second
	// firstTry is the timeout per server in the first round. Later rounds use the timeout in
	// resolv.conf.
	firstTry = 2 * time.Second
	// maxUDP is the largest UDP response that avoids fragmentation (dnsflagday.net/2020).
	maxUDP = 1232
)

// Source discovers nodes from a name's address records (dns:) or SRV targets (srv:).
type Source struct {
	conf      core.NodeSource
	resolvers func() (*dns.ClientConfig, error)
	known     map[uint16][]string     // last known addresses, by record type
	targets   map[string][]netip.Addr // last known addresses, by SRV target
	sample    sample

	unhealthy atomic.Pointer[map[string]bool] // addresses of unhealthy nodes
	changed   chan struct{}                   // signaled when unhealthy changes
	failedAt  atomic.Pointer[time.Time]       // when a node last became unhealthy
}

// SetUnhealthy sets the addresses of unhealthy nodes. A change triggers a new lookup.
func (s *Source) SetUnhealthy(addresses map[string]bool) {
	before := *s.unhealthy.Swap(&addresses)
	if maps.Equal(before, addresses) {
		return
	}
	for address := range addresses {
		if !before[address] {
			s.failedAt.Store(new(time.Now()))
		}
	}
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// New returns a source that queries the server given in conf.Query, or else the system's resolvers.
func New(conf core.NodeSource) *Source {
	s := &Source{conf: conf, resolvers: systemResolvers, known: map[uint16][]string{}, changed: make(chan struct{}, 1)}
	s.unhealthy.Store(new(map[string]bool))
	s.failedAt.Store(new(time.Time))
	if text, ok := strings.CutPrefix(conf.Query, "server="); ok {
		s.resolvers = func() (*dns.ClientConfig, error) {
			host, port, err := net.SplitHostPort(text)
			return &dns.ClientConfig{Servers: []string{host}, Port: port, Timeout: 5}, err
		}
	}
	return s
}

func systemResolvers() (*dns.ClientConfig, error) {
	const file = "/etc/resolv.conf"
	c, err := dns.ClientConfigFromFile(file) // reread each time: it changes with the network
	if errors.Is(err, fs.ErrNotExist) {
		c, err = dns.ClientConfigFromReader(strings.NewReader(""))
	}
	if err != nil {
		return nil, fmt.Errorf("read the system's resolvers: %w", err)
	}
	if len(c.Servers) == 0 {
		c.Servers = []string{"127.0.0.1"} // resolv.conf(5)
	}
	return c, nil
}

// Follow calls onAnswer with the result of a lookup, initially and whenever the records expire.
func (s *Source) Follow(ctx context.Context, onAnswer func(nodelist.Answer)) error {
	for {
		look := s.lookUpAddresses
		if s.conf.Scheme == "srv" {
			look = s.lookUpServices
		}
		answer, err := look(ctx)
		if err != nil {
			return err
		}
		if time.Since(*s.failedAt.Load()) < maxRefresh {
			answer.Expires = min(answer.Expires, afterFailure)
		}
		onAnswer(answer)
		select {
		case <-time.After(answer.Expires):
		case <-s.changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (s *Source) lookUpAddresses(ctx context.Context) (a nodelist.Answer, err error) {
	port, err := strconv.Atoi(s.conf.Port)
	if err != nil {
		return a, err
	}
	found, err := s.lookUp(ctx, s.conf.Name, dns.TypeA, dns.TypeAAAA)
	if err != nil {
		return a, err
	}
	for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
		r := found.records[kind]
		if !r.failed {
			s.known[kind] = nil
			ips, _ := addresses(r.all, "", kind)
			for _, ip := range ips {
				s.known[kind] = append(s.known[kind], nodelist.Address(ip.String(), port))
			}
		}
		for _, address := range s.known[kind] {
			a.Entries = append(a.Entries, nodelist.Entry{Address: address})
		}
	}
	a.Entries = s.sample.complete(a.Entries, time.Now())
	a.Expires = found.expires
	if len(a.Entries) == 0 {
		a.Notes = []string{found.missing(s.conf.Name, "address")}
	}
	return a, nil
}

// lookUpServices returns the SRV targets with the best priority. It adds those of the next priority
// as long as all better ones are unhealthy (RFC 2782).
func (s *Source) lookUpServices(ctx context.Context) (a nodelist.Answer, err error) {
	found, err := s.lookUp(ctx, s.conf.Name, dns.TypeSRV)
	if err != nil {
		return a, err
	}
	var all []*dns.SRV
	ports := map[string]int{} // number of records per target
	for _, rr := range found.records[dns.TypeSRV].all {
		if srv := rr.(*dns.SRV); srv.Target != "." { // "." means that the service is unavailable
			all = append(all, srv)
			ports[srv.Target]++
		}
	}
	slices.SortStableFunc(all, func(a, b *dns.SRV) int { return cmp.Compare(a.Priority, b.Priority) })
	a.Expires = found.expires
	unhealthy := *s.unhealthy.Load()
	targets := map[string][]netip.Addr{}
	var failed error
	for i, srv := range all {
		if i > 0 && srv.Priority > all[i-1].Priority && slices.ContainsFunc(a.Entries, func(e nodelist.Entry) bool { return !unhealthy[e.Address] }) {
			break
		}
		name := strings.TrimSuffix(srv.Target, ".")
		addresses, expires, err := s.lookUpTarget(ctx, srv.Target, found.extra)
		switch _, refused := errors.AsType[*refusal](err); {
		case err != nil && !refused && failed != nil:
			return a, err // the server is probably down, so each further target would time out
		case err != nil:
			failed = err
			addresses = s.targets[srv.Target]
			expires = maxRefresh
			a.Notes = append(a.Notes, fmt.Sprintf("%s keeps its last addresses, if any: %v", name, err))
		case len(addresses) == 0:
			a.Notes = append(a.Notes, fmt.Sprintf("%s is left out: it has no address in DNS", name))
		}
		a.Expires = min(a.Expires, expires)
		targets[srv.Target] = addresses
		for _, ip := range addresses {
			e := nodelist.Entry{Address: nodelist.Address(ip.String(), int(srv.Port)), Weight: int(srv.Weight)}
			if len(addresses) == 1 && ports[srv.Target] == 1 {
				e.Name = nodelist.Name(srv.Target)
			}
			a.Entries = append(a.Entries, e)
		}
	}
	if (failed != nil && len(a.Entries) == 0) || ctx.Err() != nil {
		return a, cmp.Or(failed, ctx.Err())
	}
	s.targets = targets
	a.Entries = s.sample.complete(a.Entries, time.Now())
	if len(all) == 0 {
		a.Notes = []string{found.missing(s.conf.Name, "SRV record")}
	}
	return a, nil
}

// lookUpTarget returns the addresses of an SRV target, from the additional records if possible. It
// uses IPv6 only if there is no IPv4 address.
func (s *Source) lookUpTarget(ctx context.Context, target string, extra []dns.RR) (all []netip.Addr, expires time.Duration, err error) {
	for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
		if all, expires = addresses(extra, target, kind); len(all) > 0 {
			return all, expires, nil
		}
	}
	for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
		found, err := s.lookUp(ctx, target, kind)
		if err != nil {
			return nil, 0, err
		}
		if all, _ = addresses(found.records[kind].all, "", kind); len(all) > 0 || kind == dns.TypeAAAA {
			return all, found.expires, nil
		}
	}
	return nil, 0, nil
}

// addresses returns the addresses in records of the given type. If name is not empty, only records
// for that name count.
func addresses(records []dns.RR, name string, kind uint16) (all []netip.Addr, expires time.Duration) {
	expires = maxRefresh
	for _, rr := range records {
		if h := rr.Header(); h.Rrtype != kind || (name != "" && !strings.EqualFold(h.Name, name)) {
			continue
		}
		var ip net.IP
		switch rr := rr.(type) {
		case *dns.A:
			ip = rr.A
		case *dns.AAAA:
			ip = rr.AAAA
		}
		if addr, ok := netip.AddrFromSlice(ip); ok {
			all = append(all, addr.Unmap())
			expires = min(expires, time.Duration(rr.Header().Ttl)*time.Second)
		}
	}
	return all, max(expires, minRefresh)
}
