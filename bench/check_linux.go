package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"
)

// checkTimeout is the timeout for each check of a contestant before its runs. A check makes many requests, which
// takes long on a busy machine.
const checkTimeout = time.Minute

// client sends requests to one contestant over one persistent connection, and validates the
// responses strictly.
type client struct {
	conn    net.Conn
	r       *bufio.Reader
	to      target
	session *session // nil for HTTP/1.1
}

// dial opens a connection from source address i.
func (t target) dial(ctx context.Context, i int) (*client, error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	conn, err := t.connect(ctx, i)
	if err != nil {
		return nil, err
	}
	within(conn, checkTimeout)
	if t.http2 {
		return &client{conn: conn, to: t, session: newSession(conn, false)}, nil
	}
	return &client{conn: conn, to: t, r: bufio.NewReader(conn)}, nil
}

// do sends one request and returns the responding node and the body.
func (c *client) do(cs Case, key string) (node string, content []byte, err error) {
	if c.session != nil {
		return c.do2(cs, key)
	}
	cs.Rewrite = c.to.rewrite
	header, content, err := c.roundTrip(request(cs, key))
	return header.Get("X-Node"), content, err
}

// roundTrip sends an HTTP/1.1 request and reads the response, which must be a 200.
func (c *client) roundTrip(req []byte) (header http.Header, content []byte, err error) {
	if _, err := c.conn.Write(req); err != nil {
		return nil, nil, err
	}
	resp, err := http.ReadResponse(c.r, nil)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	content, err = io.ReadAll(resp.Body)
	if err != nil {
		return nil, nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, nil, fmt.Errorf("status %s: %.200s", resp.Status, content)
	}
	return resp.Header, content, nil
}

// do2 is do for HTTP/2.
func (c *client) do2(cs Case, key string) (node string, content []byte, err error) {
	cs.GRPC = c.to.grpc
	if c.to.tls != nil {
		cs.Front = TLS
	}
	c.session.ask(&stream{}, request2(cs, key), nil)
	st, err := c.session.next()
	if err != nil {
		return "", nil, err
	}
	content, err = st.in.body, st.answered(cs.GRPC)
	if err == nil && cs.GRPC {
		content, err = grpcContent(content)
	}
	return st.in.head.get("x-node"), content, err
}

// check verifies that a contestant does the work being measured: bodies are intact, each key maps
// to one node, keys spread over all nodes, the client's address is forwarded, and connections to
// nodes are reused. A TCP relay is checked only for intact bodies, affinity by source address, and
// unmodified bytes. For TLS, check also verifies the negotiated parameters.
func check(ctx context.Context, t target, front Front) error {
	one, err := t.dial(ctx, 0)
	if err != nil {
		return err
	}
	defer one.conn.Close()
	for _, cs := range []Case{{Path: pathSmall}, {Path: path64K}, {Path: path1M}, {Path: pathSmall, Post: 16 << 10}, {Path: path64K, Post: 1}} {
		_, content, err := one.do(cs, "body")
		if err != nil {
			return fmt.Errorf("%s with a body of %d bytes: %w", cs.Path, cs.Post, err)
		}
		if !bytes.Equal(content, body(bodySize(cs.Path))) {
			return fmt.Errorf("%s with a body of %d bytes: wrong bytes in the answer", cs.Path, cs.Post)
		}
	}
	switch front {
	case Relay:
		if err := checkRelayed(one); err != nil {
			return err
		}
		return checkSources(ctx, t)
	case TLS:
		st := one.conn.(*tls.Conn).ConnectionState()
		if st.CipherSuite != tls.TLS_AES_128_GCM_SHA256 || st.CurveID != tls.X25519 || st.DidResume {
			return fmt.Errorf("TLS with %s and %v, resumed: %t", tls.CipherSuiteName(st.CipherSuite), st.CurveID, st.DidResume)
		}
	}
	if err := checkHead(one); err != nil {
		return err
	}
	if t.rewrite {
		if err := checkRewrite(one); err != nil {
			return err
		}
	}
	if t.byAddress {
		return checkSources(ctx, t)
	}
	if err := checkAffinity(ctx, one, t); err != nil {
		return err
	}
	switch {
	case t.auth:
		return checkAuth(one)
	case t.gzip && !t.http2: // with HTTP/2, the load generator decompresses the responses
		return checkGzip(one)
	}
	return nil
}

