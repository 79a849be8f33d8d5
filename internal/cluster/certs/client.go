package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"roost/internal/core"
)

const (
	// requestTimeout limits the connection, the handshake and the wait for a response, each.
	requestTimeout = 30 * time.Second
	// maxBusyWait is how long one order waits for a busy authority in total, before it fails.
	maxBusyWait = 30 * time.Second
)

// client sends one goroutine's requests to an authority. It is also the transport of its acme.Client,
// because acmez ignores Retry-After in errors, and does not report which requests it has sent.
type client struct {
	*acme.Client
	transport *http.Transport

	orderURL string // set before the order is placed
	ordered  bool   // the authority has received the order

	retryAfter time.Duration // of the last response; 0 if it had none
	waited     time.Duration
	pause      *pauseError // fails all further requests
}

// pauseError is a response that demands a longer pause than an order can wait.
type pauseError struct {
	directory string
	until     time.Time
	problem   acme.Problem
}

func (e *pauseError) Error() string { return e.problem.Error() }
func (e *pauseError) Unwrap() error { return e.problem }

// newClient returns a client for the authority. The caller must close it.
func (m *Manager) newClient(conf *core.ACME) *client {
	c := &client{transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{},
		DialContext: (&net.Dialer{Timeout: requestTimeout}).DialContext, TLSHandshakeTimeout: requestTimeout, ResponseHeaderTimeout: requestTimeout}}
	if conf.CA != "" {
		c.transport.TLSClientConfig.RootCAs = x509.NewCertPool()
		c.transport.TLSClientConfig.RootCAs.AppendCertsFromPEM([]byte(conf.CA))
	}
	c.Client = &acme.Client{Directory: conf.Directory, UserAgent: "roost/" + m.o.Version, HTTPClient: &http.Client{Transport: c}}
	return c
}

func (c *client) close() { c.transport.CloseIdleConnections() }

// RoundTrip obeys the Retry-After of a 429 or 503 (RFC 8555, 6.6). After a short pause it repeats the
// request, so that the order continues. If the nonce was used up, acmez then signs the request again.
func (c *client) RoundTrip(request *http.Request) (*http.Response, error) {
	for c.pause == nil {
		response, err := c.send(request)
		if err != nil {
			return nil, err
		}
		now := time.Now()
		c.retryAfter = retryAfter(response.Header, now)
		if c.retryAfter == 0 || (response.StatusCode != http.StatusTooManyRequests && response.StatusCode != http.StatusServiceUnavailable) {
			return response, nil
		}
		problem := readProblem(response)
		c.waited += c.retryAfter
		if c.waited > maxBusyWait {
			c.pause = &pauseError{directory: c.Directory, until: now.Add(c.retryAfter), problem: problem}
		} else if err := sleep(request.Context(), c.retryAfter); err != nil {
			return nil, err
		}
	}
	return nil, c.pause
}

// send sends a copy of request. An order counts as received once it is written, even if the
// response is lost, unless the authority responds that it is unavailable.
func (c *client) send(request *http.Request) (response *http.Response, err error) {
	var written atomic.Bool
	request = request.Clone(httptrace.WithClientTrace(request.Context(), &httptrace.ClientTrace{WroteHeaders: func() { written.Store(true) }}))
	if request.GetBody != nil {
		request.Body, err = request.GetBody()
		if err != nil {
			return nil, err
		}
	}
	response, err = c.transport.RoundTrip(request)
	if request.URL.String() == c.orderURL && written.Load() && (err != nil || response.StatusCode != http.StatusServiceUnavailable) {
		c.ordered = true
	}
	return response, err
}

// readProblem closes the body of an error response, which need not be a problem document.
func readProblem(response *http.Response) (p acme.Problem) {
	defer response.Body.Close()
	if json.NewDecoder(io.LimitReader(response.Body, 64<<10)).Decode(&p) != nil || p.Detail == "" {
		p.Detail = fmt.Sprintf("HTTP %d %s", response.StatusCode, http.StatusText(response.StatusCode))
	}
	p.Status = response.StatusCode
	return p
}

// retryAfter returns the pause in a Retry-After field (RFC 9110, 10.2.3), but at least a second. It
// returns 0 if the field is missing or invalid.
func retryAfter(h http.Header, now time.Time) time.Duration {
	text := h.Get("Retry-After")
	if seconds, err := strconv.ParseUint(text, 10, 32); err == nil {
		return max(time.Duration(seconds)*time.Second, time.Second)
	}
	at, err := http.ParseTime(text)
	if err != nil {
		return 0
	}
	if date, err := http.ParseTime(h.Get("Date")); err == nil {
		now = date // the clocks may differ
	}
	return max(at.Sub(now), time.Second)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}
