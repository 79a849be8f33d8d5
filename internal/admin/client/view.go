package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"roost"
	"roost/internal/admin/api"
)

// maxView bounds one view: that of the largest pool fits.
const maxView = 64 << 20

// View returns the live view of a pool; with "" that of the busiest.
func (c *Client) View(ctx context.Context, pool roost.PoolID) (*api.View, error) {
	var v api.View
	if err := c.call(ctx, callTimeout, http.MethodGet, "/view"+poolQuery(pool), nil, &v); err != nil {
		return nil, err
	}
	return &v, nil
}

// FollowView calls f with the view of a pool, at once and then each second. Each view is f's own. It uses one connection, and always
// returns an error: ctx's, a refusal, or ErrNobody if the stream ends or falls silent, as it does at an upgrade.
func (c *Client) FollowView(ctx context.Context, pool roost.PoolID, f func(*api.View)) error {
	reading, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(callTimeout, cancel)
	defer silence.Stop()
	body, err := c.openStream(reading, "/view/stream"+poolQuery(pool), http.Header{})
	if err == nil {
		defer body.Close()
		err = readViews(body, func(v *api.View) {
			silence.Stop()
			f(v)
			silence.Reset(callTimeout)
		})
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case reading.Err() != nil:
		return fmt.Errorf("%w in time at %s", ErrNobody, c.where())
	}
	return err
}

func readViews(stream io.Reader, f func(*api.View)) error {
	var v *api.View
	for r := newReaderSize(stream, maxView); ; {
		data, err := r.next()
		switch {
		case err == errTooLong:
			return err
		case err != nil:
			return fmt.Errorf("%w any more: %w", ErrNobody, err)
		case r.event == api.EventView:
			v = new(api.View)
			err = json.Unmarshal(data, v)
		case r.event != api.EventChange:
			continue // of a later release
		case v == nil:
			err = errors.New("a change came first")
		default:
			err = v.Apply(data)
		}
		if err != nil {
			return fmt.Errorf("read the view: %w", err)
		}
		f(v.Clone())
	}
}

func poolQuery(pool roost.PoolID) string {
	if pool == "" {
		return ""
	}
	return "?pool=" + url.QueryEscape(string(pool))
}
