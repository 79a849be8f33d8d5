package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// TestStalledStreamsDoNotBlockNewClients has 200 HTTP/2 connections open all their streams and read no response body. The balancer is
// limited to 1,024 descriptors.
func TestStalledStreamsDoNotBlockNewClients(t *testing.T) {
	t.Parallel()
	stallStreams(t)
}

func BenchmarkStalledStreams(b *testing.B) { benchmark(b, stallStreams) }

func stallStreams(t testing.TB) {
	const connections, container = 200, 256 << 20
	files := t.TempDir()
	if err := os.WriteFile(filepath.Join(files, "large"), make([]byte, 1<<20), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, node := range []struct{ protocol, listen string }{{"http1", ""}, {"h2c", "http2"}} {
		server := startNginxWith(t, fmt.Sprintf(`listen ADDRESS %s backlog=4096 sndbuf=64k; root %s; open_file_cache max=10; location /small { return 200; } location /healthz { return 200; }`,
			node.listen, files))
		admin := porttest.Free(t)
		config := filepath.Join(t.TempDir(), "roost.yaml")
		if err := os.WriteFile(config, fmt.Appendf(nil, `
listeners: { web: { address: "127.0.0.1:0" } }
pools: { files: { nodes: [ "n1=%s" ], protocol: %s, health: { probe: /healthz, interval: 500ms, fall: 10 } } }
admin: { listen: %q }
`, server.addr, node.protocol, admin), 0o600); err != nil {
			t.Fatal(err)
		}
		limited := fmt.Sprintf(`ulimit -n 1024 && GOMEMLIMIT=%d exec "$0" serve -c "$1"`, container/4*3) // the limit that Roost sets in such a container
		b := launchCommand(t, exec.Command("sh", "-c", limited, roostBinary(t), config), shortDir(t), admin)
		b.serving(t, 1)

		healthy := func() string {
			if n := b.nodeStatus(t, "n1"); n.Health != "healthy" {
				return fmt.Sprintf("%s: the node is %s, want healthy: %s", node.protocol, n.Health, n.Reason)
			}
			return ""
		}
		waittest.Until(t, healthy)

		var stalled sync.WaitGroup
		var conns []net.Conn
		for range connections {
			c, err := net.Dial("tcp", b.addr)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			conns = append(conns, c)
		}
		b.awaitConnections(t, connections)
		for _, c := range conns {
			stalled.Go(func() { openAndStall(t, c) })
		}
		stalled.Wait()

		healthChecks := func() int { return strings.Count(readText(t, server.log), "/healthz 200") }
		var slowest time.Duration
		statuses := map[int]int{}
		requests := 0
		before := healthChecks()
		waittest.Within(t, promptly, func() string {
			client := newClient(t, true)
			began := time.Now()
			statuses[statusOf(t, client, b.url("/small"))]++
			slowest = max(slowest, time.Since(began))
			client.CloseIdleConnections()
			requests++
			if requests < 10 || healthChecks() < before+4 {
				return "want 10 requests of new clients and 4 more health checks while the streams are stalled"
			}
			return healthy()
		})
		peak := b.memory(t, "VmHWM:")
		t.Logf("%s: new clients got %v; %d descriptors; at most %d MiB", node.protocol, statuses, descriptors(b), peak>>20)
		if statuses[http.StatusOK] != requests {
			t.Errorf("%s: statuses of new clients = %v, want only 200", node.protocol, statuses)
		}
		if peak > container {
			t.Errorf("%s: peak memory of the balancer = %d MiB, want at most %d", node.protocol, peak>>20, container>>20)
		}
		if n := b.nodeStatus(t, "n1"); n.ConnectFail+n.Broken+n.Errors > 0 {
			t.Errorf("%s: node status = %+v, want no failures counted for stalled clients", node.protocol, n)
		}
		measureTime(t, node.protocol+"-new-client", slowest, time.Second)
		b.kill()
		server.kill()
	}
}

// openAndStall opens 128 streams with a window of 0, and returns when each has a head or a reset.
func openAndStall(t testing.TB, c net.Conn) {
	const streams = 128
	c.SetDeadline(time.Now().Add(time.Minute))
	var block, out bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	frames := http2.NewFramer(&out, c)
	out.WriteString(http2.ClientPreface)
	frames.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize})
	for i := range uint32(streams) {
		for _, f := range [][2]string{{":method", "GET"}, {":scheme", "http"}, {":authority", "files"}, {":path", "/large"}} {
			encoder.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]})
		}
		frames.WriteHeaders(http2.HeadersFrameParam{StreamID: 2*i + 1, BlockFragment: block.Next(block.Len()), EndStream: true, EndHeaders: true})
	}
	io.Copy(c, &out)
	for answered := map[uint32]bool{}; len(answered) < streams; {
		f, err := frames.ReadFrame()
		if err != nil {
			t.Errorf("read a frame after %d of %d streams got a response: %v", len(answered), streams, err)
			return
		}
		if h := f.Header(); h.Type == http2.FrameHeaders || h.Type == http2.FrameRSTStream {
			answered[h.StreamID] = true
		}
	}
}
