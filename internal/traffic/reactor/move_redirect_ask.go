package reactor

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"time"

	"roost"
	"roost/internal/traffic/redirect"
)

// askHost is the part of the loop that an asker uses.
type askHost interface {
	clock() int64
	deliver(to token, f func(open bool))
}

// asker calls the user's callbacks for one loop, on goroutines beside it.
type asker struct {
	host      askHost
	engine    *Engine
	client    *http.Client
	calls     int
	quietTill int64 // no failure is logged until then
}

const (
	askTimeout = 2 * time.Second
	// maxAsks is how many calls of a loop may be under way. They share maxAskConns connections to each callback.
	maxAsks, maxAskConns = 1024, 32
	askWarnEvery         = 10 * time.Second
)

var errTooManyAsks = errors.New("too many calls are under way")

// ask calls done on the loop, unless the client's connection was closed. After a failure, which is text for the log, the answer is zero.
func (a *asker) ask(how *roost.Redirect, question []byte, client *conn, done func(answer redirect.Answer, failure string)) {
	e, asked := a.engine, client.token()
	if a.calls == maxAsks {
		done(redirect.Answer{}, a.failure(errTooManyAsks))
		return
	}
	if a.client == nil {
		a.client = e.newAskClient()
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

func (e *Engine) newAskClient() *http.Client {
	dialer := dialerFor(&roost.PoolSettings{}, 0) // refuses what roost.Forbidden names
	dialer.Timeout = 5 * time.Second
	transport := &http.Transport{MaxConnsPerHost: maxAskConns, MaxIdleConnsPerHost: maxAskConns, IdleConnTimeout: 30 * time.Second,
		DialContext: dialer.DialContext, TLSHandshakeTimeout: 5 * time.Second,
		MaxResponseHeaderBytes: maxNodeHead, DisableCompression: true}
	e.background.Go(func() {
		<-e.ctx.Done()
		transport.CloseIdleConnections()
	})
	// First bytes may hold a password, and go nowhere else than the operator said.
	return &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}

func (a *asker) call(ctx context.Context, how *roost.Redirect, question []byte) (redirect.Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(how.Timeout, askTimeout))
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, how.Ask, bytes.NewReader(question))
	if err != nil {
		return redirect.Answer{}, err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header["Idempotency-Key"] = nil // is not sent, but lets net/http try again if an idle connection was closed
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

// failure returns the text of err for the access log, and logs a warning at most once in askWarnEvery.
func (a *asker) failure(err error) string {
	if err == nil {
		return ""
	}
	if withURL := (*url.Error)(nil); errors.As(err, &withURL) { // which may hold a token
		err = withURL.Err
	}
	if now := a.host.clock(); now >= a.quietTill {
		a.quietTill = now + int64(askWarnEvery)
		a.engine.opts.Log.Warn("the callback of redirect_to_node failed, and clients are not told their nodes", "error", err)
	}
	return "redirect callback failed: " + err.Error()
}
