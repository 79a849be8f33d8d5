package dns

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"roost/internal/core"
	"roost/internal/discover/nodelist"
)

// server is a DNS server on loopback, over UDP and TCP.
type server struct {
	address string

	mu      sync.Mutex
	records map[string][]string // by type and name, in the form of zone files
	fault   func(w dns.ResponseWriter, r *dns.Msg) bool
	queries []string // protocol, type and name
}

func serve(t *testing.T, records map[string][]string) *server {
	t.Helper()
	s := &server{records: records}
	var ln net.Listener
	var pc net.PacketConn
	for try := range 20 { // the port may be taken for the other protocol
		var err error
		if ln, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			t.Fatal(err)
		}
		if pc, err = net.ListenPacket("udp", ln.Addr().String()); err == nil {
			break
		}
		if ln.Close(); try == 19 {
			t.Fatal(err)
		}
	}
	s.address = ln.Addr().String()
	for _, d := range []*dns.Server{{Listener: ln, Handler: s}, {PacketConn: pc, Handler: s}} {
		done := make(chan struct{})
		ready := make(chan struct{})
		d.NotifyStartedFunc = func() { close(ready) }
		go func() { defer close(done); d.ActivateAndServe() }()
		<-ready
		t.Cleanup(func() { d.Shutdown(); <-done })
	}
	return s
}

func (s *server) ServeDNS(w dns.ResponseWriter, r *dns.Msg) {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := r.Question[0]
	key := dns.TypeToString[q.Qtype] + " " + strings.ToLower(q.Name)
	s.queries = append(s.queries, w.LocalAddr().Network()+" "+key)
	if s.fault != nil && s.fault(w, r) {
		return
	}
	m := new(dns.Msg).SetReply(r)
	for _, text := range s.records[key] {
		rr, err := dns.NewRR(text)
		if err != nil {
			panic(err)
		}
		m.Answer = append(m.Answer, rr)
	}
	exists := false
	for other := range s.records {
		exists = exists || strings.HasSuffix(other, " "+strings.ToLower(q.Name))
	}
	if !exists {
		m.Rcode = dns.RcodeNameError
	}
	if w.LocalAddr().Network() == "udp" {
		m.Truncate(512)
	}
	w.WriteMsg(m)
}

func (s *server) set(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *server) source(conf core.NodeSource) *Source {
	conf.Query = "server=" + s.address
	return New(conf)
}

func entries(a nodelist.Answer) string {
	var all []string
	for _, n := range nodelist.Nodes(a) {
		name := ""
		if string(n.ID) != n.Addr {
			name = string(n.ID) + "="
		}
		all = append(all, fmt.Sprintf("%s%s*%d", name, n.Addr, n.Weight))
	}
	return strings.Join(append(all, a.Notes...), " ")
}

func TestAddressesOfANameAreNodes(t *testing.T) {
	t.Parallel()
	s := serve(t, map[string][]string{
		"A api.internal.":    {"api.internal. 60 CNAME web.internal.", "web.internal. 300 A 10.0.0.2", "web.internal. 300 A 10.0.0.1"},
		"AAAA api.internal.": {"api.internal. 60 CNAME web.internal.", "web.internal. 20 AAAA 2001:db8::1"},
		"A old.internal.":    {"old.internal. 0 A 10.0.0.1"},
		"TXT none.internal.": {`none.internal. 0 TXT "here"`},
	})
	for name, want := range map[string]string{
		"api.internal":  "10.0.0.1:80*1000 10.0.0.2:80*1000 [2001:db8::1]:80*1000 20s",
		"old.internal":  "10.0.0.1:80*1000 1s", // a TTL of 0 must not cause a busy loop
		"none.internal": "none.internal has no address in DNS 30s",
		"apo.internal":  "DNS has no name apo.internal 30s",
	} {
		a, err := s.source(core.NodeSource{Scheme: "dns", Name: name, Port: "80"}).lookUpAddresses(t.Context())
		if got := entries(a) + " " + a.Expires.String(); err != nil || got != want {
			t.Errorf("lookUpAddresses(%s) = %q, %v; want %q", name, got, err, want)
		}
	}
}

