package probe

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"syscall"
	"unicode"

	"roost/internal/core"
	"roost/internal/format/pki"
	"roost/internal/format/proxyproto"
)

const (
	maxHead   = 16 << 10 // maximum bytes in a response head; a larger one fails the probe
	maxBody   = 64 << 10 // maximum bytes read from a response body; ample for a version
	maxReason = 200      // maximum bytes in a reason, to fit one line of a log or table
)

// Names of steps in failure reasons.
const (
	connectStep  = "connect"
	tlsHandshake = "TLS handshake"
)

// connectionError is the failure of a probe that got no working connection.
type connectionError struct{ error }

func (e connectionError) Unwrap() error { return e.error }

// declinedError is the failure of a probe to which the node has responded that it cannot serve.
type declinedError struct{ error }

// attempt probes t on one connection, with exactly t's settings.
//
// Each probe opens a new connection, to test whether the node still accepts connections as a new
// request would need. With a persistent connection, a node that can no longer accept would look
// healthy, and one that closes idle connections would look unhealthy.
func (p *Prober) attempt(ctx context.Context, t *core.Target, mqtt *mqttDialect) (memory float64, err error) {
	c, err := p.dial(ctx, t)
	if err != nil {
		return 0, connectionError{explain(ctx, t, connectStep, err)}
	}
	closed := make(chan struct{})
	socket := c
	stop := context.AfterFunc(ctx, func() { socket.Close(); close(closed) })
	defer func() {
		if !stop() {
			<-closed
		}
		c.Close()
	}()
	if t.Settings.TLS != nil {
		secure, err := p.startTLS(ctx, c, t)
		if err != nil {
			return 0, connectionError{handshakeError{explain(ctx, t, tlsHandshake, err), err}}
		}
		c = secure
	}
	if t.Settings.Kind == core.HealthTCP {
		return 0, nil
	}
	if t.Settings.Kind == core.HealthMQTT {
		if err := mqtt.check(c); err != nil {
			return 0, connectionError{connackError{explain(ctx, t, "MQTT CONNECT", err)}}
		}
		return 0, nil
	}
	return p.get(ctx, c, t)
}

// startTLS performs the TLS handshake and verifies the node in the same way as for requests. It
// never resumes a session, so that an expired certificate is detected. In TLS 1.3, a node's
// rejection of our client certificate arrives after the handshake, so only probes that send a
// request detect it.
func (p *Prober) startTLS(ctx context.Context, c net.Conn, t *core.Target) (net.Conn, error) {
	conf, err := p.tlsConfig(t.Settings.TLS)
	if err != nil {
		return nil, err
	}
	conf = pki.ForNode(conf, t.Addr, "")
	conf.NextProtos = alpnProtocols(t)
	secure := tls.Client(c, conf)
	if err := secure.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	if len(conf.NextProtos) == 1 && conf.NextProtos[0] == h2 && secure.ConnectionState().NegotiatedProtocol != h2 {
		return nil, errNoHTTP2
	}
	return secure, nil
}

// tlsConfig returns the cached TLS configuration that the targets of one pool share.
func (p *Prober) tlsConfig(t *core.NodeTLS) (*tls.Config, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if conf := p.tlsConfigs[t.ID]; conf != nil {
		return conf, nil
	}
	conf, err := pki.NodeConfig(t)
	if err == nil {
		p.tlsConfigs[t.ID] = conf
	}
	return conf, err
}

// get requests the health check path and validates the response. It does not follow redirects,
// because their target's health is not the node's.
func (p *Prober) get(ctx context.Context, c net.Conn, t *core.Target) (memory float64, err error) {
	req, err := p.newRequest(t)
	if err != nil {
		return 0, err
	}
	req = req.WithContext(ctx)
	send := sendHTTP1
	if usesHTTP2(c, t) {
		send = sendHTTP2
	}
	res, err := send(c, req)
	return judgeResponse(ctx, t, req, res, err)
}