// checkRewrite checks the headers of a case with Rewrite. They must replace those that the client
// sent. The path needs no check, because the upstream has no paths below appPrefix.
func checkRewrite(c *client) error {
	forged := bytes.Replace(request(Case{Path: pathHead, Rewrite: true}, "seen"), headEnd,
		[]byte("\r\nX-Real-IP: forged\r\nX-Script-Name: forged\r\nX-Request-ID: forged\r\n\r\n"), 1)
	var lastID string
	for range 2 {
		header, content, err := c.roundTrip(forged)
		if err != nil {
			return fmt.Errorf("%s: %w", pathHead, err)
		}
		_, text, _ := strings.Cut(string(content), "\r\n")
		req, err := http.ReadRequest(bufio.NewReader(strings.NewReader(text)))
		if err != nil {
			return fmt.Errorf("parse the request that a node received: %w", err)
		}
		for _, f := range []struct {
			header     http.Header
			name, want string
		}{
			{req.Header, "X-Real-IP", netip.AddrFrom4(source(0)).String()},
			{req.Header, "X-Script-Name", appPrefix},
			{header, "Strict-Transport-Security", hsts},
		} {
			if got := f.header.Values(f.name); len(got) != 1 || got[0] != f.want {
				return fmt.Errorf("%s is %q, want %q", f.name, got, f.want)
			}
		}
		ids := req.Header.Values("X-Request-ID")
		if len(ids) != 1 || len(ids[0]) < 32 || ids[0] == lastID {
			return fmt.Errorf("X-Request-ID is %q, want a new ID of at least 32 characters", ids)
		}
		lastID = ids[0]
	}
	return nil
}

// checkHead checks the request head that a node receives.
func checkHead(c *client) error {
	for range 2 {
		_, content, err := c.do(Case{Path: pathHead}, "seen")
		if err != nil {
			return fmt.Errorf("%s: %w", pathHead, err)
		}
		seq, text, _ := strings.Cut(string(content), "\r\n")
		req, err := http.ReadRequest(bufio.NewReader(strings.NewReader(text)))
		if err != nil {
			return fmt.Errorf("the request that a node saw: %w", err)
		}
		if key := req.Header.Get("X-Key"); key != "seen" {
			return fmt.Errorf("a node saw X-Key: %q", key)
		}
		if req.Host != host {
			return fmt.Errorf("a node saw Host: %q", req.Host)
		}
		if ip := req.Header.Get("X-Forwarded-For"); ip != netip.AddrFrom4(source(0)).String() {
			return fmt.Errorf("a node saw X-Forwarded-For: %q", ip)
		}
		if seq != "1" {
			return nil // the connection was reused
		}
	}
	return errors.New("connections to nodes are not kept")
}

// checkAffinity requests many keys twice: on a new connection each, and on a shared connection.
func checkAffinity(ctx context.Context, shared *client, t target) error {
	const keys = 64 // enough that all four nodes almost certainly get some
	var first, second [keys]string
	for i := range keys {
		key := fmt.Sprintf("key-%d", i)
		var err error
		first[i], err = t.node(ctx, 0, key)
		if err != nil {
			return err
		}
		second[i], _, err = shared.do(Case{Path: pathSmall}, key)
		if err != nil {
			return err
		}
	}
	return t.affine("key", first[:], second[:])
}

// checkRelayed verifies that a TCP relay passes bytes unchanged, which an HTTP proxy would not.
func checkRelayed(c *client) error {
	cs := Case{Path: pathHead}
	_, content, err := c.do(cs, "relayed")
	if err != nil {
		return fmt.Errorf("%s: %w", pathHead, err)
	}
	if _, text, _ := strings.Cut(string(content), "\r\n"); text != string(request(cs, "relayed")) {
		return fmt.Errorf("no relay: a node saw other bytes than were sent: %.200q", text[max(len(text)-200, 0):])
	}
	return nil
}

// checkSources checks affinity by connecting twice from each source address.
func checkSources(ctx context.Context, t target) error {
	var first, second [sources]string
	for i := range sources {
		var err error
		first[i], err = t.node(ctx, i, "any")
		if err != nil {
			return err
		}
		second[i], err = t.node(ctx, i, "another")
		if err != nil {
			return err
		}
	}
	return t.affine("address", first[:], second[:])
}

// node requests a key on a new connection and returns the responding node.
func (t target) node(ctx context.Context, i int, key string) (string, error) {
	c, err := t.dial(ctx, i)
	if err != nil {
		return "", err
	}
	defer c.conn.Close()
	node, _, err := c.do(Case{Path: pathSmall}, key)
	return node, err
}

// affine checks that each key went to the same node both times, and that all nodes were used.
func (t target) affine(what string, first, second []string) error {
	seen := map[string]bool{}
	for i, a := range first {
		if b := second[i]; a != b || a == "" {
			return fmt.Errorf("no affinity: %s %d was answered by node %s, then by node %s", what, i, a, b)
		}
		seen[a] = true
	}
	if want := cmp.Or(t.nodes, nodes); len(seen) != want {
		return fmt.Errorf("%d keys went to %d of %d nodes", len(first), len(seen), want)
	}
	return nil
}
