//go:build linux

package engine

import (
	"bufio"
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/traffic/engine/enginetest"
	"roost/internal/traffic/engine/kernel"
)

// rawTLSClient is a TLS 1.3 client that seals its own records after the handshake, so that a test controls the boundaries of
// records and segments. It reads through crypto/tls.
type rawTLSClient struct {
	*tls.Conn
	t      testing.TB
	raw    *tapped
	secret []byte
	seal   cipher.AEAD
	iv     []byte
	seq    uint64
}

// tapped is a connection that keeps a copy of all bytes read.
type tapped struct {
	net.Conn
	in    bytes.Buffer
	limit int // if not 0, reads fail once in is this long
}

func (c *tapped) Read(b []byte) (int, error) {
	if c.limit > 0 && c.in.Len() >= c.limit {
		return 0, os.ErrDeadlineExceeded // crypto/tls can continue after a timeout
	}
	n, err := c.Conn.Read(b)
	c.in.Write(b[:n])
	return n, err
}

// last returns the length of the last TLS record received.
func (c *tapped) last() (n int) {
	for b := c.in.Bytes(); len(b) > 5; b = b[5+n:] {
		n = int(b[3])<<8 | int(b[4])
	}
	return n
}

// TLS record types, and the size of an alert such as close_notify.
const (
	alertRecord     = 21
	handshakeRecord = 22
	dataRecord      = 23
	alertSize       = 2 + 1 + 16 // the length of an alert's record
)

func (d *tlsProxy) rawClient() *rawTLSClient {
	d.t.Helper()
	var keys bytes.Buffer
	conf := d.client()
	conf.KeyLogWriter = &keys
	conf.MinVersion = tls.VersionTLS13
	f := &rawTLSClient{t: d.t, raw: &tapped{Conn: d.dial()}}
	f.Conn = d.handshake(f.raw, conf)
	if f.ConnectionState().CipherSuite != tls.TLS_AES_128_GCM_SHA256 {
		d.t.Skip("the test needs AES-128-GCM, which is only negotiated with AES hardware")
	}
	for line := range strings.Lines(keys.String()) {
		if part := strings.Fields(line); part[0] == "CLIENT_TRAFFIC_SECRET_0" {
			secret, _ := hex.DecodeString(part[2])
			f.rekey(secret)
		}
	}
	return f
}