// newRequest returns the request of an HTTP or gRPC check.
func (p *Prober) newRequest(t *core.Target) (*http.Request, error) {
	u, err := url.ParseRequestURI(t.Settings.Path)
	if err != nil {
		return nil, fmt.Errorf("GET %s: not a path", t.Settings.Path)
	}
	req := &http.Request{Method: http.MethodGet, URL: u, Host: host(t), Close: true,
		Header: http.Header{"User-Agent": {p.userAgent}, "Accept": {"*/*"}}}
	if usesGRPC(t) {
		makeHealthCall(req)
	}
	return req, nil
}

// requestStep names a request in failure reasons.
func requestStep(t *core.Target, req *http.Request) string { return req.Method + " " + t.Settings.Path }

// judgeResponse reads and validates the response to req. err is the failure to get its head, if any.
func judgeResponse(ctx context.Context, t *core.Target, req *http.Request, res *http.Response, err error) (memory float64, _ error) {
	what := requestStep(t, req)
	if err != nil && ctx.Err() == nil { // a port forwarder accepts and closes connections for a stopped node
		return 0, connectionError{explain(ctx, t, what, err)}
	}
	if err != nil {
		return 0, explain(ctx, t, what, err)
	}
	defer res.Body.Close()
	if !isExpected(&t.Settings, res.StatusCode) {
		err := fmt.Errorf("%s: status %d, expected %s%s", what, res.StatusCode, formatRanges(expectedStatuses(&t.Settings)), hint(req, res))
		if res.StatusCode == http.StatusNotFound {
			return 0, classifiedError{err, core.CheckNotFound}
		}
		if res.StatusCode == http.StatusBadRequest {
			return 0, badRequestError{err}
		}
		if res.StatusCode >= http.StatusInternalServerError {
			return 0, declinedError{err}
		}
		return 0, err
	}
	body, err := io.ReadAll(io.LimitReader(res.Body, maxBody))
	if err != nil {
		return 0, explain(ctx, t, what+": body", err)
	}
	if err := checkHealthAnswer(req, res, body); err != nil {
		return 0, fmt.Errorf("%s: %w", what, err)
	}
	if t.Settings.MinVersion == "" {
		return memoryOf(body), nil
	}
	if err := checkVersion(body, t.Settings.MinVersion); err != nil {
		return 0, fmt.Errorf("%s: %w", what, err)
	}
	return memoryOf(body), nil
}

// sendHTTP1 sends an HTTP/1.1 request on a new connection.
func sendHTTP1(c net.Conn, req *http.Request) (*http.Response, error) {
	if err := req.Write(c); err != nil {
		return nil, err
	}
	return readHTTP1(c, bufio.NewReader(nil), req)
}

// readHTTP1 reads the head of the response to req from r, through buf.
func readHTTP1(r io.Reader, buf *bufio.Reader, req *http.Request) (*http.Response, error) {
	from := &io.LimitedReader{R: r, N: maxHead}
	buf.Reset(from)
	switch b, err := buf.Peek(4); {
	case len(b) == 0:
		return nil, err
	case len(b) == 4 && b[0] == 0 && b[3] == 4: // a SETTINGS frame, the HTTP/2 server preface (RFC 9113, 3.4)
		return nil, errOnlyHTTP2
	}
	res, err := http.ReadResponse(buf, req)
	for err == nil && res.StatusCode < 200 && res.StatusCode != http.StatusSwitchingProtocols {
		// Skip interim responses (RFC 9110, 15.2). The limit on from bounds their number.
		res, err = http.ReadResponse(buf, req)
	}
	if err != nil && from.N == 0 {
		return nil, fmt.Errorf("response head over %d KiB", maxHead>>10)
	}
	from.N = 8 * maxBody // one-byte chunks make a body six times as long
	return res, err
}

