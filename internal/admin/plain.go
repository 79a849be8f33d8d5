package admin

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"strconv"

	"roost/internal/admin/api"
)

// problemListener wraps its connections so that all error responses are problem details, including
// those that net/http writes itself before it calls a handler.
type problemListener struct {
	net.Listener
	tls       func() *tls.Config // no TLS if it is nil or returns nil
	cleartext func() bool        // see Access.Cleartext
}

// Accept returns the next connection. On a listener that other machines can reach, it closes
// connections that would not use TLS unless that is allowed, since a reload may remove the
// certificates but keep the listener.
func (l *problemListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if conf := l.tlsConfig(); conf != nil {
			return &problemConn{tls.Server(c, conf), true}, nil
		}
		if local(l.Addr()) || l.allowsCleartext() {
			return &problemConn{c, false}, nil
		}
		c.Close()
	}
}

func (l *problemListener) allowsCleartext() bool { return l.cleartext != nil && l.cleartext() }

func (l *problemListener) tlsConfig() *tls.Config {
	if l.tls == nil {
		return nil
	}
	return l.tls()
}

type problemConn struct {
	net.Conn
	secure bool
}

// plain is the end of the header in net/http's own error responses (errorHeaders in its server.go).
// net/http sends each such response in a single write. Responses from this package never match,
// because they all have a Cache-Control field.
const plain = "\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n"

func (c *problemConn) Write(b []byte) (int, error) {
	line, text, found := bytes.Cut(b, []byte(plain))
	if !found || len(line) < len("HTTP/1.1 400") || !bytes.HasPrefix(line, []byte("HTTP/1.1 ")) || bytes.ContainsAny(line, "\r\n") {
		return c.Conn.Write(b)
	}
	status, err := strconv.Atoi(string(line[len("HTTP/1.1 "):len("HTTP/1.1 400")]))
	if err != nil {
		return c.Conn.Write(b)
	}
	code := api.CodeBadRequest
	detail := string(text)
	switch {
	case status == http.StatusRequestHeaderFieldsTooLarge:
		code = api.CodeHeadTooLarge
		detail = fmt.Sprintf("the request headers exceed the limit of %d bytes", maxHead)
	case detail == "400 Bad Request":
		detail = "malformed HTTP request: invalid request line, header field, or percent-encoding in the path"
	}
	body := refuse(status, code, "%s", detail).json()
	_, err = fmt.Fprintf(c.Conn, "HTTP/1.1 %d %s\r\nCache-Control: no-store\r\nConnection: close\r\nContent-Length: %d\r\nContent-Type: %s\r\n\r\n%s",
		status, http.StatusText(status), len(body), problemType, body)
	if err != nil {
		return 0, err
	}
	return len(b), nil
}