func TestTargetsOfAServiceAreNodes(t *testing.T) {
	t.Parallel()
	s := serve(t, map[string][]string{
		"SRV _http._tcp.api.internal.": {"_http._tcp.api.internal. 30 SRV 1 50 8080 B.internal.", "_http._tcp.api.internal. 30 SRV 1 100 80 a.internal.", "_http._tcp.api.internal. 30 SRV 2 100 80 spare.internal."},
		"SRV equal.internal.":          {"equal.internal. 5 SRV 0 33 80 a.internal.", "equal.internal. 5 SRV 0 33 81 a.internal.", "equal.internal. 5 SRV 0 33 80 two.internal."},
		"SRV gone.internal.":           {"gone.internal. 5 SRV 0 33 80 a.internal.", "gone.internal. 5 SRV 0 33 80 gone.internal."},
		"A a.internal.":                {"a.internal. 20 A 10.0.0.1"},
		"AAAA b.internal.":             {"b.internal. 40 AAAA 2001:db8::2"},
		"A two.internal.":              {"two.internal. 40 A 10.0.0.2", "two.internal. 40 A 10.0.0.3"},
		"SRV off.internal.":            {"off.internal. 5 SRV 0 0 0 ."},
	})
	for name, want := range map[string]string{
		"_http._tcp.api.internal": "a.internal=10.0.0.1:80*1000 b.internal=[2001:db8::2]:8080*500 20s",
		"equal.internal":          "10.0.0.1:80*1000 10.0.0.1:81*1000 10.0.0.2:80*1000 10.0.0.3:80*1000 5s",
		"gone.internal":           "a.internal=10.0.0.1:80*1000 gone.internal is left out: it has no address in DNS 5s",
		"off.internal":            "off.internal has no SRV record in DNS 5s",
	} {
		a, err := s.source(core.NodeSource{Scheme: "srv", Name: name}).lookUpServices(t.Context())
		if got := entries(a) + " " + a.Expires.String(); err != nil || got != want {
			t.Errorf("lookUpServices(%s) = %q, %v; want %q", name, got, err, want)
		}
	}
}

func TestTruncatedUDPAnswerIsRetriedOverTCP(t *testing.T) {
	t.Parallel()
	const many = 200
	var records []string
	for i := range many {
		records = append(records, fmt.Sprintf("api.internal. 60 A 10.0.1.%d", i))
	}
	s := serve(t, map[string][]string{"A api.internal.": records})
	source := s.source(core.NodeSource{Scheme: "dns", Name: "api.internal", Port: "80"})
	a, err := source.lookUpAddresses(t.Context())
	if err != nil || len(a.Entries) != many {
		t.Errorf("lookUpAddresses returned %d nodes, error %v; want %d", len(a.Entries), err, many)
	}
	s.set(func() { // from now on, TCP responses are truncated
		if !slices.Contains(s.queries, "tcp A api.internal.") {
			t.Errorf("queries = %q, want an A query over TCP", s.queries)
		}
		s.fault = func(w dns.ResponseWriter, r *dns.Msg) bool {
			if w.LocalAddr().Network() == "tcp" {
				w.Write([]byte{1, 2, 3})
				w.Close()
				return true
			}
			return false
		}
	})
	if a, err := source.lookUpAddresses(t.Context()); err == nil {
		t.Errorf("lookUpAddresses with a truncated TCP response returned %d nodes, want an error", len(a.Entries))
	}
}

// Unless enable_truncate is set, Consul omits records without setting the TC bit, and different ones each time.
func TestSilentlyTruncatedAnswerIsRetriedOverTCP(t *testing.T) {
	t.Parallel()
	var records []string
	for i := range 50 {
		records = append(records, fmt.Sprintf("api.service.consul. 0 SRV 1 1 80 0a0000%02x.addr.eu.consul.", i), fmt.Sprintf("0a0000%02x.addr.eu.consul. 0 A 10.0.0.%d", i, i))
	}
	s := serve(t, nil)
	refuse := false // whether to refuse TCP
	fault := func(w dns.ResponseWriter, r *dns.Msg) bool {
		m := new(dns.Msg).SetReply(r)
		m.Compress = true
		udp := w.LocalAddr().Network() == "udp"
		for i := 0; i < len(records) && (!udp || m.Len() < maxUDP-100); i += 2 {
			srv, _ := dns.NewRR(records[i])
			a, _ := dns.NewRR(records[i+1])
			m.Answer = append(m.Answer, srv)
			m.Extra = append(m.Extra, a)
		}
		if refuse && !udp {
			w.Close()
			return true
		}
		w.WriteMsg(m)
		return true
	}
	s.set(func() { s.fault = fault })
	source := s.source(core.NodeSource{Scheme: "srv", Name: "api.service.consul"})
	if a, err := source.lookUpServices(t.Context()); err != nil || len(a.Entries) != 50 {
		t.Errorf("lookUpServices returned %d nodes, error %v; want 50", len(a.Entries), err)
	}
	s.set(func() { refuse = true })
	if a, err := source.lookUpServices(t.Context()); err != nil || len(a.Entries) == 0 {
		t.Errorf("lookUpServices without TCP returned %d nodes, error %v; want the nodes of the UDP response", len(a.Entries), err)
	}
}