// checkVersion implements fnlb's check: the body must be a JSON object whose "version" is a
// semantic version of at least minVersion.
func checkVersion(body []byte, minVersion string) error {
	var answer struct{ Version string }
	if err := json.NewDecoder(bytes.NewReader(body)).Decode(&answer); err != nil || answer.Version == "" {
		return errors.New(`the body is not JSON with a "version"`)
	}
	version, ok := parseVersion(answer.Version)
	if !ok {
		return fmt.Errorf("version %q is not a semantic version", answer.Version)
	}
	needed, ok := parseVersion(minVersion)
	if !ok {
		return fmt.Errorf("minimum version %q is not a semantic version", minVersion)
	}
	if version.compare(needed) < 0 {
		return fmt.Errorf("version %s, expected at least %s", answer.Version, minVersion)
	}
	return nil
}

// expectedStatuses returns the status ranges that count as healthy, or nil if any status does. A
// version check accepts any status by default, because fnlb ignores the status and fn servers were
// deployed that way.
func expectedStatuses(s *core.HealthSettings) [][2]int {
	if len(s.Expect) == 0 && s.MinVersion == "" {
		return [][2]int{{200, 299}}
	}
	return s.Expect
}

func isExpected(s *core.HealthSettings, status int) bool {
	in := expectedStatuses(s)
	for _, r := range in {
		if r[0] <= status && status <= r[1] {
			return true
		}
	}
	return len(in) == 0
}

func formatRanges(rs [][2]int) string {
	var b strings.Builder
	for i, r := range rs {
		if i > 0 {
			b.WriteString(" or ")
		}
		fmt.Fprint(&b, r[0])
		if r[1] != r[0] {
			fmt.Fprintf(&b, "-%d", r[1])
		}
	}
	return b.String()
}

func host(t *core.Target) string {
	if t.Settings.Host != "" {
		return t.Settings.Host
	}
	if strings.HasPrefix(t.Addr, "unix:") {
		return "localhost"
	}
	return t.Addr
}

// dial connects to t's host:port or unix:/path and sends a PROXY header if configured. Host names
// are resolved on every call, because the node's address may change.
func (o Options) dial(ctx context.Context, t *core.Target) (net.Conn, error) {
	network := "tcp"
	addr := t.Addr
	if path, ok := strings.CutPrefix(addr, "unix:"); ok {
		network = "unix"
		addr = path
	}
	c, err := o.connect(ctx, dialer(t), network, addr)
	if err != nil || t.Settings.SendProxy == 0 {
		return c, err
	}
	// Many servers reject UNKNOWN and LOCAL, so send the probe's own addresses. A unix socket has none.
	from, _ := netip.ParseAddrPort(c.LocalAddr().String())
	to, _ := netip.ParseAddrPort(c.RemoteAddr().String())
	header := proxyproto.AppendV2(nil, &proxyproto.Header{Src: from, Dst: to, Local: network == "unix"})
	if t.Settings.SendProxy == 1 {
		header = proxyproto.AppendV1(nil, &proxyproto.Header{Src: from, Dst: to})
	}
	if _, err := c.Write(header); err != nil { // never blocks: the send buffer is empty
		c.Close()
		return nil, err
	}
	return c, nil
}

func (o Options) connect(ctx context.Context, d *net.Dialer, network, addr string) (net.Conn, error) {
	if o.Dial != nil {
		return o.Dial(ctx, d, network, addr)
	}
	return d.DialContext(ctx, network, addr)
}

// dialer returns the dialer for t. A probe is too short for keep-alive, whose options cost four system calls.
func dialer(t *core.Target) *net.Dialer {
	return &net.Dialer{KeepAlive: -1, Control: func(network, addr string, c syscall.RawConn) error {
		if err := refuseForbidden(network, addr, c); err != nil && !t.Settings.AllowLinkLocal {
			return err
		}
		if to, _ := netip.ParseAddrPort(addr); t.OffLimits.Has(to.Addr()) {
			return forbiddenError{to.Addr(), "on a balancer's machine, but the node's agent is not"}
		}
		if isBare(t) && strings.HasPrefix(network, "tcp") {
			return c.Control(func(socket uintptr) { withholdAck(int(socket)) })
		}
		return nil
	}}
}

// isBare reports whether the check of t sends nothing on its connection.
func isBare(t *core.Target) bool {
	return t.Settings.Kind == core.HealthTCP && t.Settings.TLS == nil && t.Settings.SendProxy == 0
}

