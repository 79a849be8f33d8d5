package lookup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"syscall"
	"time"
	"unicode"

	"roost/internal/core"
)

const (
	maxConns     = 64 // per host
	maxGroup     = 256
	maxBody      = 4 << 10 // bytes read from a response, so that the connection can be reused
	maxHead      = 16 << 10
	maxRedirects = 3
	// dialTimeout limits dials that outlive their request.
	dialTimeout = 10 * time.Second

	placeholder = "{key}"
)

func newHTTPClient() *http.Client {
	dialer := &net.Dialer{Timeout: dialTimeout, Control: refuseForbidden}
	return &http.Client{CheckRedirect: stayOnHost, Transport: &http.Transport{DialContext: dialer.DialContext, TLSHandshakeTimeout: dialTimeout,
		MaxConnsPerHost: maxConns, MaxIdleConnsPerHost: maxConns, IdleConnTimeout: time.Minute, MaxResponseHeaderBytes: maxHead, DisableCompression: true}}
}

func refuseForbidden(_, address string, _ syscall.RawConn) error {
	if a, err := netip.ParseAddrPort(address); err == nil && core.Forbidden(a.Addr()) {
		return errors.New("connections to link-local addresses are not allowed")
	}
	return nil
}

func stayOnHost(next *http.Request, before []*http.Request) error {
	if first := before[0].URL; len(before) > maxRedirects || next.URL.Scheme != first.Scheme || next.URL.Host != first.Host {
		return http.ErrUseLastResponse
	}
	return nil
}

// urlFor returns the lookup URL for value. It reports false if the value is empty or would refer to
// a different resource, because many servers resolve dot segments after decoding the path.
func urlFor(template, value string) (_ string, ok bool) {
	template, _, _ = strings.Cut(template, "#")
	path, _, hasQuery := strings.Cut(template, "?")
	switch {
	case value == "":
		return "", false
	case strings.Contains(path, placeholder):
		for segment := range strings.FieldsFuncSeq(value, func(r rune) bool { return r == '/' || r == '\\' || r == ';' }) {
			if segment == "." || segment == ".." {
				return "", false
			}
		}
	case strings.Contains(template, placeholder):
	case hasQuery:
		template += "&key=" + placeholder
	default:
		template += "?key=" + placeholder
	}
	return strings.ReplaceAll(template, placeholder, strings.ReplaceAll(url.QueryEscape(value), "+", "%20")), true
}

// get fetches the group of a value, and returns "" if the value is not listed. Errors include only
// the host, because the rest of the URL may be secret.
func (c *Client) get(at *core.Lookup, value string) (group string, err error) {
	address, ok := urlFor(at.URL, value)
	if !ok {
		return "", nil
	}
	ctx, cancel := context.WithTimeout(c.ctx, at.Timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return "", errors.New("invalid lookup URL")
	}
	req.Header.Set("Accept", "text/plain")
	req.Header.Set("User-Agent", "roost")
	if group, err = c.send(req); err != nil {
		return "", fmt.Errorf("lookup at %s: %w", req.URL.Host, err)
	}
	return group, nil
}

func (c *Client) send(req *http.Request) (group string, err error) {
	res, err := c.http.Do(req)
	if err != nil {
		return "", errors.Unwrap(err) // always a *url.Error
	}
	defer res.Body.Close()
	body, err := io.ReadAll(io.LimitReader(res.Body, maxBody))
	switch group = strings.TrimSpace(string(body)); {
	case res.StatusCode == http.StatusNotFound:
		return "", nil
	case res.StatusCode != http.StatusOK:
		return "", fmt.Errorf("unexpected status %d; want 200 or 404", res.StatusCode)
	case err != nil:
		return "", err
	case group == "" || len(body) > maxGroup || strings.ContainsFunc(group, unicode.IsControl):
		return "", fmt.Errorf("response is not a group name; want one line of 1 to %d bytes", maxGroup)
	}
	return group, nil
}