func TestServerFailureIsAnErrorNotAnEmptyList(t *testing.T) {
	t.Parallel()
	s := serve(t, map[string][]string{"A api.internal.": {"api.internal. 60 A 10.0.0.1"}, "AAAA api.internal.": {"api.internal. 60 AAAA 2001:db8::1"}})
	source := s.source(core.NodeSource{Scheme: "dns", Name: "api.internal", Port: "80"})
	refuse := func(kinds ...uint16) func(dns.ResponseWriter, *dns.Msg) bool {
		return func(w dns.ResponseWriter, r *dns.Msg) bool {
			if !slices.Contains(kinds, r.Question[0].Qtype) {
				return false
			}
			w.WriteMsg(new(dns.Msg).SetRcode(r, dns.RcodeServerFailure))
			return true
		}
	}
	both := "10.0.0.1:80*1000 [2001:db8::1]:80*1000"
	for _, step := range []struct {
		fault func(dns.ResponseWriter, *dns.Msg) bool
		want  string
	}{
		{refuse(dns.TypeAAAA), "10.0.0.1:80*1000"}, // some resolvers always fail AAAA queries
		{nil, both},
		{refuse(dns.TypeAAAA), both}, // others fail them intermittently
		{refuse(dns.TypeA), both},
		{refuse(dns.TypeA, dns.TypeAAAA), ""},
		{func(w dns.ResponseWriter, r *dns.Msg) bool { // a server without EDNS
			if r.IsEdns0() == nil {
				return false
			}
			w.WriteMsg(new(dns.Msg).SetRcode(r, dns.RcodeFormatError))
			return true
		}, both},
		{func(w dns.ResponseWriter, r *dns.Msg) bool {
			other := r.Copy()
			other.Question[0].Name = "other.internal."
			w.WriteMsg(new(dns.Msg).SetReply(other))
			return true
		}, ""},
	} {
		s.set(func() { s.fault = step.fault })
		a, err := source.lookUpAddresses(t.Context())
		if got := entries(a); got != step.want || (err != nil) != (step.want == "") {
			t.Errorf("lookUpAddresses = %q, %v; want %q, with an error only if that is empty", got, err, step.want)
		}
	}
}

