package probe

import (
	"io"
	"net/http"
	"testing"

	"roost/internal/core"
)

// grpcServer imitates the health service of grpc-go v1.85.0. The service named "sick" is not serving.
func grpcServer(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/grpc")
	if r.Method != http.MethodPost || r.Header.Get("Content-Type") != "application/grpc" || r.Header.Get("Te") != "trailers" {
		w.Header().Set("Grpc-Status", "3")
		w.WriteHeader(http.StatusUnsupportedMediaType)
		return
	}
	message, _ := io.ReadAll(r.Body)
	answer := map[string]string{"\x00\x00\x00\x00\x00": "\x08\x01", "\x00\x00\x00\x00\x06\x0a\x04sick": "\x08\x02", "\x00\x00\x00\x00\x03\x0a\x01?": ""}
	response, known := answer[string(message)]
	if r.URL.Path != "/grpc.health.v1.Health/Check" || r.URL.RawQuery != "" {
		w.Header().Set("Grpc-Status", "12")
		return
	}
	if !known {
		w.Header().Set("Grpc-Status", "5")
		w.Header().Set("Grpc-Message", "unknown service")
		return
	}
	w.Header().Set("Trailer", "Grpc-Status")
	w.Write(append([]byte{0, 0, 0, 0, byte(len(response))}, response...))
	w.Header().Set("Grpc-Status", "0")
}

func TestGRPCProbeUsesHealthService(t *testing.T) {
	grpc := serveHTTP(t, nil, nil, grpcServer, onlyHTTP2)
	older := serveHTTP(t, nil, nil, func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Grpc-Status", "12") }, onlyHTTP2)
	web := serveHTTP(t, nil, nil, func(w http.ResponseWriter, _ *http.Request) {}, onlyHTTP2)
	const path = "/grpc.health.v1.Health/Check"
	for _, c := range []struct{ addr, path, want string }{
		{grpc, path, "ok"},
		{grpc, path + "?service=sick", "POST " + path + "?service=sick: the server reports that it is not serving"},
		{grpc, path + "?service=%3f", "POST " + path + "?service=%3f: the server reports that it is not serving"},
		{grpc, path + "?service=other", "POST " + path + "?service=other: unknown service (grpc-status 5)"},
		{grpc, "/healthz", "GET /healthz: status 415, expected 200-299; check a gRPC server with " + path},
		{older, path, "POST " + path + ": the server does not implement the gRPC health service (grpc-status 12)"},
		{older, "/healthz", "GET /healthz: grpc-status 12; check a gRPC server with " + path},
		{web, path, "POST " + path + ": not a gRPC response"},
	} {
		for _, protocol := range []core.NodeProtocol{core.ProtocolAuto, core.ProtocolH2C} {
			tg := httpTarget(c.addr)
			tg.Settings.Path = c.path
			tg.Settings.Protocol = protocol
			if c.path == "/healthz" {
				tg.Settings.Protocol = core.ProtocolH2C
			}
			wantReason(t, tg, c.want)
		}
	}
}
