package client

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strconv"
	"strings"
	"time"

	"roost/internal/admin/api"
)

// retryEvery is the delay before Events reconnects.
const retryEvery = 250 * time.Millisecond

// RetryPeriod is how long callers keep retrying after a previously reachable balancer stops
// responding. It is longer than a restart, including the drain before it.
const RetryPeriod = 30 * time.Second

// Events calls f, in order, for every event whose ID is greater than after. If after is 0, it
// starts with the oldest retained event. If follow is set, it continues with new events until ctx
// is done, f fails or the balancer returns an error, and it resumes a broken stream after the last
// event received.
func (c *Client) Events(ctx context.Context, after uint64, follow bool, f func(api.Event) error) error {
	var lost time.Time // when the last stream ended
	for {
		opened, err := c.stream(ctx, after, follow, func(e api.Event) error {
			after = e.ID
			return f(e)
		})
		if opened {
			lost = time.Now()
		}
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case !follow, err != nil && !errors.Is(err, ErrUnreachable), time.Since(lost) > RetryPeriod:
			return err
		}
		select {
		case <-time.After(retryEvery):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// stream reads one event stream to its end and reports whether the stream could be opened.
func (c *Client) stream(ctx context.Context, after uint64, follow bool, f func(api.Event) error) (opened bool, err error) {
	h := http.Header{}
	if after > 0 {
		h.Set("Last-Event-ID", strconv.FormatUint(after, 10))
	}
	path := "/events"
	if !follow {
		path += "?follow=false"
	}
	body, err := c.openStream(ctx, path, h)
	if err != nil {
		return false, err
	}
	defer body.Close()
	for r := newReader(body); ; {
		data, err := r.next()
		switch {
		case err == io.EOF:
			return true, nil
		case err == errTooLong:
			return true, err
		case err != nil:
			return true, fmt.Errorf("%w: event stream interrupted: %w", ErrUnreachable, err)
		}
		var e api.Event
		if err := json.Unmarshal(data, &e); err != nil {
			return true, fmt.Errorf("read an event: %w", err)
		}
		if err := f(e); err != nil {
			return true, err
		}
	}
}

func (c *Client) openStream(ctx context.Context, path string, h http.Header) (io.ReadCloser, error) {
	h.Set("Accept", "text/event-stream")
	resp, err := c.send(ctx, http.MethodGet, path, nil, h)
	if err != nil {
		return nil, err
	}
	if kind, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type")); kind != "text/event-stream" {
		resp.Body.Close()
		return nil, fmt.Errorf("%s returned %q instead of an event stream", c.where(), kind)
	}
	return resp.Body, nil
}

// maxEvent is the maximum size of one event's data: a log line with its attributes.
const maxEvent = 1 << 20

var errTooLong = errors.New("an event is longer than 1 MiB, or a view longer than 64 MiB")

// reader reads server-sent events (HTML Living Standard, 9.2.6) with LF or CRLF line endings. It
// uses only the data and event fields, since the data includes the event's ID.
type reader struct {
	lines *bufio.Scanner
	limit int
	event string // name of the event last returned by next
}

func newReader(r io.Reader) *reader { return newReaderSize(r, maxEvent) }

func newReaderSize(r io.Reader, limit int) *reader {
	s := bufio.NewScanner(r)
	s.Buffer(nil, limit)
	return &reader{lines: s, limit: limit}
}

// next returns the data of the next event that has data, or io.EOF. It discards a truncated final
// event.
func (r *reader) next() ([]byte, error) {
	var data []byte
	has := false
	r.event = ""
	for r.lines.Scan() {
		line := r.lines.Text()
		if line == "" {
			if has {
				return data, nil
			}
			r.event = ""
			continue
		}
		name, value, _ := strings.Cut(line, ":")
		if name == "event" {
			r.event = strings.TrimPrefix(value, " ")
		}
		if name != "data" {
			continue
		}
		if has {
			data = append(data, '\n')
		}
		data = append(data, strings.TrimPrefix(value, " ")...)
		has = true
		if len(data) > r.limit {
			return nil, errTooLong
		}
	}
	if err := r.lines.Err(); errors.Is(err, bufio.ErrTooLong) {
		return nil, errTooLong
	} else if err != nil {
		return nil, err
	}
	return nil, io.EOF
}