// The first answer should arrive before startup stops waiting for it.
func TestUnansweredAAAAQueryCostsOneAttempt(t *testing.T) {
	t.Parallel()
	s := serve(t, map[string][]string{"A api.internal.": {"api.internal. 60 A 10.0.0.1"}})
	s.set(func() {
		s.fault = func(_ dns.ResponseWriter, r *dns.Msg) bool { return r.Question[0].Qtype == dns.TypeAAAA }
	})
	host, port, _ := net.SplitHostPort(s.address)
	source := New(core.NodeSource{Scheme: "dns", Name: "api.internal", Port: "80"})
	source.resolvers = func() (*dns.ClientConfig, error) { // a second try would outlast the test's deadline
		return &dns.ClientConfig{Servers: []string{host}, Port: port, Ndots: 1, Timeout: 3600, Attempts: 2}, nil
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // only guards against a hang
	defer cancel()
	a, err := source.lookUpAddresses(ctx)
	if err != nil || entries(a) != "10.0.0.1:80*1000" || ctx.Err() != nil {
		t.Errorf("lookUpAddresses = %q, %v, context error %v; want 10.0.0.1:80 before the deadline", entries(a), err, ctx.Err())
	}
}

func TestSystemServersAndSearchListAreUsed(t *testing.T) {
	t.Parallel()
	s := serve(t, map[string][]string{"A api.default.svc.": {"api.default.svc. 60 A 10.0.0.1"}})
	host, port, _ := net.SplitHostPort(s.address)
	source := New(core.NodeSource{Scheme: "dns", Name: "api", Port: "80"})
	source.resolvers = func() (*dns.ClientConfig, error) {
		return &dns.ClientConfig{Servers: []string{host}, Port: port, Search: []string{"svc", "default.svc"}, Ndots: 5, Timeout: 5, Attempts: 2}, nil
	}
	a, err := source.lookUpAddresses(t.Context())
	if got := entries(a); err != nil || got != "10.0.0.1:80*1000" {
		t.Errorf("lookUpAddresses = %q, %v; want 10.0.0.1:80", got, err)
	}
}

func TestANameIsLookedUpAgainWhenItsAnswerExpires(t *testing.T) {
	t.Parallel()
	s := serve(t, map[string][]string{"A api.internal.": {"api.internal. 1 A 10.0.0.1"}})
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	var answers []string
	err := s.source(core.NodeSource{Scheme: "dns", Name: "api.internal", Port: "80"}).Follow(ctx, func(a nodelist.Answer) {
		if answers = append(answers, entries(a)); len(answers) == 2 {
			stop()
			return
		}
		s.set(func() { s.records["A api.internal."] = []string{"api.internal. 1 A 10.0.0.2"} })
	})
	if !errors.Is(err, context.Canceled) || strings.Join(answers, ", ") != "10.0.0.1:80*1000, 10.0.0.2:80*1000" {
		t.Errorf("Follow delivered %q and returned %v, want 10.0.0.1:80, then 10.0.0.2:80, and context.Canceled", answers, err)
	}
}

// A reload that removes a source waits until it has stopped.
func TestALookUpEndsWithItsContext(t *testing.T) {
	t.Parallel()
	s := serve(t, nil)
	ctx, stop := context.WithCancel(t.Context())
	s.set(func() {
		s.fault = func(dns.ResponseWriter, *dns.Msg) bool { stop(); return true } // drops the query
	})
	err := s.source(core.NodeSource{Scheme: "dns", Name: "api.internal", Port: "80"}).Follow(ctx, func(nodelist.Answer) {})
	if err == nil {
		t.Error("Follow with a canceled context returned nil, want an error")
	}

	// Follow would also return after its first timeout, so this query has a timeout of an hour.
	query, cancel := context.WithCancel(t.Context())
	defer cancel()
	s.set(func() {
		s.fault = func(dns.ResponseWriter, *dns.Msg) bool { cancel(); return true }
	})
	ended := make(chan error, 1)
	go func() {
		_, err := exchange(query, s.address, "api.internal.", dns.TypeA, time.Hour)
		ended <- err
	}()
	select {
	case err := <-ended:
		if err == nil {
			t.Error("the canceled query returned no error")
		}
	case <-time.After(time.Minute): // only guards against a hang
		t.Error("the query outlived its context")
	}
}

// Some firewalls truncate datagrams without changing the DNS header.
func TestDatagramCutAtAnyOffsetIsRetriedOverTCP(t *testing.T) {
	t.Parallel()
	const want = "10.0.0.1:80*1000 10.0.0.2:80*1000"
	records := []string{"api.internal. 5 A 10.0.0.1", "api.internal. 5 A 10.0.0.2"}
	s := serve(t, map[string][]string{"A api.internal.": records})
	for lost := 1; lost <= 2*28; lost++ { // a record has 28 bytes
		s.set(func() {
			s.fault = func(w dns.ResponseWriter, r *dns.Msg) bool {
				if w.LocalAddr().Network() != "udp" || r.Question[0].Qtype != dns.TypeA {
					return false
				}
				m := new(dns.Msg).SetReply(r)
				for _, text := range records {
					rr, _ := dns.NewRR(text)
					m.Answer = append(m.Answer, rr)
				}
				whole, _ := m.Pack()
				w.Write(whole[:len(whole)-lost])
				return true
			}
		})
		a, err := s.source(core.NodeSource{Scheme: "dns", Name: "api.internal", Port: "80"}).lookUpAddresses(t.Context())
		if got := entries(a); got != want || err != nil {
			t.Errorf("lookUpAddresses with %d bytes cut off the datagram = %q, %v; want %q", lost, got, err, want)
		}
	}
}
