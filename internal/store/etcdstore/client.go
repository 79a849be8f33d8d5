package etcdstore

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"
)

const (
	// dialWait is the timeout for connecting to a member, and for the TLS handshake.
	dialWait = 3 * time.Second
	// maxConns limits concurrent calls to one member; further calls wait. A balancer makes one or
	// two at a time.
	maxConns = 16
	// idleConns is the number of idle connections kept for reuse.
	idleConns = 2
	// idleWait is the timeout for idle connections. An idle balancer makes one call per second.
	idleWait = time.Minute

	// maxAnswer is the maximum response size in bytes: a full page (see listed) of base64-encoded
	// 1.5 MiB values, plus overhead.
	maxAnswer = listed * (2<<20 + 64<<10)
)

// client sends requests to the JSON gateway of one etcd member, and switches to the next member on
// failure. An unreachable or hung member thus costs one attempt in total, rather than one per call.
type client struct {
	http           http.Client
	endpoints      []string // URLs
	user, password string

	mu      sync.Mutex // guards the fields below
	current int        // index of the endpoint in use
	token   string     // auth token from etcd; "" before the first login

	answeredAt time.Time // when a request or a login last succeeded
}

func newClient(a *address) *client {
	return &client{endpoints: a.endpoints, user: a.user, password: a.password, http: http.Client{
		Transport: &http.Transport{
			DialContext:         (&net.Dialer{Timeout: dialWait}).DialContext,
			TLSClientConfig:     a.tls,
			TLSHandshakeTimeout: dialWait,
			MaxConnsPerHost:     maxConns,
			MaxIdleConnsPerHost: idleConns,
			IdleConnTimeout:     idleWait,
			DisableCompression:  true, // etcd does not compress
		},
		// etcd never redirects, and the password must not be sent anywhere else.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// request makes a single attempt at a request such as kv/range. It logs in when etcd requires it:
// on first use, and when the token has expired.
func (c *client) request(ctx context.Context, path string, question, answer any) error {
	c.mu.Lock()
	at := c.current
	token := c.token
	c.mu.Unlock()
	err := c.post(ctx, at, token, path, question, answer)
	// After these errors the request was not executed, so it is safe to repeat. Without a token, a
	// member that requires client certificates treats its own certificate as the user's, and denies
	// permission.
	if c.user != "" && (hasMessage(err, noUser, badToken, oldToken) || (token == "" && hasMessage(err, denied))) {
		var got loggedIn
		if err = c.post(ctx, at, "", "auth/authenticate", login{c.user, c.password}, &got); err == nil {
			c.mu.Lock()
			c.token = got.Token
			c.answeredAt = time.Now()
			c.mu.Unlock()
			err = c.post(ctx, at, got.Token, path, question, answer)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		c.answeredAt = time.Now()
	}
	// A token has the log index of its login, and etcd holds all requests until it has reached that index. After a
	// restore, it counts from the start again. An etcd that is merely slow must not get a login, which is a write too.
	if isTimeout(err) && time.Since(c.answeredAt) >= maxTimeout {
		c.token = ""
	}
	if (isUnavailable(err) || isTimeout(err)) && c.current == at { // another call may have switched already
		c.current = (at + 1) % len(c.endpoints)
	}
	return err
}

func (c *client) post(ctx context.Context, at int, token, path string, question, answer any) error {
	body, err := json.Marshal(question)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.endpoints[at]+"/v3/"+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	// Make a member without a leader fail immediately instead of waiting for an election.
	req.Header.Set("Grpc-Metadata-Hasleader", "true")
	if token != "" {
		req.Header.Set("Authorization", token)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer+1))
	switch {
	case err != nil:
		return fmt.Errorf("read the response from %s: %w", c.endpoints[at], err)
	case len(text) > maxAnswer:
		return &failure{resp.StatusCode, fmt.Sprintf("response is larger than %d MiB", maxAnswer>>20)}
	case resp.StatusCode != http.StatusOK:
		return readFailure(resp.StatusCode, text)
	}
	if err := json.Unmarshal(text, answer); err != nil {
		return &failure{resp.StatusCode, "not an etcd response: " + err.Error()}
	}
	return nil
}
