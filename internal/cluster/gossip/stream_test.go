package gossip_test

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"roost/internal/cluster/gossip"
	"roost/internal/cluster/gossip/gossiptest"
	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// opened is an incoming stream.
type opened struct {
	from core.MemberID
	net.Conn
}

// acceptStreams returns an option that sends a member's incoming streams to a channel.
func acceptStreams(streams chan opened) func(*gossip.Options) {
	return func(o *gossip.Options) {
		seeds("10.0.0.1:7946")(o)
		o.Stream = func(from core.MemberID, conn net.Conn) { streams <- opened{from, conn} }
	}
}

func TestAStreamCarriesBytesBothWaysAndOutlivesItsMembers(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(31, lan)
		streams := make(chan opened, 1)
		a := start(t, n, "a", "10.0.0.1", nil)
		b := start(t, n, "b", "10.0.0.2", acceptStreams(streams))
		timeUntil(t, 5*time.Second, "two members", agree([]*member{a, b}, "a b"))
		near, err := a.Open(t.Context(), "b")
		if err != nil {
			t.Fatal(err)
		}
		far := <-streams
		if v := near.(*tls.Conn).ConnectionState().Version; v != tls.VersionTLS13 {
			t.Errorf("the stream uses %s, want TLS 1.3", tls.VersionName(v))
		}
		if far.from != "a" {
			t.Errorf("the stream is from %q, want a", far.from)
		}
		a.stop()
		b.stop()
		time.Sleep(time.Minute) // longer than the timeout of gossip's own streams
		big := strings.Repeat("0123456789", 10_000)
		go func() {
			io.WriteString(near, big)
			near.(interface{ CloseWrite() error }).CloseWrite()
		}()
		if got, err := io.ReadAll(far); string(got) != big || err != nil {
			t.Errorf("the receiver read %d bytes, %v; want the %d bytes sent", len(got), err, len(big))
		}
		go func() { io.WriteString(far, "answer"); far.Close() }()
		if got, err := io.ReadAll(near); string(got) != "answer" || err != nil {
			t.Errorf("the opener read %q, %v; want %q", got, err, "answer")
		}
		near.Close()
		if _, err := a.Open(t.Context(), "b"); !errors.Is(err, gossip.ErrNoMember) {
			t.Errorf("Open on a stopped member = %v, want ErrNoMember", err)
		}
	})
}

func TestAbortedStreamDoesNotLookLikeEOF(t *testing.T) {
	streams := make(chan opened, 1)
	b := start(t, nil, "b", "", acceptStreams(streams))
	a := start(t, nil, "a", "", seeds(b.Self().Addr))
	waittest.For(t, "two members", agree([]*member{a, b}, "a b"))
	near, err := a.Open(t.Context(), "b")
	if err != nil {
		t.Fatal(err)
	}
	defer near.Close()
	far := <-streams
	io.WriteString(far, "half of it")
	far.Conn.(interface{ NetConn() net.Conn }).NetConn().Close() // without a TLS close_notify
	if got, err := io.ReadAll(near); string(got) != "half of it" || !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("ReadAll of an aborted stream = %q, %v; want the data sent and ECONNRESET", got, err)
	}
}

func TestStreamsOfStrangersAreRefused(t *testing.T) {
	streams := make(chan opened, 1)
	b := start(t, nil, "b", "", acceptStreams(streams))
	a := start(t, nil, "a", "", seeds(b.Self().Addr))
	mute := start(t, nil, "mute", "", seeds(b.Self().Addr))
	waittest.For(t, "three members", agree([]*member{a, b, mute}, "a b mute"))

	// Record a valid stream and replay it.
	record := &recorder{to: b.Self().Addr}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go record.serve(ln)
	good, err := a.OpenAt(t.Context(), "b", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	io.WriteString(good, "delete everything")
	far := <-streams
	got := make([]byte, 17)
	if _, err := io.ReadFull(far, got); err != nil {
		t.Fatal(err)
	}
	good.Close()
	far.Close()
	again, err := net.Dial("tcp", b.Self().Addr)
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	again.Write(record.bytes())
	again.SetReadDeadline(time.Now().Add(waittest.HangTimeout))
	if _, err := io.Copy(io.Discard, again); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("reading a replayed stream = %v, want the member to close it", err)
	}

	// Try the wrong member's address, a member without a handler, another key and another cluster.
	if _, err := a.OpenAt(t.Context(), "mute", b.Self().Addr); err == nil || !strings.Contains(err.Error(), "wrong member, b") {
		t.Errorf("OpenAt with another member's address = %v, want a wrong-member error", err)
	}
	if _, err := a.Open(t.Context(), "mute"); err == nil {
		t.Error("Open succeeded for a member without a stream handler")
	}
	for name, change := range map[string]func(*gossip.Options){
		"key":     func(o *gossip.Options) { o.Keys = [][]byte{[]byte("another key 1234")} },
		"cluster": func(o *gossip.Options) { o.Cluster = "other" },
	} {
		before := b.Stats().Refused.Key
		if _, err := start(t, nil, "x", "", change).OpenAt(t.Context(), "b", b.Self().Addr); err == nil {
			t.Errorf("OpenAt succeeded from a member with another %s", name)
		}
		waittest.For(t, "the refusal of another "+name+" is counted", func() bool { return b.Stats().Refused.Key > before })
	}
	select {
	case s := <-streams:
		t.Errorf("a stream from %q was accepted, want none", s.from)
	default:
	}
}

// recorder proxies one connection and records the client's bytes.
type recorder struct {
	to string

	mu   sync.Mutex
	sent []byte
}

// serve relays all connections, because a member repeats a slow dial and may use any of them.
func (r *recorder) serve(ln net.Listener) {
	for {
		near, err := ln.Accept()
		if err != nil {
			return
		}
		go r.relay(near)
	}
}

func (r *recorder) relay(near net.Conn) {
	defer near.Close()
	far, err := net.Dial("tcp", r.to)
	if err != nil {
		return
	}
	go func() { io.Copy(near, far); near.Close() }()
	io.Copy(io.MultiWriter(far, r), near)
	far.Close()
}

func (r *recorder) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sent = append(r.sent, b...)
	return len(b), nil
}

func (r *recorder) bytes() []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	return bytes.Clone(r.sent)
}