// refuseForbidden is a net.Dialer.Control function that rejects forbidden addresses. It runs after
// name resolution, just before connecting.
func refuseForbidden(network, addr string, _ syscall.RawConn) error {
	if !strings.HasPrefix(network, "tcp") {
		return nil
	}
	a, err := netip.ParseAddrPort(addr)
	if err != nil {
		return fmt.Errorf("read address to dial: %w", err)
	}
	if core.Forbidden(a.Addr()) {
		return forbiddenError{a.Addr(), "a link-local or metadata address, which is not dialled"}
	}
	return nil
}

type forbiddenError struct {
	addr netip.Addr
	why  string
}

func (e forbiddenError) Error() string {
	return e.addr.String() + " is " + e.why
}

// explain returns a readable error that names the failed step and its cause. It omits addresses,
// because the node's status shows them next to the reason.
func explain(ctx context.Context, t *core.Target, what string, err error) error {
	var (
		forbidden forbiddenError
		name      *net.DNSError
		errno     syscall.Errno
	)
	connectsOverNetwork := what == connectStep && !strings.HasPrefix(t.Addr, "unix:")
	switch {
	case errors.As(err, &name):
		reason := noAnswerError(fmt.Sprintf("resolve %s: %s", name.Name, name.Err))
		if name.IsNotFound {
			return reason
		}
		return classifiedError{reason, core.CheckResolver}
	case context.Cause(ctx) == context.DeadlineExceeded, timedOut(err):
		reason := noAnswerError(fmt.Sprintf("%s: no answer within %v", what, t.Settings.Timeout))
		if connectsOverNetwork {
			return classifiedError{reason, core.CheckUnreachable}
		}
		return classifiedError{reason, core.CheckTimeout}
	case errors.As(err, &forbidden):
		return fmt.Errorf("%s: %w", what, forbidden)
	case errors.As(err, &errno):
		reason := fmt.Errorf("%s: %w", what, errno)
		if connectsOverNetwork && !machineAnswered(errno) {
			return classifiedError{reason, core.CheckUnreachable}
		}
		return reason
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, io.ErrClosedPipe):
		return fmt.Errorf("%s: the node closed the connection", what)
	case what == tlsHandshake:
		return pki.Explain(err)
	}
	return fmt.Errorf("%s: %w", what, err)
}

// classifiedError is the error of a probe whose cause may be on the balancer's side.
type classifiedError struct {
	error
	failure core.CheckFailure
}

func (e classifiedError) Unwrap() error { return e.error }

// noAnswerError is the error of a probe that got no response.
type noAnswerError string

func (s noAnswerError) Error() string { return string(s) }

// machineAnswered reports whether a failed probe got an answer from the node's machine, such as an error or a refused connection.
// A hang is no answer. An answer shows that the network works, so the failure needs no confirmation by a second balancer.
func machineAnswered(err error) bool {
	if _, quiet := errors.AsType[noAnswerError](err); quiet {
		return false
	}
	for _, e := range [...]syscall.Errno{syscall.ETIMEDOUT, syscall.EHOSTUNREACH, syscall.ENETUNREACH, syscall.EHOSTDOWN, syscall.ENETDOWN, syscall.EACCES, syscall.EPERM} {
		if errors.Is(err, e) {
			return false
		}
	}
	return true
}

// isLocal reports whether err is a resource failure on this machine. Such an error is no evidence
// about the node, and must not make all nodes unhealthy.
func isLocal(err error) bool {
	for _, e := range [...]syscall.Errno{syscall.EMFILE, syscall.ENFILE, syscall.ENOBUFS, syscall.ENOMEM,
		syscall.EADDRNOTAVAIL} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

// sanitize truncates a reason and replaces unprintable characters, which a node could inject.
func sanitize(s string) string {
	s = strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, s)
	if len(s) > maxReason {
		s = strings.ToValidUTF8(s[:maxReason], "") + "..."
	}
	return s
}
