package engine_test

// These tests combine forward auth with the other features of pools and listeners.

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
	"roost/internal/testkit/waittest"
	. "roost/internal/traffic/engine/enginetest"
)

// editAuthPool applies change to the pool that withAuth has added.
func editAuthPool(s *Setup, change func(*core.PoolView)) {
	add := s.Edit
	s.Edit = func(snapshot *core.Snapshot) {
		add(snapshot)
		change(&snapshot.Pools[1])
	}
}

func admitSessions(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Cookie") != "session=ok" {
		http.Error(w, "log in first", http.StatusUnauthorized)
		return
	}
	w.Header().Set("X-Org", "acme")
	io.WriteString(w, "OK")
}

func (engine subject) TestAuthPoolOverTLSReusesItsConnection(t *testing.T) {
	ca := pkitest.New(t, "ca")
	for _, protocol := range []core.NodeProtocol{core.ProtocolAuto, core.ProtocolH2C} {
		var handshakes atomic.Int32
		conf := serverTLS(ca.Issue(t, nil, "127.0.0.1"))
		conf.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
			handshakes.Add(1)
			return nil, nil
		}
		p := engine.start(t, func(s *Setup) {
			withAuth(t, s, time.Hour, secureNode(t, conf, admitSessions))
			editAuthPool(s, func(login *core.PoolView) {
				login.Settings.TLS = trust(ca, 1)
				login.Settings.Protocol = protocol
			})
		}, mirrorsBodies(t)) // in clear text
		c, br := p.Send(postOf("denied"))
		if res, got := ReadAnswer(t, br, "POST"); res.StatusCode != 401 || got != "log in first\n" {
			t.Fatalf("protocol %v, POST without a session: got %s %q, want the service's 401", protocol, res.Status, got)
		}
		for i, size := range []int{1, 300_000} {
			body := strings.Repeat("x", size)
			go io.WriteString(c, withSession(postOf(body)))
			if res, got := ReadAnswer(t, br, "POST"); got != body || string(p.Wait(i+2).Key) != "acme" {
				t.Fatalf("protocol %v, POST of %d bytes: got %s with %d bytes and key %q, want the echoed body and key acme", protocol, size, res.Status, len(got), p.Wait(i+2).Key)
			}
		}
		if n := handshakes.Load(); n != 1 {
			t.Errorf("protocol %v: %d handshakes with the service, want 1", protocol, n)
		}
		p.awaitAuthSubrequests(0)
		p.Close()
	}
}

func (engine subject) TestAuthServiceWithAnUntrustedCertificateAdmitsNobody(t *testing.T) {
	service := secureNode(t, serverTLS(pkitest.New(t, "other").Issue(t, nil, "127.0.0.1")), admitSessions)
	p := engine.start(t, func(s *Setup) {
		withAuth(t, s, time.Hour, service)
		editAuthPool(s, func(login *core.PoolView) { login.Settings.TLS = trust(pkitest.New(t, "ca"), 1) })
	}, unreachedNode(t))
	_, br := p.Send(withSession(postOf("body")))
	res, _ := ReadAnswer(t, br, "POST")
	if r := p.Wait(1); res.StatusCode != 503 || r.Reason != "auth_unavailable" || !strings.Contains(r.Cause, "certificate") {
		t.Errorf("POST: got %s, record %+v; want 503 auth_unavailable and a cause that names the certificate", res.Status, r)
	}
	p.awaitAuthSubrequests(0)
}

// pausedLogin is like admitSessions, but responds only after release is closed.
func pausedLogin(t testing.TB, release chan bool) string {
	return Node(t, func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-release:
			admitSessions(w, r)
		case <-r.Context().Done():
		}
	})
}

func (engine subject) TestDrainWaitsForOpenAuthSubrequests(t *testing.T) {
	t.Parallel()
	release := make(chan bool)
	p := engine.start(t, func(s *Setup) { withAuth(t, s, time.Hour, pausedLogin(t, release)) }, mirrorsBodies(t))
	_, idle := p.Send("") // accepted before the later connections
	_, granted := p.Send(withSession(postOf("body")))
	_, denied := p.Send(postOf("body"))
	p.awaitAuthSubrequests(2)

	drained := make(chan error, 1)
	go func() { drained <- p.Engine.Drain(Deadline(t, waittest.HangTimeout)) }()
	Ended(t, idle)
	select {
	case err := <-drained:
		t.Fatalf("Drain returned %v before the service had responded", err)
	default:
	}
	close(release)
	for want, br := range map[string]*bufio.Reader{"200 body": granted, "401 log in first\n": denied} {
		if res, body := ReadAnswer(t, br, "POST"); fmt.Sprint(res.StatusCode, " ", body) != want || !res.Close {
			t.Errorf("POST during the drain: got %s %q, close %t; want %q and close", res.Status, body, res.Close, want)
		}
		Ended(t, br)
	}
	if err := <-drained; err != nil {
		t.Error(err)
	}
	p.awaitAuthSubrequests(0)
}

