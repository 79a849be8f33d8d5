package probe

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"roost"
)

// healthPath is gRPC's own way to ask a server whether it is well. A service may be named, as in ?service=shop.Cart; without
// one the whole server is meant. https://github.com/grpc/grpc/blob/master/doc/health-checking.md
const healthPath = "/grpc.health.v1.Health/Check"

// asksGRPC reports whether a target is probed by gRPC, which is always HTTP/2.
func asksGRPC(t *roost.Target) bool {
	path, _, _ := strings.Cut(t.Settings.Path, "?")
	return t.Settings.Kind == roost.HealthHTTP && path == healthPath
}

// makeHealthCall turns a request into a call of healthPath. Its message, a HealthCheckRequest, has the service as field 1.
func makeHealthCall(req *http.Request) {
	var message []byte
	if service := req.URL.Query().Get("service"); service != "" {
		message = append(binary.AppendUvarint([]byte{1<<3 | 2}, uint64(len(service))), service...)
	}
	body := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...) // 0: not compressed
	req.Method, req.URL.RawQuery = http.MethodPost, ""
	req.Header.Set("Content-Type", "application/grpc")
	req.Header.Set("Te", "trailers")
	req.Body, req.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
}

// checkHealthAnswer checks the answer to such a call. For another request it only looks for a gRPC error.
func checkHealthAnswer(req *http.Request, res *http.Response, body []byte) error {
	status, message := res.Header.Get("Grpc-Status"), res.Header.Get("Grpc-Message") // of a call that failed at once
	if status == "" {
		status, message = res.Trailer.Get("Grpc-Status"), res.Trailer.Get("Grpc-Message")
	}
	called := req.URL.Path == healthPath
	switch {
	case !called && status != "" && status != "0":
		return fmt.Errorf("grpc-status %s%s", status, hint(req, res))
	case !called:
		return nil
	case status == "":
		return errors.New("the answer is not gRPC's")
	case status == "12":
		return errors.New("the server does not have gRPC's health service (grpc-status 12)")
	case status == "5":
		return errors.New("the server does not know this service (grpc-status 5)")
	case status != "0":
		return fmt.Errorf("grpc-status %s: %s", status, message)
	}
	// A HealthCheckResponse has the status as field 1, behind the message's length. 1 is SERVING; 0 is left out.
	if len(body) < 5 || !bytes.Equal(body[5:], []byte{1 << 3, 1}) {
		return errors.New("the server says that it is not serving")
	}
	return nil
}

// hint says how to probe a gRPC server, when one did not understand the request.
func hint(req *http.Request, res *http.Response) string {
	if req.URL.Path == healthPath || res.Header.Get("Grpc-Status") == "" && !strings.HasPrefix(res.Header.Get("Content-Type"), "application/grpc") {
		return ""
	}
	return "; check a gRPC server with " + healthPath
}
