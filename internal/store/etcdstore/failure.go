package etcdstore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

	"roost/internal/store"
)

// failure is an error response from etcd.
type failure struct {
	status  int // HTTP status, which the gateway derives from the gRPC code
	message string
}

func (f *failure) Error() string { return f.message }

// etcd's error messages, unchanged since 3.4 (see its rpctypes/error.go).
const (
	noSpace           = "database space exceeded"
	corrupt           = "corrupt cluster"
	noLeader          = "no leader"
	timedOut          = "request timed out" // while waiting for a quorum
	noUser            = "user name is empty"
	badPassword       = "authentication failed"
	badToken          = "invalid auth token"
	oldToken          = "revision of auth store is old"
	denied            = "permission denied"
	tooLarge          = "request is too large"
	tooMany           = "too many operations"
	compacted         = "revision has been compacted"
	leaseNotFound     = "requested lease not found"
	certHasCommonName = "CommonName of client"

	noGateway = "server has no JSON gateway" // our own message for HTTP 404
)

// maxMessage is the maximum number of bytes kept from a response that does not come from etcd, such
// as a proxy's error page.
const maxMessage = 200

// readFailure parses an error response.
func readFailure(status int, text []byte) *failure {
	var body struct {
		Message string          `json:"message"`
		Error   json.RawMessage `json:"error"` // for lease renewals, an object that holds the message
	}
	if json.Unmarshal(text, &body) == nil && body.Message == "" {
		json.Unmarshal(body.Error, &body)
	}
	if body.Message != "" {
		return &failure{status, body.Message}
	}
	if status == http.StatusNotFound {
		return &failure{status, noGateway}
	}
	line, _, _ := strings.Cut(strings.TrimSpace(string(text)), "\n")
	return &failure{status, fmt.Sprintf("HTTP status %d: %q", status, line[:min(len(line), maxMessage)])}
}

// hasMessage reports whether err is an etcd error that contains one of the given messages.
func hasMessage(err error, these ...string) bool {
	f, ok := errors.AsType[*failure](err)
	if !ok {
		return false
	}
	for _, words := range these {
		if strings.Contains(f.message, words) {
			return true
		}
	}
	return false
}

// isTimeout reports whether the request timed out, either here or in the etcd member.
func isTimeout(err error) bool {
	f, ok := errors.AsType[*failure](err)
	if !ok {
		return errors.Is(err, context.DeadlineExceeded)
	}
	return f.status == http.StatusRequestTimeout || f.status == http.StatusGatewayTimeout ||
		strings.HasSuffix(f.message, context.DeadlineExceeded.Error()) // etcd 3.4's form, with status 500
}

// isLocalTimeout reports whether an attempt, its dial or its TLS handshake has timed out without a response from etcd.
func isLocalTimeout(err error) bool {
	e, ok := errors.AsType[net.Error](err)
	return errors.Is(err, context.DeadlineExceeded) || (ok && e.Timeout())
}

// isUnavailable reports whether the member is unreachable or temporarily unable to serve.
func isUnavailable(err error) bool {
	f, ok := errors.AsType[*failure](err)
	if !ok {
		return err != nil && !isTimeout(err)
	}
	return f.status == http.StatusServiceUnavailable || f.status == http.StatusBadGateway
}

// storeError converts err to a [store.Error] with advice on how to fix etcd.
func (d *database) storeError(ctx context.Context, doing string, err error) error {
	if ctx.Err() != nil {
		return fmt.Errorf("%s: %s: %w", d.name, doing, ctx.Err())
	}
	kind := store.Unavailable
	advice := ""
	isTransient := isUnavailable(err) || isTimeout(err) || hasMessage(err, noLeader, timedOut)
	switch {
	case hasMessage(err, noSpace):
		kind = store.Full
		advice = "compact and defragment etcd, then run etcdctl alarm disarm"
	case hasMessage(err, corrupt):
		kind = store.Corrupt
		advice = "etcd's members disagree about their data"
	case hasMessage(err, noLeader, timedOut):
		advice = "etcd has no majority: start the members that are down"
	case hasMessage(err, noUser, badPassword, denied, badToken):
		advice = "give the store's address a user and a password that may read and write all keys under " + d.prefix
	case hasMessage(err, certHasCommonName):
		advice = "give the store's address a certificate without a common name, and a user and a password"
	case hasMessage(err, tooLarge, tooMany):
		advice = "let etcd accept requests of 1.5 MiB and 128 operations, which it does by default"
	case hasMessage(err, noGateway):
		advice = "let etcd serve its gateway (--enable-grpc-gateway), which it does by default"
	case isTimeout(err):
		advice = "etcd is not responding"
	case isUnavailable(err):
		advice = "no etcd endpoint is responding"
	}
	if advice != "" {
		err = fmt.Errorf("%s: %w", advice, err)
	}
	err = fmt.Errorf("%s: %w", doing, err)
	if isTransient {
		err = store.Transient(err)
	}
	return &store.Error{Kind: kind, Store: d.name, Err: err}
}