// expand is RFC 8446's HKDF-Expand-Label without a context.
func expand(t testing.TB, secret []byte, label string, n int) []byte {
	info := append([]byte{byte(n >> 8), byte(n), byte(6 + len(label))}, "tls13 "+label+"\x00"...)
	key, err := hkdf.Expand(sha256.New, secret, string(info), n)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func (f *rawTLSClient) rekey(secret []byte) {
	block, err := aes.NewCipher(expand(f.t, secret, "key", 16))
	if err != nil {
		f.t.Fatal(err)
	}
	f.seal, _ = cipher.NewGCM(block)
	f.secret, f.iv, f.seq = secret, expand(f.t, secret, "iv", 12), 0
}

func (f *rawTLSClient) record(kind byte, text string) []byte {
	nonce := bytes.Clone(f.iv)
	binary.BigEndian.PutUint64(nonce[4:], binary.BigEndian.Uint64(nonce[4:])^f.seq)
	f.seq++
	n := len(text) + 1 + 16
	head := []byte{dataRecord, 3, 3, byte(n >> 8), byte(n)}
	return f.seal.Seal(head, nonce, append([]byte(text), kind), head)
}

func (f *rawTLSClient) send(parts ...[]byte) {
	f.t.Helper()
	if _, err := f.raw.Write(bytes.Join(parts, nil)); err != nil {
		f.t.Fatal(err)
	}
}

// crypto/tls reads a whole segment, so the second record is in its buffer and causes no further event.
func TestHeadAndBodyInTwoRecordsOfOneSegmentAreBothRead(t *testing.T) {
	d := openTLS(t, echo, nil)
	f := d.rawClient()
	br := bufio.NewReader(f)
	const head = "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 5\r\n\r\n"
	f.send(f.record(dataRecord, head[:20]), f.record(dataRecord, head[20:]), f.record(dataRecord, "he"), f.record(dataRecord, "llo"))
	if got := readOKBody(t, br); got != "https hello" {
		t.Errorf("response body = %q, want \"https hello\"", got)
	}
	two := strings.Repeat(get, 20) // pipelined, one in each record; a record may also be in two segments
	var all []byte
	for len(two) > 0 {
		all = append(all, f.record(dataRecord, two[:len(get)])...)
		two = two[len(get):]
	}
	f.send(all[:len(all)-30])
	for range 19 {
		readOKBody(t, br)
	}
	f.send(all[len(all)-30:])
	readOKBody(t, br)
}

// Reading a KeyUpdate produces output, which must be flushed although the engine itself wrote nothing.
func TestAKeyUpdateIsAnsweredAtOnce(t *testing.T) {
	d := openTLS(t, echo, nil)
	f := d.rawClient()
	const keyUpdate = "\x18\x00\x00\x01"
	const keyUpdateSize = 5 + 5 + 1 + 16 // of its record
	for range 3 {
		before := f.raw.in.Len()
		f.send(f.record(handshakeRecord, keyUpdate+"\x01")) // update_requested
		f.rekey(expand(t, f.secret, "traffic upd", 32))
		f.raw.limit = before + keyUpdateSize
		if _, err := f.Read(make([]byte, 1)); err != os.ErrDeadlineExceeded { // the response has no data to return
			t.Fatalf("Read after a KeyUpdate = %v, want %v", err, os.ErrDeadlineExceeded)
		}
		f.raw.limit = 0
		if n := f.raw.in.Len() - before; n != keyUpdateSize {
			t.Errorf("received %d bytes in response to a KeyUpdate, want a KeyUpdate of %d", n, keyUpdateSize)
		}
		f.send(f.record(dataRecord, get))
		readOKBody(t, bufio.NewReader(f))
	}
	f.send(f.record(handshakeRecord, keyUpdate[:2])) // in two records
	f.send(f.record(handshakeRecord, keyUpdate[2:]+"\x00"))
	f.rekey(expand(t, f.secret, "traffic upd", 32))
	f.send(f.record(dataRecord, get))
	readOKBody(t, bufio.NewReader(f))
}

func TestTamperedRecordEndsConnectionWithAlert(t *testing.T) {
	d := openTLS(t, echo, nil)
	f := d.rawClient()
	bad := f.record(dataRecord, get)
	bad[len(bad)-1]++
	f.send(bad)
	_, err := f.Read(make([]byte, 1))
	if alert := new(net.OpError); !errors.As(err, &alert) || alert.Op != "remote error" || !strings.Contains(err.Error(), "bad record MAC") {
		t.Errorf("Read after a tampered record = %v, want the remote alert \"bad record MAC\"", err)
	}
}

// The request and the close_notify are in one segment, so a read returns data together with an error.
func TestARequestBeforeACloseNotifyIsAnswered(t *testing.T) {
	d := openTLS(t, echo, nil)
	f := d.rawClient()
	f.send(f.record(dataRecord, get), f.record(alertRecord, "\x01\x00"))
	br := bufio.NewReader(f)
	readOKBody(t, br)
	if _, err := br.ReadByte(); err != io.EOF || f.raw.last() != alertSize {
		t.Errorf("read after the response = %v, last record %d bytes; want EOF and a close_notify of %d", err, f.raw.last(), alertSize)
	}
}

func TestCloseNotifyIsSentBeforeClose(t *testing.T) {
	for name, x := range map[string]struct {
		request string
		handler http.HandlerFunc
		whole   bool
	}{
		"Connection: close":             {"GET / HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n", echo, true},
		"close-delimited response":      {"GET / HTTP/1.0\r\n\r\n", flushChunks(3, false), true},
		"bad request":                   {"GET\r\n\r\n", echo, true},
		"response that the node aborts": {"GET / HTTP/1.0\r\n\r\n", flushChunks(3, true), false},
	} {
		d := openTLS(t, x.handler, nil)
		f := d.rawClient()
		f.send(f.record(dataRecord, x.request))
		_, err := io.ReadAll(f)
		if closed := err == nil && f.raw.last() == alertSize; closed != x.whole {
			t.Errorf("%s: received close_notify %v (error %v), want %v", name, closed, err, x.whole)
		}
	}
}

// flushChunks returns a handler that flushes n chunks one by one, and then aborts if breaks is set.
func flushChunks(n int, breaks bool) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		for range n {
			fmt.Fprint(w, strings.Repeat("x", 1000))
			w.(http.Flusher).Flush()
		}
		if breaks {
			panic(http.ErrAbortHandler)
		}
	}
}

