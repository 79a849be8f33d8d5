package main

import (
	"bytes"
	"fmt"
	"strconv"
)

// This file implements HTTP/1.1 for the upstream and the load generator. It strictly accepts only
// the messages that the bench sends.

// head holds the relevant fields of a request or response head.
type head struct {
	length  int64 // Content-Length, or 0 if absent
	chunked bool  // has a Transfer-Encoding, which the bench never uses
	close   bool
}

// parseHead parses a complete head, including the start line and the final empty line.
func parseHead(b []byte) (h head, err error) {
	_, b, _ = bytes.Cut(b, crlf) // the start line
	for {
		var line []byte
		line, b, _ = bytes.Cut(b, crlf)
		if len(line) == 0 {
			return h, nil
		}
		switch line[0] | 0x20 {
		case 'c':
			if v, ok := field(line, "content-length"); ok {
				h.length, err = strconv.ParseInt(string(v), 10, 64)
				if err != nil || h.length < 0 {
					return h, fmt.Errorf("content-length %q", v)
				}
			} else if v, ok := field(line, "connection"); ok {
				h.close = bytes.EqualFold(v, []byte("close"))
			}
		case 't':
			if _, ok := field(line, "transfer-encoding"); ok {
				h.chunked = true
			}
		}
	}
}

var (
	crlf    = []byte("\r\n")
	headEnd = []byte("\r\n\r\n")
)

// field returns the value of a header line if the line has the given name.
func field(line []byte, name string) ([]byte, bool) {
	if len(line) <= len(name) || line[len(name)] != ':' || !bytes.EqualFold(line[:len(name)], []byte(name)) {
		return nil, false
	}
	return bytes.TrimSpace(line[len(name)+1:]), true
}

// request builds the request that a connection sends repeatedly. Its head has about 210 bytes, like
// a browser's API call.
func request(c Case, key string) []byte { return requestTo(host, c, key) }

func requestTo(host string, c Case, key string) []byte {
	method := "GET"
	content := body(c.Post)
	if c.Agent {
		content = agentBody(key)
	}
	if len(content) > 0 {
		method = "POST"
	}
	if c.Rewrite {
		c.Path = appPrefix + c.Path
	}
	b := fmt.Appendf(nil, "%s %s HTTP/1.1\r\nHost: %s\r\nUser-Agent: bench/1.0\r\nAccept: */*\r\nAccept-Encoding: %s\r\n"+
		"X-Key: %s\r\nCookie: sid=0123456789abcdef\r\n", method, c.Path, host, c.acceptEncoding(), key)
	if c.Upgrade {
		b = fmt.Appendf(b, "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: %s\r\n", wsKey)
	}
	if len(content) > 0 {
		b = fmt.Appendf(b, "Content-Length: %d\r\n", len(content))
	}
	if c.PerRequest {
		b = append(b, "Connection: close\r\n"...)
	}
	b = append(b, crlf...)
	return append(b, content...)
}

// userKey returns the key of client i.
func userKey(i int) string { return fmt.Sprintf("user-%d", i*7919) }

// The sample nonce of RFC 6455, 1.3, and the corresponding Sec-WebSocket-Accept value.
const (
	wsKey    = "dGhlIHNhbXBsZSBub25jZQ=="
	wsAccept = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="
)

// switching is the upstream's response to an upgrade.
const switching = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: " + wsAccept + "\r\n\r\n"

// response builds an upstream response. node identifies the responding server.
func response(node int, content []byte) []byte {
	b := fmt.Appendf(nil, "HTTP/1.1 200 OK\r\nServer: upstream\r\nDate: Fri, 20 Nov 2026 16:58:46 GMT\r\n"+
		"Content-Type: application/octet-stream\r\nContent-Length: %d\r\nX-Node: %d\r\n\r\n", len(content), node)
	return append(b, content...)
}
