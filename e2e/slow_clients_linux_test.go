package e2e

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"roost/internal/testkit/porttest"
)

// sizedApp reads the body of a request for /N, and responds with N bytes and the body's length. Its send buffer is as
// small as on a real network.
const sizedApp = `import socket
def app(env, start):
    env["gunicorn.socket"].setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 64 << 10)
    body, size = env["wsgi.input"].read(int(env.get("CONTENT_LENGTH") or 0)), int(env["PATH_INFO"][1:])
    start("200 OK", [("Content-Length", str(size)), ("Received", str(len(body)))])
    return [bytes(size)]
`

func TestStalledClientsDoNotOccupyTheOnlyWorkerOfGunicorn(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	addr := porttest.Free(t)
	files(dir).write(t, "app.py", []byte(sizedApp))
	start(t, exec.Command(program(t, "gunicorn"), "--chdir", dir, "--timeout", "0", "--bind", addr, "app:app")).listens(t, addr)
	b := serveConfig(t, 1, fmt.Sprintf(`listeners: { web: { address: "127.0.0.1:0", limits: { body_timeout: 1h, send_timeout: 1h } } }
routes: [ { key: none } ]
pools: { app: { nodes: [ %q ], buffer_body: 1MiB } }
admin: { listen: ADMIN }
`, addr))

	const download, half = 2_000_000, 300_000
	chunk := fmt.Sprintf("%x\r\n%s\r\n", half, strings.Repeat("x", half))
	for _, c := range []struct {
		name, first, rest string
		sent, received    int
	}{
		{"download", fmt.Sprintf("GET /%d HTTP/1.1\r\nHost: h\r\n\r\n", download), "", 0, download},
		{"upload", "POST /0 HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n" + chunk, chunk + "0\r\n\r\n", 2 * half, 0},
	} {
		dialer := net.Dialer{Control: receive32KiB}
		conn, err := dialer.Dial("tcp", b.addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		io.WriteString(conn, c.first)
		in := bufio.NewReader(conn)
		if c.rest == "" {
			in.Peek(1) // the worker has begun
		}
		if status := statusOf(t, newClient(t, false), b.url("/2")); status != 200 {
			t.Fatalf("beside a stalled %s, another visitor got %d, want 200", c.name, status)
		}

		io.WriteString(conn, c.rest)
		resp, err := http.ReadResponse(in, nil)
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		n, err := io.Copy(io.Discard, resp.Body)
		if sent := resp.Header.Get("Received"); sent != fmt.Sprint(c.sent) || n != int64(c.received) || err != nil {
			t.Errorf("%s: the node read %s bytes, and the client %d with error %v; want %d and %d", c.name, sent, n, err, c.sent, c.received)
		}
	}
}