// After the client's close_notify, the node can still send.
func TestTLSTunnelPropagatesHalfClose(t *testing.T) {
	d := openTLS(t, func(w http.ResponseWriter, r *http.Request) {
		c, br, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer c.Close()
		io.WriteString(c, switched+"early ")
		b, _ := io.ReadAll(br)
		io.WriteString(c, "heard "+string(b))
	}, nil)
	f := d.rawClient()
	f.send(f.record(dataRecord, upgrade), f.record(dataRecord, "one "), f.record(dataRecord, "two"), f.record(alertRecord, "\x01\x00"))
	br := bufio.NewReader(f)
	res, err := http.ReadResponse(br, nil)
	if err != nil || res.StatusCode != 101 {
		t.Fatalf("upgrade request: response %v, error %v; want 101", res, err)
	}
	if b, err := io.ReadAll(br); err != nil || string(b) != "early heard one two" || f.raw.last() != alertSize {
		t.Errorf("the client read %q, error %v; want \"early heard one two\" and a close_notify", b, err)
	}
}

// Unlike crypto/tls, openssl's client can start a key update or a renegotiation. It takes one command per read of its input.
func TestOpenSSLClientGetsKeyUpdateButNoRenegotiation(t *testing.T) {
	openssl, err := exec.LookPath("openssl")
	if err != nil {
		t.Skip("openssl is not installed")
	}
	d := openTLS(t, echo, nil)
	for _, x := range []struct{ version, command, done, want string }{
		{"-tls1_3", "K\n", "KEYUPDATE", "HTTP/1.1 200"},
		{"-tls1_2", "R\n", "RENEGOTIATING", "alert"},
	} {
		s := exec.CommandContext(t.Context(), openssl, "s_client", "-connect", d.addr, x.version, "-alpn", "http/1.1")
		out, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		s.Stdout = w
		s.Stderr = w
		in, err := s.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Start(); err != nil {
			t.Fatal(err)
		}
		w.Close()
		all := bufio.NewScanner(out)
		until := func(text string) (found bool) {
			for !found && all.Scan() {
				found = strings.Contains(all.Text(), text)
			}
			return found
		}
		until("Verify return code")
		io.WriteString(in, x.command)
		if !until(x.done) {
			t.Errorf("openssl did not print %s after the command %q", x.done, x.command)
		}
		io.WriteString(in, get)
		if !until(x.want) {
			t.Errorf("openssl did not print %q after %s", x.want, x.done)
		}
		in.Close()
		for all.Scan() {
		}
		s.Wait()
		out.Close()
	}
}

// The plaintext is forwarded as raw bytes, with the client's SNI as the key.
func TestTLSIsTerminatedForRawConnections(t *testing.T) {
	echoes := node(t, func(c *net.TCPConn, _ int) {
		b, _ := io.ReadAll(c)
		io.WriteString(c, "heard "+string(b))
	})
	d := openTLS(t, echo, func(d *tlsProxy, s *core.Snapshot) {
		d.set.Protocol = core.ServesTCP
		s.Pools[0].Nodes[0].Addr = echoes
		s.Listeners[0].Routes[0].Keys = []core.KeyProgram{{Ops: []core.KeyOp{{From: core.FromSNI}}, Text: "sni"}}
	})
	f := d.rawClient()
	f.send(f.record(dataRecord, "one "), f.record(dataRecord, "two"), f.record(alertRecord, "\x01\x00"))
	if b, err := io.ReadAll(f); err != nil || string(b) != "heard one two" || f.raw.last() != alertSize {
		t.Errorf("the client read %q, error %v; want \"heard one two\" and a close_notify", b, err)
	}
	if key := <-d.keys; key != "roost.test" {
		t.Errorf("key = %q, want roost.test", key)
	}
}

// narrow is a kernel that gives accepted sockets small buffers.
type narrow struct{ kernel.Kernel }

