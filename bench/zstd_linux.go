package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/klauspost/compress/zstd"
)

// decompress returns the content of a body with the given Content-Encoding.
func decompress(coding string, body []byte) ([]byte, error) {
	switch coding {
	case "":
		return body, nil
	case "gzip":
		r, err := gzip.NewReader(bytes.NewReader(body))
		if err != nil {
			return nil, err
		}
		return io.ReadAll(r)
	case "zstd":
		r, err := zstd.NewReader(bytes.NewReader(body), zstd.WithDecoderConcurrency(1))
		if err != nil {
			return nil, err
		}
		defer r.Close()
		return io.ReadAll(r)
	}
	return nil, fmt.Errorf("unknown Content-Encoding %q", coding)
}

// browse is the client of a case with Zstd. It sends one request at a time on connection i until ctx ends, and records the
// latencies after from. With a Rate, the connections take turns.
func (l *gzipLoader) browse(ctx context.Context, i int, from time.Time, hist *Hist) error {
	cs := l.load.Case
	c, err := l.load.target().dial(context.WithoutCancel(ctx), i)
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	defer c.conn.Close()
	fetch := l.fetcher(c, i)
	for turn := i; ctx.Err() == nil; turn += cs.Conns {
		began := time.Now()
		if cs.Rate > 0 {
			began = l.start.Add(seconds(float64(turn) / cs.Rate))
			if sleep(ctx, time.Until(began)) != nil {
				break
			}
		}
		within(c.conn, ioTimeout)
		if err := fetch(); err != nil {
			return err
		}
		if began.After(from) {
			hist.Add(int64(time.Since(began)))
		}
	}
	return nil
}

// fetcher returns a function that sends the next request of connection i, and counts its response.
func (l *gzipLoader) fetcher(c *client, i int) func() error {
	if l.mix == nil {
		req := request(l.load.Case, userKey(i))
		return func() error {
			header, content, err := c.roundTrip(req)
			if err != nil {
				return err
			}
			return l.count(header.Get("Content-Encoding"), content, l.body)
		}
	}
	next := l.mix.sequence(i)
	return func() error {
		e := next()
		c.session.ask(&stream{}, e.request, nil)
		st, err := c.session.next()
		if err == nil {
			err = st.answered(false)
		}
		if err != nil {
			return fmt.Errorf("HTTP/2: %w", err)
		}
		return l.count(st.in.head.get("content-encoding"), st.in.body, e.want)
	}
}

// count verifies and counts a response. It decompresses only bodies that differ from the last one with that content.
func (l *gzipLoader) count(coding string, body, want []byte) error {
	if last, ok := l.verified.Load(len(want)); !ok || !bytes.Equal(body, last.([]byte)) {
		content, err := decompress(coding, body)
		if err != nil {
			return fmt.Errorf("decompress a response: %w", err)
		}
		if !bytes.Equal(content, want) {
			return errWrong
		}
		l.verified.Store(len(want), body)
	}
	switch {
	case len(want) == bodySize(pathSmall):
		l.small.Add(1)
	case coding == "":
		l.plain.Add(1)
	default:
		l.addCompressed(len(body), len(want))
	}
	return nil
}
