package e2e

import (
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"testing"
	"time"
)

// TestGRPCInteroperability runs gRPC's own test cases against gRPC's own server, through Roost.
func TestGRPCInteroperability(t *testing.T) {
	t.Parallel()
	t.Run("clear text", func(t *testing.T) {
		interoperate(t, serve(t, "--nodes", startGRPCServer(t, "n1").addr))
	})
	t.Run("TLS on both sides", func(t *testing.T) {
		issuer := newCA(t)
		front := issuer.issue(t, 7, "127.0.0.1")
		back := issuer.issue(t, 8, "app.internal")
		node := startGRPCServer(t, "n1", "-use_tls", "-tls_cert_file", back.cert, "-tls_key_file", back.key)
		b := serveConfig(t, 1, fmt.Sprintf(`
listeners: { web: { address: "127.0.0.1:0", tls: { certificates: [ { cert: %q, key: %q } ] } } }
pools: { app: { nodes: [ %q ], tls: { server_name: app.internal, ca: %q } } }
admin: { listen: "ADMIN" }
`, front.cert, front.key, node.addr, issuer.file))
		interoperate(t, b, issuer.file)
	})
}

func interoperate(t *testing.T, b *balancer, caFile ...string) {
	client := tool(t, "grpc-interop")
	cases := []string{"large_unary", "empty_unary", "client_streaming", "server_streaming", "ping_pong", "empty_stream",
		"timeout_on_sleeping_server", "cancel_after_begin", "cancel_after_first_response", "status_code_and_message",
		"special_status_message", "custom_metadata", "unimplemented_method", "unimplemented_service"}
	for _, name := range cases {
		t.Run(name, func(t *testing.T) {
			out, errs, code := command(t, time.Minute, "", client, append([]string{b.addr, name}, caFile...)...)
			if code != 0 {
				t.Errorf("gRPC interoperability case %s: exit code %d, want 0\n%s%s", name, code, out, errs)
			}
		})
	}
}

// TestLargeGRPCStreamsArriveIntact streams 128 MiB in both directions at once. The request has gRPC's content type, so it must reach the
// node over HTTP/2, and the trailers must return.
func TestLargeGRPCStreamsArriveIntact(t *testing.T) {
	t.Parallel()
	const size = 128 << 20
	addr := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Trailer", "Grpc-Status")
		w.Header().Set("Got-Proto", r.Proto)
		w.WriteHeader(http.StatusOK)
		w.(http.Flusher).Flush()
		if _, err := io.Copy(w, r.Body); err != nil {
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("Grpc-Status", "0")
	}))
	b := serve(t, "--nodes", addr)
	sent := &pattern{left: size, sum: crc32.New(castagnoli)}
	req, err := http.NewRequest(http.MethodPost, b.url("/large.Service/Both"), sent)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/grpc")
	req.Header.Set("Te", "trailers")
	resp, err := newClient(t, true).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	got := crc32.New(castagnoli)
	n, err := io.Copy(got, resp.Body)
	if err != nil || n != size || got.Sum32() != sent.sum.Sum32() {
		t.Errorf("the echo has %d bytes with CRC %x, error %v; want %d bytes with CRC %x", n, got.Sum32(), err, size, sent.sum.Sum32())
	}
	if status := resp.Trailer.Get("Grpc-Status"); status != "0" {
		t.Errorf("trailer grpc-status is %q, want 0", status)
	}
	if proto := resp.Header.Get("Got-Proto"); proto != "HTTP/2.0" {
		t.Errorf("the node received the request over %q, want HTTP/2.0", proto)
	}
}