func (engine subject) TestDrainDeadlineAbortsOpenAndQueuedAuthSubrequests(t *testing.T) {
	p := engine.start(t, func(s *Setup) {
		s.Pool.MaxInFlight = 1
		withAuth(t, s, time.Hour, pausedLogin(t, nil))
	}, unreachedNode(t))
	login := &p.First.Pools[1]
	p.Send(withSession(postOf("open")))
	p.awaitAuthSubrequests(1)
	p.Send(withSession(postOf("queued")))
	waittest.For(t, "a subrequest is queued", func() bool { return login.Live.Waiting.Load() == 1 })

	if err := p.Engine.Drain(Deadline(t, time.Millisecond)); err == nil {
		t.Error("Drain = nil, want an error about the aborted connections")
	}
	for i := range 2 {
		if r := p.Wait(i + 1); !r.Aborted || r.Route.Auth == nil || r.Node != "" {
			t.Errorf("record = %+v, want Aborted, a route with auth and no node", r)
		}
	}
	p.awaitAuthSubrequests(0)
	if waiting, broken := login.Live.Waiting.Load(), login.Nodes[0].Live.Broken.Load(); waiting != 0 || broken != 0 {
		t.Errorf("the service has %d queued requests and %d failures, want none", waiting, broken)
	}
}

// The service gets a GET, so its response has a body even if the client has sent a HEAD.
func (engine subject) TestUnreadBodyOfABusyAuthServiceIsNotTakenForTheNextResponse(t *testing.T) {
	const lateBody = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
	var asked atomic.Int32
	service := func(c net.Conn, _ int) {
		pending := ""
		for br := bufio.NewReader(c); ; {
			if _, err := http.ReadRequest(br); err != nil {
				return
			}
			switch {
			case pending != "":
				io.WriteString(c, pending)
				return
			case asked.Add(1) == 1:
				io.WriteString(c, CRLF("HTTP/1.1 503 Busy", "Retry-After: 1", fmt.Sprint("Content-Length: ", len(lateBody))))
				pending = lateBody
			default:
				io.WriteString(c, CRLF("HTTP/1.1 401 Unauthorized", "Content-Length: 0"))
			}
		}
	}
	p := engine.start(t, func(s *Setup) {
		s.Pool.RetryOn503 = core.RetryIdempotent
		withAuth(t, s, time.Hour, RawNode(t, service), RawNode(t, service))
	}, unreachedNode(t))
	c, br := p.Send(CRLF("HEAD / HTTP/1.1", "Host: h"))
	if res, _ := ReadAnswer(t, br, "HEAD"); res.StatusCode != 401 {
		t.Fatalf("HEAD: got %s, want the second node's 401", res.Status)
	}
	for i := range 2 {
		// Make each node in turn the only one with capacity.
		other := p.First.Pools[1].Nodes[1-i].Live
		other.InFlight.Add(1000)
		io.WriteString(c, CRLF("GET / HTTP/1.1", "Host: h"))
		if res, _ := ReadAnswer(t, br, "GET"); res.StatusCode != 401 {
			t.Errorf("GET %d: got %s, want 401", i, res.Status)
		}
		other.InFlight.Add(-1000)
	}
}

func (engine subject) TestAuthenticatedRequestIsRetriedWithItsBodyAndGrant(t *testing.T) {
	var asked atomic.Int32
	service := Node(t, func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		admitSessions(w, r)
	})
	busy := Node(t, func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		w.Header().Set("Retry-After", "1")
		w.WriteHeader(http.StatusServiceUnavailable)
	})
	p := engine.start(t, func(s *Setup) {
		s.Pool.RetryOn503 = core.RetryAll
		withAuth(t, s, time.Hour, service)
	}, refusing(t), busy, Node(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		fmt.Fprint(w, r.Header["X-Org"], string(body))
	}))
	_, br := p.Send(withSession(chunkedPostOf("body")))
	if res, got := ReadAnswer(t, br, "POST"); got != "[acme]body" || p.Wait(1).Tries != 3 || asked.Load() != 1 {
		t.Errorf("POST: got %s %q after %d tries and %d subrequests, want \"[acme]body\" after 3 tries and 1 subrequest", res.Status, got, p.Wait(1).Tries, asked.Load())
	}
}

func (engine subject) TestAuthServiceAndOwnerAreReachedThroughAPeer(t *testing.T) {
	addrs := map[core.PoolID]string{"login": Node(t, admitSessions), "pool": mirrorsBodies(t)}
	p := engine.start(t, func(s *Setup) {
		s.Relay = func(ctx context.Context, way *core.RelayPath) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "tcp", addrs[way.Pool])
		}
		withAuth(t, s, time.Hour, refusing(t))
		editAuthPool(s, func(login *core.PoolView) {
			login.Nodes[0].Via = &core.RelayPath{Member: "lb2", Pool: "login", Node: "n1"}
		})
	}, refusing(t))
	p.turn(func(v *core.PoolView) {
		v.Table.Policy.Owner = core.Available
		v.Nodes[0].Via = through("lb2", "n1")
	})
	c, br := p.Send(postOf("denied"))
	if res, _ := ReadAnswer(t, br, "POST"); res.StatusCode != 401 {
		t.Fatalf("POST without a session: got %s, want 401", res.Status)
	}
	body := strings.Repeat("x", 70_000)
	go io.WriteString(c, withSession(postOf(body)))
	res, got := ReadAnswer(t, br, "POST")
	if r := p.Wait(2); got != body || string(r.Key) != "acme" || r.Via != "lb2" {
		t.Errorf("POST: got %s with %d bytes, record %+v; want the echoed body, key acme and a relay through lb2", res.Status, len(got), r)
	}
}

func (engine subject) TestAuthDenialReachesAnHTTP2ClientThatIsStillUploading(t *testing.T) {
	p := engine.startWithAuth(t, nil, Node(t, admitSessions), unreachedNode(t))
	upload, open := io.Pipe()
	defer open.Close()
	res, err := h2client(t).Post("http://"+p.Addr, "text/plain", upload)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if res.StatusCode != 401 || string(body) != "log in first\n" || err != nil {
		t.Errorf("POST: got %s %q, error %v; want the service's complete 401", res.Status, body, err)
	}
}
