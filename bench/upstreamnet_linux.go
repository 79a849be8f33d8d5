package main

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"

	"golang.org/x/net/http2"
)

// upstreamGRPC is the argument that selects a gRPC upstream. For a TLS upstream, the argument is
// the path of its certificate and key.
const upstreamGRPC = "grpc"

// runNetUpstream is like runUpstream, for gRPC and TLS. It uses one goroutine per connection, and
// leaves them running until the process exits.
func runNetUpstream(arg string, out io.Writer) error {
	u := newUpstream()
	serve := grpcServer()
	if arg != upstreamGRPC {
		pair, err := tls.LoadX509KeyPair(arg, arg)
		if err != nil {
			return fmt.Errorf("read the certificate: %w", err)
		}
		serve = u.tlsServer(pair)
	}
	failed := make(chan error, nodes)
	var ports [nodes]int
	for i := range ports {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return fmt.Errorf("listen: %w", err)
		}
		ports[i] = ln.Addr().(*net.TCPAddr).Port
		go func() { failed <- u.serveNode(i, ln, serve) }()
	}
	if err := json.NewEncoder(out).Encode(ports); err != nil {
		return fmt.Errorf("report the ports: %w", err)
	}
	return <-failed
}

// serveNode serves the connections of one node until its listener fails.
func (u *upstream) serveNode(node int, ln net.Listener, serve func(int, net.Conn)) error {
	for {
		conn, err := ln.Accept()
		if err != nil {
			return err
		}
		u.accepted.Add(1)
		go func() {
			defer conn.Close()
			serve(node, conn)
		}()
	}
}

// tlsServer serves HTTP/1.1, but only with the TLS parameters required of all contestants. A
// contestant must send an X25519 key share at once, so that none pays for a second ClientHello.
func (u *upstream) tlsServer(pair tls.Certificate) func(node int, conn net.Conn) {
	config := &tls.Config{Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS13, CurvePreferences: []tls.CurveID{tls.X25519},
		DynamicRecordSizingDisabled: true}
	return func(node int, raw net.Conn) {
		conn := tls.Server(raw, config)
		if conn.Handshake() != nil || conn.ConnectionState().CipherSuite != tls.TLS_AES_128_GCM_SHA256 || conn.ConnectionState().HelloRetryRequest {
			return
		}
		r := bufio.NewReader(conn)
		var text []byte
		for c := (upConn{node: node, seq: 1}); ; c.seq++ {
			for text = text[:0]; !bytes.HasSuffix(text, headEnd); {
				line, err := r.ReadSlice('\n')
				if text = append(text, line...); err != nil || len(text) > maxHead {
					return
				}
			}
			h, err := parseHead(text)
			if err != nil || h.chunked || h.length > maxBody {
				return
			}
			posted := make([]byte, h.length)
			if _, err := io.ReadFull(r, posted); err != nil || !bytes.HasPrefix(u.body, posted) {
				return
			}
			answer := u.answer(&c, text)
			if _, err := conn.Write(answer); err != nil || h.close {
				return
			}
		}
	}
}

// grpcServer serves unary gRPC calls without TLS.
func grpcServer() func(node int, conn net.Conn) {
	pattern := body(maxBody)
	var answers [nodes]map[string]message
	for node := range nodes {
		answers[node] = map[string]message{}
		for _, path := range bodyPaths {
			answers[node][path] = grpcResponse(node, pattern[:bodySize(path)])
		}
	}
	return func(node int, conn net.Conn) {
		preface := make([]byte, len(http2.ClientPreface))
		if _, err := io.ReadFull(conn, preface); err != nil || string(preface) != http2.ClientPreface {
			return
		}
		s := newSession(conn, true)
		for seq := 1; ; seq++ {
			st, err := s.next()
			if err != nil {
				return
			}
			if st.reset {
				continue
			}
			path := st.in.head.get(":path")
			answer, known := answers[node][path]
			if path == pathHead {
				answer = grpcResponse(node, headSeen(seq, st.in.head))
				known = true
			}
			if posted, err := grpcContent(st.in.body); err != nil || !known || !bytes.HasPrefix(pattern, posted) {
				answer = message{head: fields{}.with(":status", "400")}
			}
			s.send(st, answer)
		}
	}
}

// headSeen returns the response body for pathHead, in the same form as over HTTP/1.1.
func headSeen(seq int, head fields) []byte {
	b := fmt.Appendf(nil, "%d\r\n%s %s HTTP/1.1\r\nHost: %s\r\n", seq, head.get(":method"), pathHead, cmp.Or(head.get(":authority"), head.get("host")))
	for _, f := range head {
		if !f.IsPseudo() && f.Name != "host" {
			b = fmt.Appendf(b, "%s: %s\r\n", f.Name, f.Value)
		}
	}
	return append(b, crlf...)
}
