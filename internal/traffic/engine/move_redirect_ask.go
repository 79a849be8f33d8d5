package engine

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/engine/kernel"
	"roost/internal/traffic/protocol/redirect"
)

// callbackHost is the part of the loop that a callbackCaller uses.
type callbackHost interface {
	clock() mono.Time
	deliver(to kernel.Token, f func(open bool))
}

// callbackCaller calls the user's redirect callbacks for one loop, on separate goroutines.
type callbackCaller struct {
	host       callbackHost
	engine     *Engine
	client     *http.Client
	calls      int
	nextWarnAt mono.Time // failures are not logged before this time
}

const (
	callbackTimeout = 2 * time.Second
	// maxCallbacks is the maximum number of concurrent calls per loop. They share maxCallbackConns
	// connections to each callback.
	maxCallbacks, maxCallbackConns = 1024, 32
	callbackWarnEvery              = 10 * time.Second
)

var errTooManyCallbacks = errors.New("too many calls in progress")

// ask calls the callback and then runs done on the loop, unless the client's connection has closed.
// If the call fails, the answer is zero and failure holds text for the access log.
func (a *callbackCaller) ask(how *core.Redirect, question []byte, client *conn, done func(answer redirect.Answer, failure string)) {
	e := a.engine
	asked := client.token()
	if a.calls == maxCallbacks {
		done(redirect.Answer{}, a.failure(errTooManyCallbacks))
		return
	}
	if a.client == nil {
		a.client = e.newCallbackClient()
	}
	a.calls++
	e.background.Go(func() {
		answer, err := a.call(e.ctx, how, question)
		a.host.deliver(asked, func(open bool) {
			a.calls--
			if open {
				done(answer, a.failure(err))
			}
		})
	})
}

func (e *Engine) newCallbackClient() *http.Client {
	dialer := dialerFor(&core.PoolSettings{}, nil, 0) // refuses addresses for which core.Forbidden is true
	dialer.Timeout = 5 * time.Second
	transport := &http.Transport{MaxConnsPerHost: maxCallbackConns, MaxIdleConnsPerHost: maxCallbackConns, IdleConnTimeout: 30 * time.Second,
		DialContext: dialer.DialContext, TLSHandshakeTimeout: 5 * time.Second,
		MaxResponseHeaderBytes: maxNodeHead, DisableCompression: true}
	e.background.Go(func() {
		<-e.ctx.Done()
		transport.CloseIdleConnections()
	})
	// Do not follow redirects. The client's first bytes may hold a password, and must go only to
	// the configured URL.
	return &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}

func (a *callbackCaller) call(ctx context.Context, how *core.Redirect, question []byte) (redirect.Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(how.Timeout, callbackTimeout))
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, how.CallbackURL, bytes.NewReader(question))
	if err != nil {
		return redirect.Answer{}, err
	}
	req.Header.Set("Content-Type", "application/json")
	// A nil value is not sent, but lets net/http retry if an idle connection was closed.
	req.Header["Idempotency-Key"] = nil
	res, err := a.client.Do(req)
	if err != nil {
		return redirect.Answer{}, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(io.LimitReader(res.Body, redirect.MaxAnswer+1))
	if err != nil {
		return redirect.Answer{}, err
	}
	return redirect.ReadAnswer(res.StatusCode, body)
}

// failure returns the text of err for the access log, and logs a warning at most once per
// callbackWarnEvery.
func (a *callbackCaller) failure(err error) string {
	if err == nil {
		return ""
	}
	// Strip the URL, which may contain a token.
	if withURL := (*url.Error)(nil); errors.As(err, &withURL) {
		err = withURL.Err
	}
	if now := a.host.clock(); now >= a.nextWarnAt {
		a.nextWarnAt = now.Add(callbackWarnEvery)
		a.engine.opts.Log.Warn("redirect_to_node callback failed; clients are not redirected to their nodes", "error", err)
	}
	return "redirect callback failed: " + err.Error()
}
