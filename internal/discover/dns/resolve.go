package dns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// answers holds the result of looking up a name.
type answers struct {
	records map[uint16]records // by type
	extra   []dns.RR           // additional section
	unknown bool               // the name does not exist
	expires time.Duration
}

type records struct {
	all    []dns.RR
	failed bool // the query for this type failed
}

// missing returns a note that the name, or its records of the given kind, do not exist.
func (a *answers) missing(name, what string) string {
	if a.unknown {
		return fmt.Sprintf("DNS has no name %s", name)
	}
	return fmt.Sprintf("%s has no %s in DNS", name, what)
}

// lookUp returns the records of name, using the first match from the system's search list. A failed
// query is an error only if no other type has records, because some resolvers never respond to AAAA
// queries.
func (s *Source) lookUp(ctx context.Context, name string, types ...uint16) (*answers, error) {
	conf, err := s.resolvers()
	if err != nil {
		return nil, err
	}
	// systemd writes "." for an empty search list.
	conf.Search = slices.DeleteFunc(conf.Search, func(domain string) bool { return domain == "." })
	var refused error
	expires := maxRefresh
	unknown := true
	for _, name := range conf.NameList(name) {
		found := &answers{records: map[uint16]records{}, expires: maxRefresh}
		var failures []error
		any := false
		for _, kind := range types {
			limit := maxRefresh
			if any { // some resolvers never respond to AAAA queries
				limit = firstTry
			}
			question, cancel := context.WithTimeout(ctx, limit)
			r, err := ask(question, conf, name, kind)
			cancel()
			if err != nil {
				failures = append(failures, err)
				found.records[kind] = records{failed: true}
				found.expires = min(found.expires, maxRefresh)
				continue
			}
			var all []dns.RR
			for _, rr := range r.Answer {
				if rr.Header().Rrtype == kind {
					all = append(all, rr)
				}
			}
			found.records[kind] = records{all: all}
			found.extra = r.Extra
			any = any || len(all) > 0
			unknown = unknown && r.Rcode == dns.RcodeNameError
			if len(all) == 0 {
				expires = min(expires, missingTTL(r))
				continue
			}
			for _, rr := range r.Answer { // including CNAME records
				found.expires = min(found.expires, time.Duration(rr.Header().Ttl)*time.Second)
			}
		}
		if len(failures) == len(types) || (len(failures) > 0 && !any) {
			err := fmt.Errorf("look up %s: %w", name, errors.Join(failures...))
			if _, answered := errors.AsType[*refusal](err); !answered {
				return nil, err
			}
			refused = cmp.Or(refused, err) // like the system resolver, try the next search domain
			continue
		}
		if any {
			found.expires = max(found.expires, minRefresh)
			return found, nil
		}
	}
	if refused != nil {
		return nil, refused
	}
	return &answers{unknown: unknown, expires: max(expires, minRefresh)}, nil
}

// refusal is an error response, such as SERVFAIL or REFUSED.
type refusal struct {
	server string
	code   int
}

func (r *refusal) Error() string {
	return fmt.Sprintf("%s answered %s", r.server, dns.RcodeToString[r.code])
}

// missingTTL returns the negative caching TTL of a response (RFC 2308).
func missingTTL(r *dns.Msg) time.Duration {
	for _, rr := range r.Ns {
		if soa, ok := rr.(*dns.SOA); ok {
			return time.Duration(min(soa.Hdr.Ttl, soa.Minttl)) * time.Second
		}
	}
	return maxRefresh
}

// ask queries the servers in turn, for at least two rounds, until one succeeds.
func ask(ctx context.Context, conf *dns.ClientConfig, name string, kind uint16) (r *dns.Msg, err error) {
	for round := range max(conf.Attempts, 2) {
		timeout := time.Duration(conf.Timeout) * time.Second
		if round == 0 {
			timeout = min(timeout, firstTry)
		}
		for _, server := range conf.Servers {
			var one error
			if r, one = exchange(ctx, net.JoinHostPort(server, conf.Port), name, kind, timeout); one == nil {
				return r, nil
			}
			if err = one; ctx.Err() != nil {
				return nil, err
			}
		}
	}
	if len(conf.Servers) > 1 {
		err = fmt.Errorf("all %d servers failed; last error: %w", len(conf.Servers), err)
	}
	return nil, err
}

// exchange queries one server.
func exchange(ctx context.Context, server, name string, kind uint16, timeout time.Duration) (*dns.Msg, error) {
	question := new(dns.Msg).SetQuestion(name, kind).SetEdns0(maxUDP, false)
	c := dns.Client{Timeout: timeout}
	r, err := send(ctx, &c, question, server)
	if err == nil && r.Rcode == dns.RcodeFormatError { // the server may not support EDNS
		question.Extra = nil
		r, err = send(ctx, &c, question, server)
	}
	// Consul truncates responses without setting the TC bit, and shuffles its records each time. So
	// retry any large response over TCP.
	if err == nil && (r.Truncated || r.Len() > maxUDP/2) {
		c.Net = "tcp"
		if whole, failed := send(ctx, &c, question, server); failed == nil || r.Truncated {
			r, err = whole, failed
		}
	}
	if e, ok := errors.AsType[*net.OpError](err); ok { // its socket addresses only clutter the message
		if err = e.Err; e.Timeout() {
			err = fmt.Errorf("no answer within %v", timeout)
		}
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s: %w", server, err)
	case len(r.Question) != 1 || !strings.EqualFold(r.Question[0].Name, name) || r.Question[0].Qtype != kind:
		return nil, fmt.Errorf("%s returned an answer to a different question", server)
	case r.Truncated:
		return nil, fmt.Errorf("%s truncated its answer even over TCP", server)
	case r.Rcode != dns.RcodeSuccess && r.Rcode != dns.RcodeNameError:
		return nil, &refusal{server, r.Rcode}
	}
	return r, nil
}

// send is like dns.Client.ExchangeContext, but also stops waiting when ctx is canceled, and detects
// responses with fewer records than their header declares. It marks an incomplete response as
// truncated.
func send(ctx context.Context, c *dns.Client, question *dns.Msg, server string) (*dns.Msg, error) {
	conn, err := c.DialContext(ctx, server)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	conn.UDPSize = maxUDP
	conn.SetDeadline(time.Now().Add(c.Timeout))
	if err := conn.WriteMsg(question); err != nil {
		return nil, err
	}
	for {
		var header dns.Header
		packed, err := conn.ReadMsgHeader(&header)
		if err != nil {
			return nil, err
		}
		if header.Id != question.Id {
			continue
		}
		r := new(dns.Msg)
		if r.Unpack(packed) != nil || len(r.Answer) < int(header.Ancount) {
			r.Truncated = true
		}
		// A target's addresses may be incomplete, so drop the section and query them explicitly.
		if len(r.Extra) < int(header.Arcount) {
			r.Extra = nil
		}
		return r, nil
	}
}
