package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"roost/internal/traffic/pick/sticky"
)

// openSessions starts the sessions of a case, and writes their keys to a file for the load
// generator. It checks that each session returns to its node and keeps its key.
func (r *runner) openSessions(ctx context.Context) error {
	c, err := r.target.dial(ctx, 0)
	if err != nil {
		return err
	}
	defer c.conn.Close()
	cs := r.setup.c
	keys := make([]string, cs.Sessions)
	first := make([]string, cs.Sessions)
	second := make([]string, cs.Sessions)
	for i := range keys {
		within(c.conn, checkTimeout)
		if !r.cookie {
			keys[i] = fmt.Sprintf("%0*d", sticky.Len, i)
		}
		header, _, err := c.roundTrip(sessionRequest(cs, keys[i]))
		if err != nil {
			return fmt.Errorf("open session %d: %w", i, err)
		}
		first[i] = header.Get("X-Node")
		if r.cookie {
			keys[i], err = issuedCookie(header)
			if err != nil {
				return fmt.Errorf("open session %d: %w", i, err)
			}
		}
		header, _, err = c.roundTrip(sessionRequest(cs, keys[i]))
		if err != nil {
			return fmt.Errorf("use session %d: %w", i, err)
		}
		if again := header.Get("Set-Cookie"); again != "" {
			return fmt.Errorf("session %d got a second cookie: %s", i, again)
		}
		second[i] = header.Get("X-Node")
	}
	if err := r.target.affine("session", first, second); err != nil {
		return err
	}
	r.sessions = filepath.Join(r.setup.dir, "sessions")
	return writeFiles(map[string]string{r.sessions: strings.Join(keys, "\n")})
}

// issuedCookie returns the value of the cookie that a response sets, which must name a node.
func issuedCookie(header http.Header) (string, error) {
	field := header.Get("Set-Cookie")
	name, value := sticky.ParseSetCookie(field)
	if _, ok := sticky.Node([]byte(value)); !ok || name != cookieName {
		return "", fmt.Errorf("the response has Set-Cookie %q, want a cookie %s that names a node", field, cookieName)
	}
	return value, nil
}

// sessionRequests returns a request for each key in the file Sessions, or nil without that file.
func (l *Load) sessionRequests() (requests [][]byte, err error) {
	if l.Sessions == "" {
		return nil, nil
	}
	keys, err := os.ReadFile(l.Sessions)
	if err != nil {
		return nil, fmt.Errorf("read the sessions: %w", err)
	}
	for key := range strings.FieldsSeq(string(keys)) {
		if l.Case.JWT != "" {
			requests = append(requests, tokenRequest(key))
		} else {
			requests = append(requests, sessionRequest(l.Case, key))
		}
	}
	return requests, nil
}
