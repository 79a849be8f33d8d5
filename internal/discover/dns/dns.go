// Package dns looks up nodes in DNS, and again when its answers expire.
//
// Guarantee: an answer is whole or an error. What is cut short by UDP is asked for by TCP.
//
// Trap: it asks the resolvers of /etc/resolv.conf itself, because the system's own calls tell no TTL. So /etc/hosts does not count.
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

	"roost"
	"roost/internal/discover/nodelist"
)

const (
	// soonest and latest bound how soon a name is looked up again, whatever its TTL: Consul's are 0 by default, and Docker's are always
	// ten minutes.
	soonest = time.Second
	latest  = 30 * time.Second
	// For latest after a node has become unhealthy, the name is looked up every afterFailure: its replacement may be about to start.
	afterFailure = 2 * time.Second
	// firstTry is how long the first server has before the next one is asked. In the next round they have the time of resolv.conf.
	firstTry = 2 * time.Second
	// maxUDP is the size of answers that pass networks unbroken (dnsflagday.net/2020).
	maxUDP = 1232
)

// Source is a name whose addresses (dns:) or targets (srv:) are nodes.
type Source struct {
	conf      roost.NodeSource
	resolvers func() (*dns.ClientConfig, error)
	known     map[uint16][]string     // addresses by type, as they were last answered
	targets   map[string][]netip.Addr // of SRV records, likewise
	sample    sample

	unhealthy atomic.Pointer[map[string]bool] // addresses
	changed   chan struct{}                   // has an element when unhealthy has changed
	failedAt  atomic.Pointer[time.Time]       // when it last grew
}

// SetUnhealthy takes the addresses of unhealthy nodes. A change makes the source look its name up again.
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

// New returns a source that asks the server in its query, or else the system's resolvers.
func New(conf roost.NodeSource) *Source {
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
	c, err := dns.ClientConfigFromFile(file) // each time: it changes with the network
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

// Follow looks the name up whenever its answer expires.
func (s *Source) Follow(ctx context.Context, heard func(nodelist.Answer)) error {
	for {
		look := s.lookUpAddresses
		if s.conf.Scheme == "srv" {
			look = s.lookUpServices
		}
		answer, err := look(ctx)
		if err != nil {
			return err
		}
		if time.Since(*s.failedAt.Load()) < latest {
			answer.Expires = min(answer.Expires, afterFailure)
		}
		heard(answer)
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
	a.Entries, a.Expires = s.sample.complete(a.Entries, time.Now()), found.expires
	if len(a.Entries) == 0 {
		a.Notes = []string{found.missing(s.conf.Name, "address")}
	}
	return a, nil
}

// lookUpServices takes the targets with the best priority, and the next ones too while all before them are unhealthy (RFC 2782).
func (s *Source) lookUpServices(ctx context.Context) (a nodelist.Answer, err error) {
	found, err := s.lookUp(ctx, s.conf.Name, dns.TypeSRV)
	if err != nil {
		return a, err
	}
	var all []*dns.SRV
	ports := map[string]int{} // of a target
	for _, rr := range found.records[dns.TypeSRV].all {
		if srv := rr.(*dns.SRV); srv.Target != "." { // which means that there is no such service
			all = append(all, srv)
			ports[srv.Target]++
		}
	}
	slices.SortStableFunc(all, func(a, b *dns.SRV) int { return cmp.Compare(a.Priority, b.Priority) })
	a.Expires = found.expires
	unhealthy, targets := *s.unhealthy.Load(), map[string][]netip.Addr{}
	var failed error
	for i, srv := range all {
		if i > 0 && srv.Priority > all[i-1].Priority && slices.ContainsFunc(a.Entries, func(e nodelist.Entry) bool { return !unhealthy[e.Address] }) {
			break
		}
		name := strings.TrimSuffix(srv.Target, ".")
		addresses, expires, err := s.lookUpTarget(ctx, srv.Target, found.extra)
		switch _, refused := errors.AsType[*refusal](err); {
		case err != nil && !refused && failed != nil:
			return a, err // the server is probably away, and each further target would wait for it
		case err != nil:
			failed, addresses, expires = err, s.targets[srv.Target], latest
			a.Notes = append(a.Notes, fmt.Sprintf("%s keeps its last addresses, if any: %v", name, err))
		case len(addresses) == 0:
			a.Notes = append(a.Notes, fmt.Sprintf("%s is left out: it has no address in DNS", name))
		}
		a.Expires, targets[srv.Target] = min(a.Expires, expires), addresses
		for _, ip := range addresses {
			e := nodelist.Entry{Address: nodelist.Address(ip.String(), int(srv.Port)), Weight: int(srv.Weight)}
			if len(addresses) == 1 && ports[srv.Target] == 1 {
				e.Name = nodelist.Name(srv.Target)
			}
			a.Entries = append(a.Entries, e)
		}
	}
	if failed != nil && len(a.Entries) == 0 || ctx.Err() != nil {
		return a, cmp.Or(failed, ctx.Err())
	}
	s.targets, a.Entries = targets, s.sample.complete(a.Entries, time.Now())
	if len(all) == 0 {
		a.Notes = []string{found.missing(s.conf.Name, "SRV record")}
	}
	return a, nil
}

// lookUpTarget returns the addresses of a target, if possible from what came with the SRV records. IPv6 counts if there is nothing else.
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

// addresses returns those in records of a type, and of a name if there is one.
func addresses(records []dns.RR, name string, kind uint16) (all []netip.Addr, expires time.Duration) {
	expires = latest
	for _, rr := range records {
		if h := rr.Header(); h.Rrtype != kind || name != "" && !strings.EqualFold(h.Name, name) {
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
			all, expires = append(all, addr.Unmap()), min(expires, time.Duration(rr.Header().Ttl)*time.Second)
		}
	}
	return all, max(expires, soonest)
}
