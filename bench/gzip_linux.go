package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// checkGzip verifies that both JSON bodies are compressed, and decompress to the right bytes.
func checkGzip(c *client) error {
	for _, path := range jsonPaths {
		header, content, err := c.roundTrip(request(Case{Path: path}, "body"))
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		if coding, vary := header.Get("Content-Encoding"), header.Get("Vary"); coding != "gzip" || vary != "Accept-Encoding" {
			return fmt.Errorf("%s has Content-Encoding %q and Vary %q", path, coding, vary)
		}
		content, err = decompress("gzip", content)
		if err != nil {
			return fmt.Errorf("decompress %s: %w", path, err)
		}
		if !bytes.Equal(content, jsonBody(path)) {
			return fmt.Errorf("decompress %s: %w", path, errWrong)
		}
	}
	return nil
}

// gzipLoader is a closed-loop load generator for compressed responses. It checks the CRC and length
// at the end of each one. Decompressing them all would take CPU time from the proxy.
type gzipLoader struct {
	load       Load
	body       []byte
	trailer    []byte
	compressed atomic.Int64 // number of compressed responses
	bytes      atomic.Int64 // total size of their bodies
	original   atomic.Int64 // their total size before compression
	plain      atomic.Int64 // number of uncompressed responses
	start      time.Time

	// These fields are for cases with Zstd.
	mix      *mix         // nil unless the case is Realistic
	small    atomic.Int64 // number of responses that are not worth compressing
	verified sync.Map     // the last good body, by the size of its content
}

func newGzipLoader(load Load) *gzipLoader {
	if load.Case.Realistic {
		return &gzipLoader{load: load, mix: newMix(load.Case)}
	}
	l := &gzipLoader{load: load, body: jsonBody(load.Case.Path)}
	l.trailer = binary.LittleEndian.AppendUint32(nil, crc32.ChecksumIEEE(l.body))
	l.trailer = binary.LittleEndian.AppendUint32(l.trailer, uint32(len(l.body)))
	return l
}

// run measures for the time that the load gives.
func (l *gzipLoader) run(ctx context.Context) (Sample, error) {
	return l.during(ctx, func() error {
		time.Sleep(seconds(l.load.Seconds))
		return nil
	})
}

// runBeside prints an empty Sample after the warm-up, measures until in ends, and prints the result.
func (l *gzipLoader) runBeside(ctx context.Context, in io.Reader, out io.Writer) error {
	s, err := l.during(ctx, func() error {
		if err := json.NewEncoder(out).Encode(Sample{}); err != nil {
			return err
		}
		_, err := io.Copy(io.Discard, in)
		return err
	})
	if err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(s)
}

// during runs the clients, and measures from the end of the warm-up until window returns. Any failed
// request is an error.
func (l *gzipLoader) during(ctx context.Context, window func() error) (s Sample, err error) {
	ctx, stop := context.WithCancel(ctx)
	l.start = time.Now()
	client := l.client
	if l.load.Case.Zstd {
		client = l.browse
	}
	errs := make([]error, l.load.Case.Conns)
	hists := make([]Hist, l.load.Case.Conns)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() { errs[i] = client(ctx, i, l.start.Add(seconds(l.load.Warm)), &hists[i]) })
	}
	time.Sleep(seconds(l.load.Warm))
	n0 := l.compressed.Load() + l.small.Load()
	original0 := l.original.Load()
	plain0 := l.plain.Load()
	before, errBefore := l.load.look(l.start)
	errWindow := window()
	n := l.compressed.Load() + l.small.Load() - n0
	original := l.original.Load() - original0
	plain := l.plain.Load() - plain0
	after, errAfter := l.load.look(l.start)
	stop()
	wg.Wait()
	if err := errors.Join(append(errs, errBefore, errWindow, errAfter)...); err != nil {
		return s, err
	}
	var hist Hist
	for i := range hists {
		hist.Merge(&hists[i])
	}
	s = between(before, after, n, 0, 0, &hist)
	s.Plain = plain
	s.Size = float64(l.bytes.Load()) / float64(max(l.compressed.Load(), 1))
	s.Compressed = float64(original) / s.Seconds
	return s, nil
}

// client sends requests on connection i until ctx ends, and records the latencies after from.
func (l *gzipLoader) client(ctx context.Context, i int, from time.Time, hist *Hist) error {
	c, err := l.load.target().dial(context.WithoutCancel(ctx), i)
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	defer c.conn.Close()
	req := request(l.load.Case, userKey(i))
	var content bytes.Buffer
	for ctx.Err() == nil {
		began := time.Now()
		within(c.conn, ioTimeout)
		if err := l.once(c, req, &content); err != nil {
			return fmt.Errorf("%s: %w", l.load.Case.Path, err)
		}
		if began.After(from) {
			hist.Add(int64(time.Since(began)))
		}
	}
	return nil
}

// once sends a request, reads its response into content, and counts it.
func (l *gzipLoader) once(c *client, req []byte, content *bytes.Buffer) error {
	if _, err := c.conn.Write(req); err != nil {
		return err
	}
	resp, err := http.ReadResponse(c.r, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	content.Reset()
	if _, err := content.ReadFrom(resp.Body); err != nil {
		return err
	}
	switch coding := resp.Header.Get("Content-Encoding"); {
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("status %s", resp.Status)
	case coding == "gzip" && bytes.HasSuffix(content.Bytes(), l.trailer):
		l.addCompressed(content.Len(), len(l.body))
	case coding == "" && bytes.Equal(content.Bytes(), l.body):
		l.plain.Add(1)
	default:
		return errWrong
	}
	return nil
}

func (l *gzipLoader) addCompressed(size, original int) {
	l.compressed.Add(1)
	l.bytes.Add(int64(size))
	l.original.Add(int64(original))
}
