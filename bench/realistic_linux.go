package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"time"
)

// createAccessLog creates the access log and opens it for appending.
func (s setup) createAccessLog() (*os.File, error) {
	if err := os.Mkdir(filepath.Dir(s.accessLog()), 0o700); err != nil {
		return nil, err
	}
	return os.OpenFile(s.accessLog(), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
}

// awaitHealthChecks waits until the upstream has received as many health checks from a contestant
// as it has nodes.
func (r *runner) awaitHealthChecks(ctx context.Context) error {
	if r.passive {
		return nil
	}
	return r.poll(ctx, "check its nodes", 100*time.Millisecond, checkTimeout, func() error {
		c, err := r.target.dial(ctx, 0)
		if err != nil {
			return err
		}
		defer c.conn.Close()
		_, count, err := c.do(Case{Path: pathChecks + strconv.Itoa(r.target.port)}, "checks")
		if n, _ := strconv.Atoi(string(count)); err == nil && n < nodes {
			return fmt.Errorf("%d health checks for %d nodes", n, nodes)
		}
		return err
	})
}

// awaitAccessLog waits until the access log has a new line for each measured request. The log cannot
// be emptied between runs, because HAProxy does not keep it in append mode.
func (r *runner) awaitAccessLog(ctx context.Context, requests int64) error {
	path := r.setup.accessLog()
	err := r.poll(ctx, "log all requests", 200*time.Millisecond, checkTimeout, func() error { return checkAccessLog(path, r.logged, requests) })
	if err != nil {
		return err
	}
	info, err := os.Stat(path)
	if err == nil {
		r.logged = info.Size()
	}
	return err
}

// checkAccessLog checks that a file has at least the given number of lines with valid JSON after an
// offset.
func checkAccessLog(path string, offset, want int64) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	var n int64
	for lines := bufio.NewScanner(io.NewSectionReader(f, offset, math.MaxInt64-offset)); n < want && lines.Scan(); {
		if json.Valid(lines.Bytes()) {
			n++
		}
	}
	if n < want {
		return fmt.Errorf("%d lines of JSON for %d requests", n, want)
	}
	return nil
}
