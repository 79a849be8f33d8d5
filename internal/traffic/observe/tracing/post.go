package tracing

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"roost/internal/core"
)

const (
	postTimeout = 10 * time.Second // the default of OpenTelemetry's exporters
	maxPosts    = 3                // attempts per batch; enough to outlast a collector restart
	firstPause  = time.Second      // initial backoff, doubled after each attempt
	maxPause    = 30 * time.Second // cap on Retry-After
	maxResponse = 64 << 10
	protobuf    = "application/x-protobuf"
)

// statusError is a response other than 2xx.
type statusError struct {
	status     int
	retryAfter time.Duration
}

func (e *statusError) Error() string {
	return fmt.Sprintf("collector responded with %d %s", e.status, http.StatusText(e.status))
}

// retryable reports whether the status is among the "Retryable Response Codes" of the OTLP
// specification.
func (e *statusError) retryable() bool {
	return e.status == http.StatusTooManyRequests || (e.status >= http.StatusBadGateway && e.status <= http.StatusGatewayTimeout)
}

// send posts a batch, retrying errors that may be temporary. It returns the number of spans that
// the collector rejected.
func (e *Exporter) send(ctx context.Context, to *core.Tracing, body []byte) (rejected uint64, err error) {
	for try, pause := 1, firstPause; ; try, pause = try+1, 2*pause {
		if rejected, err = e.post(ctx, to, body); err == nil || try == maxPosts {
			return rejected, err
		}
		wait := pause/2 + rand.N(pause)
		if refusal, ok := errors.AsType[*statusError](err); ok {
			if !refusal.retryable() {
				return 0, err
			}
			wait = max(wait, refusal.retryAfter)
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return 0, err
		}
	}
}

func (e *Exporter) post(ctx context.Context, to *core.Tracing, body []byte) (rejected uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, postTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, to.Endpoint, bytes.NewReader(body))
	if err != nil {
		return 0, withoutURL(err)
	}
	req.Header.Set("User-Agent", "roost/"+e.o.Version)
	for name, value := range to.Headers {
		req.Header.Set(name, string(value))
	}
	req.Header.Set("Content-Type", protobuf)
	res, err := e.client.Do(req)
	if err != nil {
		return 0, withoutURL(err)
	}
	defer res.Body.Close()
	answer, _ := io.ReadAll(io.LimitReader(res.Body, maxResponse)) // the status alone shows whether the spans arrived
	if res.StatusCode/100 != 2 {
		seconds, _ := strconv.ParseUint(res.Header.Get("Retry-After"), 10, 16)
		return 0, &statusError{res.StatusCode, min(time.Duration(seconds)*time.Second, maxPause)}
	}
	return rejectedSpans(answer), nil
}

// withoutURL strips the URL from an error, because its query may contain a secret.
func withoutURL(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		return e.Err
	}
	return err
}

// rejectedSpans reads partial_success.rejected_spans from an ExportTraceServiceResponse. It avoids
// the generated type, which would add a dependency on gRPC.
func rejectedSpans(response []byte) uint64 {
	partial, _ := protowire.ConsumeBytes(firstField(response, protowire.BytesType))
	n, _ := protowire.ConsumeVarint(firstField(partial, protowire.VarintType))
	return n
}

// firstField returns the rest of message, starting at the value of field number 1, or nil if there
// is no such field of the wanted type.
func firstField(message []byte, want protowire.Type) []byte {
	for {
		number, kind, length := protowire.ConsumeField(message)
		if length < 0 {
			return nil
		}
		if number == 1 && kind == want {
			_, _, tag := protowire.ConsumeTag(message)
			return message[tag:]
		}
		message = message[length:]
	}
}
