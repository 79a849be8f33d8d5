// Package client calls the admin API of a running balancer, over its unix socket or over TCP with a
// token.
//
// Every call except a stream has a timeout. If the balancer rejects a request, the error is a
// *Problem with the balancer's message. If no balancer responds, the error matches ErrUnreachable and
// lists every address that was tried.
//
// A call that timed out may still have taken effect, so check the state before retrying a change.
package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net"
	"net/http"
	"strings"
	"time"

	"roost/internal/admin/api"
)

// Limits of a call.
const (
	dialTimeout = 2 * time.Second  // the balancer is local or nearby
	callTimeout = 15 * time.Second // a change waits for the store (2 s) and for the next snapshot

	// slowTimeout applies to long-running calls: a reload reads every file and opens listeners, and
	// an upgrade waits for the new process.
	slowTimeout = 2 * time.Minute

	// maxAnswer is the maximum response size. It fits the rows of the largest table (2^22 slots, 4
	// homes each) with node names of 12 bytes.
	maxAnswer = 256 << 20
)

// Options specifies how to reach the balancer. Address takes precedence over Sockets.
type Options struct {
	Sockets []string // unix socket paths, tried in order
	Address string   // host:port, http://host:port or https://host:port
	Token   string   // file with the bearer token; empty to send none
	CA      string   // PEM file with the CAs for https; empty for the system roots
	Version string   // version of the calling program, for the balancer's log
}

// Client calls the admin API of one balancer. It is safe for concurrent use.
type Client struct {
	base      string // scheme://host
	token     string
	agent     string
	addresses []string // addresses to dial, as shown in error messages
	isOverTCP bool
	http      *http.Client

	dryRun bool
	etag   string
}

// IsOverTCP reports whether the client uses an admin listener, so that the balancer may be on another machine.
func (c *Client) IsOverTCP() bool { return c.isOverTCP }

// DryRun returns a client whose methods that return api.Changed only fill in its Preview and change
// nothing. The client rejects all other calls that would make a change.
func (c *Client) DryRun() *Client {
	dry := *c
	dry.dryRun = true
	return &dry
}

// IfMatch returns a client whose methods that return api.Changed fail with status 412 unless etag,
// taken from a preview, still matches.
func (c *Client) IfMatch(etag string) *Client {
	guarded := *c
	guarded.etag = etag
	return &guarded
}

// ErrUnreachable is matched by the errors returned when no balancer responds.
var ErrUnreachable = errors.New("no balancer answers")

// ErrNotRunning is matched in addition to ErrUnreachable if nothing listens at any address. A timeout
// or a denied permission does not match it.
var ErrNotRunning = errors.New("no balancer is running")

// Problem is an error response from the balancer.
type Problem struct{ Problem api.Problem }

func (p *Problem) Error() string { return p.Problem.Detail }

// call sends body as JSON, unless it is nil, and decodes the response into answer.
func (c *Client) call(ctx context.Context, limit time.Duration, method, path string, body, answer any) error {
	if c.dryRun && method != http.MethodGet && path != "/explain" && path != "/reload?dry_run=true" {
		return fmt.Errorf("%s %s has no dry run", method, path)
	}
	return c.callWith(ctx, limit, method, path, nil, body, answer)
}

func (c *Client) callWith(ctx context.Context, limit time.Duration, method, path string, header http.Header, body, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	resp, err := c.send(ctx, method, path, body, header)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxAnswer)).Decode(answer); err != nil {
		return c.transportError(ctx, method, path, err)
	}
	return nil
}

// send performs a request. It returns an error unless the response status is 2xx.
func (c *Client) send(ctx context.Context, method, path string, body any, header http.Header) (*http.Response, error) {
	var r io.Reader
	if body != nil {
		text, err := json.Marshal(body)
		if err != nil {
			return nil, fmt.Errorf("write the request: %w", err)
		}
		r = bytes.NewReader(text)
	}
	req, err := http.NewRequestWithContext(ctx, method, c.base+"/api/v1"+path, r)
	if err != nil {
		return nil, fmt.Errorf("write the request: %w", err)
	}
	for name, values := range header {
		req.Header[name] = values
	}
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	req.Header.Set("User-Agent", c.agent)
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, c.transportError(ctx, method, path, err)
	}
	if resp.StatusCode >= 200 && resp.StatusCode < 300 {
		return resp, nil
	}
	defer resp.Body.Close()
	return nil, c.responseError(resp)
}

// responseError converts an unsuccessful response to an error.
func (c *Client) responseError(resp *http.Response) error {
	var p api.Problem
	kind, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	if kind == "application/problem+json" && json.NewDecoder(io.LimitReader(resp.Body, maxAnswer)).Decode(&p) == nil && p.Detail != "" {
		p.Status = resp.StatusCode
		return &Problem{p}
	}
	return fmt.Errorf("%s returned %s, which is not a response of the admin API; check the address, and whether it uses http or https",
		c.where(), resp.Status)
}

// transportError converts a connection error to an error that is readable by operators.
func (c *Client) transportError(ctx context.Context, method, path string, err error) error {
	var none *unreachable
	var untrusted *tls.CertificateVerificationError
	var op *net.OpError
	switch {
	case ctx.Err() == context.DeadlineExceeded:
		return fmt.Errorf("%w at %s: timed out", ErrUnreachable, c.where())
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.As(err, &none):
		return none
	case errors.As(err, &untrusted):
		return fmt.Errorf("the certificate of %s is not trusted: %w; specify the certificate file of the CA that signed it", c.where(), untrusted.Err)
	case errors.As(err, &op), errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("%w at %s: connection failed: %w", ErrUnreachable, c.where(), err)
	}
	return fmt.Errorf("%s %s at %s: %w", method, path, c.where(), err)
}

func (c *Client) where() string { return strings.Join(c.addresses, ", ") }
