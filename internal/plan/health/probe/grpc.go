package probe

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"roost/internal/core"
)

// healthPath is the method of the gRPC health checking protocol. A query such as ?service=shop.Cart
// selects a gRPC service; without one, the whole server is checked. See
// https://github.com/grpc/grpc/blob/master/doc/health-checking.md.
const healthPath = "/grpc.health.v1.Health/Check"

// usesGRPC reports whether a target is probed with gRPC, which always uses HTTP/2.
func usesGRPC(t *core.Target) bool {
	path, _, _ := strings.Cut(t.Settings.Path, "?")
	return t.Settings.Kind == core.HealthHTTP && path == healthPath
}

// makeHealthCall turns a request into a call of healthPath. Its message, a HealthCheckRequest, has
// the service as field 1.
func makeHealthCall(req *http.Request) {
	var message []byte
	if service := req.URL.Query().Get("service"); service != "" {
		message = append(binary.AppendUvarint([]byte{1<<3 | 2}, uint64(len(service))), service...)
	}
	body := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...) // 0: not compressed
	req.Method = http.MethodPost
	req.URL.RawQuery = ""
	req.Header.Set("Content-Type", "application/grpc")
	req.Header.Set("Te", "trailers")
	req.Body = io.NopCloser(bytes.NewReader(body))
	req.ContentLength = int64(len(body))
}

// checkHealthAnswer validates the response to a gRPC health call. For any other request it only
// checks for a gRPC error.
func checkHealthAnswer(req *http.Request, res *http.Response, body []byte) error {
	// A call that fails immediately has its status in the header.
	status := res.Header.Get("Grpc-Status")
	message := res.Header.Get("Grpc-Message")
	if status == "" {
		status = res.Trailer.Get("Grpc-Status")
		message = res.Trailer.Get("Grpc-Message")
	}
	called := req.URL.Path == healthPath
	switch {
	case !called && status != "" && status != "0":
		return fmt.Errorf("grpc-status %s%s", status, hint(req, res))
	case !called:
		return nil
	case status == "":
		return errors.New("not a gRPC response")
	case status == "12":
		return errors.New("the server does not implement the gRPC health service (grpc-status 12)")
	case status == "5":
		return errors.New("unknown service (grpc-status 5)")
	case status != "0":
		return fmt.Errorf("grpc-status %s: %s", status, message)
	}
	// After the 5-byte message prefix, a HealthCheckResponse has the status as field 1. The value 1
	// is SERVING, and 0 is omitted.
	if len(body) < 5 || !bytes.Equal(body[5:], []byte{1 << 3, 1}) {
		return declinedError{errors.New("the server reports that it is not serving")}
	}
	return nil
}

// hint returns advice on probing gRPC servers if a plain HTTP probe got a gRPC response, or ""
// otherwise.
func hint(req *http.Request, res *http.Response) string {
	if req.URL.Path == healthPath || (res.Header.Get("Grpc-Status") == "" && !strings.HasPrefix(res.Header.Get("Content-Type"), "application/grpc")) {
		return ""
	}
	return "; check a gRPC server with " + healthPath
}
