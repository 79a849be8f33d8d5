package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/testkit/waittest"

	"github.com/miekg/dns"
)

// answerFault is a fault that a faultProxy injects into lists of nodes.
type answerFault string

const (
	answerIntact   answerFault = ""
	answerReversed answerFault = "in another order"
	answerSlow     answerFault = "slow"
	answerEmpty    answerFault = "empty"
	answerCut      answerFault = "cut in the middle"
	answerGone     answerFault = "410 Gone" // in DNS: REFUSED
)

// faultProxyAddress is where a faultProxy listens on its host.
const faultProxyAddress = "127.0.0.1:7001"

// faultProxy stands between a balancer and the server at registryAddress.
type faultProxy struct {
	restarting sync.RWMutex // DNS queries wait while it is held

	mu       sync.Mutex // guards the fields below
	fault    answerFault
	applied  bool   // the fault has affected a list
	endWatch func() // cancels the last Kubernetes watch, if any
}

func (p *faultProxy) set(f answerFault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fault = f
	p.applied = false
	if p.endWatch != nil {
		p.endWatch()
	}
}

// await waits until the fault has affected a list.
func (p *faultProxy) await(t *testing.T) {
	t.Helper()
	waittest.Until(t, func() string {
		p.mu.Lock()
		defer p.mu.Unlock()
		if !p.applied {
			return fmt.Sprintf("the fault %q has not affected any list", p.fault)
		}
		return ""
	})
}

// applyFault applies the current fault to a list, and returns the list and the fault.
func applyFault[T any](p *faultProxy, entries []T) ([]T, answerFault) {
	p.mu.Lock()
	fault := p.fault
	p.applied = true
	p.mu.Unlock()
	switch fault {
	case answerReversed:
		slices.Reverse(entries)
	case answerSlow:
		time.Sleep(2500 * time.Millisecond) // the fault: longer than the timeout of the first DNS query
	case answerEmpty:
		entries = entries[:0]
	}
	return entries, fault
}

func (p *faultProxy) serveHTTP(t *testing.T, r *nodeRegistry) {
	var ln net.Listener
	var err error
	if r.host.on(func() { ln, err = net.Listen("tcp", faultProxyAddress) }); err != nil {
		t.Fatal(err)
	}
	serveNode(t, ln, &httputil.ReverseProxy{
		Transport:      r.transport(),
		ModifyResponse: p.injectFault,
		ErrorLog:       log.New(io.Discard, "", 0),
		ErrorHandler:   func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
		Rewrite: func(q *httputil.ProxyRequest) {
			q.SetURL(&url.URL{Scheme: r.scheme, Host: registryAddress})
			q.Out.Header.Del("Accept-Encoding")
			if q.Out.URL.Query().Has("watch") {
				q.Out = p.watch(q.Out)
			}
		},
	})
}

// watch makes a watch request name an expired version while a fault is new. Kubernetes then responds with 410, and the balancer relists.
func (p *faultProxy) watch(q *http.Request) *http.Request {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.applied {
		query := q.URL.Query()
		query.Set("resourceVersion", "1")
		q.URL.RawQuery = query.Encode()
	}
	ctx, cancel := context.WithCancel(q.Context())
	p.endWatch = cancel
	return q.WithContext(ctx)
}

func (p *faultProxy) injectFault(resp *http.Response) error {
	if u := resp.Request.URL; resp.StatusCode != http.StatusOK || u.Path == "/events" || u.Query().Has("watch") || strings.Contains(u.RawQuery, "unhealthy") {
		return nil
	}
	defer resp.Body.Close()
	var answer any
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil {
		return err
	}
	var fault answerFault
	switch list := answer.(type) {
	case []any:
		answer, fault = applyFault(p, list)
	case map[string]any:
		list["items"], fault = applyFault(p, list["items"].([]any))
	}
	text, err := json.Marshal(answer)
	switch fault {
	case answerCut:
		text = text[:len(text)/2]
	case answerGone:
		resp.StatusCode = http.StatusGone
		text = []byte("[]")
	}
	resp.Header.Del("Content-Length")
	resp.Body = io.NopCloser(bytes.NewReader(text))
	return err
}

func (p *faultProxy) serveDNS(t *testing.T, h *host) {
	started := make(chan struct{})
	s := &dns.Server{NotifyStartedFunc: func() { close(started) }}
	var err error
	if h.on(func() { s.PacketConn, err = net.ListenPacket("udp", faultProxyAddress) }); err != nil {
		t.Fatal(err)
	}
	s.Handler = dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		var m *dns.Msg
		var err error
		p.restarting.RLock()
		h.on(func() { m, err = dns.Exchange(q, registryAddress) })
		p.restarting.RUnlock()
		if err != nil {
			return
		}
		fault := answerIntact
		if len(m.Answer) > 0 {
			m.Answer, fault = applyFault(p, m.Answer)
		}
		switch fault {
		case answerEmpty: // include a TTL, or the balancer would repeat the query only after 30 s
			soa, _ := dns.NewRR("test. 1 SOA test. test. 1 1 1 1 1")
			m.Ns = []dns.RR{soa}
			w.WriteMsg(m)
		case answerGone:
			w.WriteMsg(new(dns.Msg).SetRcode(q, dns.RcodeRefused))
		case answerCut: // between two records, where it is hardest to notice
			whole, _ := m.Pack()
			m.Answer = m.Answer[:2]
			m.Ns = nil
			m.Extra = nil
			w.Write(whole[:m.Len()])
		default:
			w.WriteMsg(m)
		}
	})
	var serving sync.WaitGroup
	serving.Go(func() { s.ActivateAndServe() })
	<-started
	t.Cleanup(func() { s.Shutdown(); serving.Wait() })
}