func (k *narrow) Accept(fd int32) (int32, netip.AddrPort, syscall.Errno) {
	c, from, errno := k.Kernel.Accept(fd)
	if errno == 0 {
		unix.SetsockoptInt(int(c), unix.SOL_SOCKET, unix.SO_SNDBUF, 16<<10)
		unix.SetsockoptInt(int(c), unix.SOL_SOCKET, unix.SO_RCVBUF, 16<<10)
	}
	return c, from, errno
}

// Each KeyUpdate requests one in response. The loop must stop reading from a client that never reads those responses.
func TestKeyUpdateFloodGetsBackpressure(t *testing.T) {
	t.Parallel()
	sink := node(t, func(c *net.TCPConn, _ int) { io.Copy(io.Discard, c) })
	d := openTLS(t, echo, func(d *tlsProxy, s *core.Snapshot) {
		d.set.Protocol = core.ServesTCP
		s.Pools[0].Nodes[0].Addr = sink
		d.wrap = func(k kernel.Kernel) kernel.Kernel { return &narrow{k} }
	})
	f := d.rawClient()
	raw := f.raw.Conn.(*enginetest.Conn).TCPConn
	raw.SetReadBuffer(4 << 10)
	raw.SetWriteBuffer(16 << 10)
	for sent := 0; ; {
		var all []byte
		for range 100 {
			for range 15 { // crypto/tls rejects longer runs without data
				all = append(all, f.record(handshakeRecord, "\x18\x00\x00\x01\x01")...)
				f.rekey(expand(t, f.secret, "traffic upd", 32))
			}
			all = append(all, f.record(dataRecord, "x")...)
		}
		raw.SetWriteDeadline(time.Now().Add(time.Second))
		n, err := raw.Write(all)
		if sent += n; errors.Is(err, os.ErrDeadlineExceeded) {
			return
		} else if err != nil || sent > 2<<20 {
			t.Fatalf("sent %d bytes of KeyUpdates without reading, error %v; want writes to block within 2 MiB", sent, err)
		}
	}
}

func TestFloodOfUselessRecordsClosesConnection(t *testing.T) {
	d := openTLS(t, echo, nil)
	f := d.rawClient()
	var all []byte
	for range 100 {
		all = append(all, f.record(dataRecord, "")...)
	}
	f.send(all)
	if _, err := f.Read(make([]byte, 1)); err == nil || errors.Is(err, syscall.EAGAIN) {
		t.Errorf("Read after 100 empty records = %v, want the connection to be closed", err)
	}
}

// The two records of a request are split into segments at various offsets.
func TestEverySplitOfTLSRecordsGivesTheSameResponse(t *testing.T) {
	d := openTLS(t, echo, nil)
	f := d.rawClient()
	br := bufio.NewReader(f)
	for cut := 1; cut < 93; cut += 7 {
		all := append(f.record(dataRecord, "POST / HTTP/1.1\r\nHost: h\r\nContent-"), f.record(dataRecord, "Length: 2\r\n\r\nok")...)
		f.send(all[:cut])
		if cut%2 == 0 { // a response on another connection shows that the loop has read the first part
			c := d.handshake(d.dial(), d.client())
			send(t, c, get)
			readOKBody(t, bufio.NewReader(c))
			c.Close()
		}
		f.send(all[cut:])
		if got := readOKBody(t, br); got != "https ok" {
			t.Errorf("split at %d: response body = %q, want \"https ok\"", cut, got)
		}
	}
}

func TestTLSRecordsRespectListenerRecordSize(t *testing.T) {
	const size, overhead = 1500, 100
	node := func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, 1<<20)) }
	d := openTLS(t, node, func(d *tlsProxy, _ *core.Snapshot) { d.set.MaxRecord = size })
	raw, err := net.Dial("tcp", d.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	tap := &tapped{Conn: raw}
	c := tls.Client(tap, &tls.Config{RootCAs: d.ca, ServerName: "roost.test"})
	io.WriteString(c, "GET / HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n")
	if n, err := io.Copy(io.Discard, c); n < 1<<20 || err != nil {
		t.Fatalf("read %d bytes of the response, error %v; want at least 1 MiB", n, err)
	}
	for b, n := tap.in.Bytes(), 0; len(b) > recordHeaderSize; b = b[recordHeaderSize+n:] {
		if n = int(b[3])<<8 | int(b[4]); n > size+overhead {
			t.Fatalf("received a TLS record of %d bytes, want at most %d", n, size+overhead)
		}
	}
}
