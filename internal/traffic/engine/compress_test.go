package engine

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/klauspost/compress/zstd"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
	"roost/internal/traffic/engine/enginetest"
)

var compressSeeds = flag.Int("compress-seeds", 60, "how many seeds TestCompressedBodySurvivesAnySplit runs for each pair of protocols")

// compressing is an engine on real sockets whose listener compresses.
type compressing struct {
	*enginetest.Proxy
	engine *testEngine
}

func startCompressing(t *testing.T, change func(*enginetest.Setup), node string) *compressing {
	t.Helper()
	p := enginetest.Start(t, open, func(s *enginetest.Setup) {
		s.Listener.Compress = true
		if change != nil {
			change(s)
		}
	}, node)
	return &compressing{p, p.Engine.(*testEngine)}
}

// rawClient returns a client that leaves bodies encoded.
func rawClient(t *testing.T, http2 bool) *http.Client {
	transport := &http.Transport{DisableCompression: true, Protocols: new(http.Protocols)}
	transport.Protocols.SetHTTP1(!http2)
	transport.Protocols.SetUnencryptedHTTP2(http2)
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: waittest.HangTimeout}
}

func (p *compressing) get(ctx context.Context, c *http.Client, path, coding string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, "GET", "http://"+p.Addr+path, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept-Encoding", coding)
	return c.Do(req)
}

// decoder returns a reader that decodes body according to its content coding.
func decoder(coding string, body io.Reader) (io.Reader, error) {
	switch coding {
	case "gzip":
		return gzip.NewReader(body)
	case "zstd":
		return zstd.NewReader(body, zstd.WithDecoderConcurrency(1)) // so it has no goroutine to close
	}
	return body, nil
}

func readDecoded(coding string, body io.Reader) ([]byte, error) {
	r, err := decoder(coding, body)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(r)
}

// records returns JSON that compresses to about a third.
func records(seed uint64, size int) []byte {
	r := rand.New(rand.NewPCG(seed, 0))
	var b []byte
	for len(b) < size {
		b = fmt.Appendf(b, `{"id":%d,"token":"%x"},`, len(b), r.Uint32())
	}
	return b[:size]
}

func TestCompressionEditsOrSkipsResponses(t *testing.T) {
	t.Parallel()
	body := string(records(1, 3000))
	const ok, json, tag, gz = "200 OK", "|Content-Type: application/json", `|ETag: "v1"`, "GET / HTTP/1.1|Accept-Encoding: gzip"
	const sized, chunked = "|Content-Length: 3000", "|Transfer-Encoding: chunked"
	chunks := "bb8\r\n" + body + "\r\n0\r\n"
	for name, c := range map[string]struct{ request, head, body, want string }{
		"compressed":                   {gz, ok + json + tag + sized + "|Accept-Ranges: bytes", body, `200 gzip Accept-Encoding "v1-roost-gzip"`},
		"error page":                   {gz, "500 Oops" + json + sized, body, "500 gzip Accept-Encoding"},
		"not accepted":                 {"GET / HTTP/1.1", ok + json + tag + sized + "|Accept-Ranges: bytes", body, `200 Accept-Encoding "v1" bytes 3000`},
		"HEAD":                         {"HEAD / HTTP/1.1|Accept-Encoding: gzip", ok + json + tag + sized, "", `200 Accept-Encoding "v1" 3000`},
		"HTTP/1.0":                     {"GET / HTTP/1.0|Accept-Encoding: gzip", ok + json + sized, body, "200 Accept-Encoding 3000"},
		"range":                        {gz + "|Range: bytes=0-2999", "206 Partial" + json + tag + sized + "|Content-Range: bytes 0-2999/9000", body, `206 Accept-Encoding "v1" 3000`},
		"range of an old version":      {gz + `|Range: bytes=5-|If-Range: W/"v1"`, ok + json + tag + sized, body, `200 Accept-Encoding "v1" 3000`},
		"small":                        {gz, ok + json + "|Content-Length: 1023", body[:1023], "200 1023"},
		"small in chunks":              {gz, ok + json + chunked, "2\r\n" + body[:2] + "\r\n0\r\n\r\n", "200"},
		"close-delimited":              {gz, ok + json, body, "200 Accept-Encoding"},
		"no content":                   {gz, "204 No Content" + json, "", "204"},
		"digest":                       {gz, ok + json + sized + "|Content-Digest: x", body, "200 3000"},
		"trailers":                     {gz, ok + json + chunked, chunks + "Server-Timing: db\r\nContent-Digest: x\r\n\r\n", "200 gzip Accept-Encoding map[Server-Timing:[db]]"},
		"route that is off":            {"GET /off HTTP/1.1|Accept-Encoding: gzip", ok + json + sized, body, "200 3000"},
		"no-transform by a rule":       {"GET /rule HTTP/1.1|Accept-Encoding: gzip", ok + json + sized, body, "200 3000"},
		"route's reply":                {"GET /reply HTTP/1.1|Accept-Encoding: zstd", "", body, "200 zstd Accept-Encoding"},
		"HEAD of a route's reply":      {"HEAD /reply HTTP/1.1|Accept-Encoding: zstd", "", "", "200 Accept-Encoding 3000"},
		"tie with a length":            {gz + ", zstd", ok + json + tag + sized, body, `200 zstd Accept-Encoding "v1-roost-zstd"`},
		"tie without a length":         {gz + ", zstd", ok + json + chunked, chunks + "\r\n", "200 gzip Accept-Encoding"},
		"304 for a compressed copy":    {gz + `, zstd|If-None-Match: "v0"|If-None-Match: "v1-roost-gzip"`, "304 Not Modified" + tag, "", `304 Accept-Encoding "v1-roost-gzip"`},
		"copy in another coding":       {gz + `|If-None-Match: "v1-roost-zstd"`, ok + json + tag + sized, body, `200 gzip Accept-Encoding "v1-roost-gzip"`},
		"304 for a weakened tag":       {gz + `|If-None-Match: W/"v1"`, "304 Not Modified" + tag + sized + "|Vary: Origin", "", `304 Origin Accept-Encoding W/"v1"`},
		"304 for a plain copy":         {gz + `|If-None-Match: "v1"`, "304 Not Modified" + tag, "", `304 Accept-Encoding "v1"`},
		"node that ignores weak ETags": {gz + `|If-None-Match: W/"v1"`, ok + json + tag + sized, body, `304 Accept-Encoding W/"v1"`},
		"weak ETag match before body":  {gz + `|If-None-Match: W/"v1"`, ok + json + tag + chunked, "", `304 Accept-Encoding W/"v1"`},
		"changed since the copy":       {gz + `|If-None-Match: W/"v0"`, ok + json + tag + sized, body, `200 gzip Accept-Encoding "v1-roost-gzip"`},
		"POST is not a revalidation":   {`POST / HTTP/1.1|Accept-Encoding: gzip|If-None-Match: W/"v1"`, ok + json + tag + sized, body, `200 gzip Accept-Encoding "v1-roost-gzip"`},
	} {
		t.Run(name, func(t *testing.T) {
			node := enginetest.RawNode(t, func(conn net.Conn, _ int) {
				conn.Read(make([]byte, 4096))
				io.WriteString(conn, enginetest.CRLF(strings.Split("HTTP/1.1 "+c.head+"|Connection: close", "|")...)+c.body)
				conn.Close()
			})
			request := strings.Split(c.request+"|Host: h", "|")
			method, target, _ := strings.Cut(request[0], " ")
			p := startCompressing(t, func(s *enginetest.Setup) {
				rt := &core.Route{Name: "r"}
				switch strings.Fields(target)[0] {
				case "/off":
					rt.Compress = core.OverrideOff
				case "/rule":
					rt.Headers.Response = []core.HeaderRule{{Name: "Cache-Control", Values: []core.Template{{Ops: []core.KeyOp{{From: core.FromLiteral, Name: "no-transform"}}}}}}
				case "/reply":
					s.Listener.Compress = false
					rt.Compress = core.OverrideOn
					rt.Reply = &core.Reply{Status: 200, Type: "application/json", Body: body}
				}
				s.Routes = []*core.Route{rt}
			}, node)
			conn, br := p.Send(enginetest.CRLF(request...))
			for i := range 2 { // the second response shows that the first was framed correctly
				res, sent := enginetest.ReadAnswer(t, br, method)
				got := []string{strconv.Itoa(res.StatusCode)}
				for _, field := range []string{"Content-Encoding", "Vary", "Etag", "Accept-Ranges", "Content-Length"} {
					got = append(got, res.Header[field]...)
				}
				if res.Trailer != nil {
					got = append(got, fmt.Sprint(res.Trailer))
				}
				if got := strings.Join(got, " "); got != c.want {
					t.Errorf("status and fields of response %d:\ngot  %s\nwant %s", i+1, got, c.want)
				}
				coding := res.Header.Get("Content-Encoding")
				if content, err := readDecoded(coding, strings.NewReader(sent)); err != nil || !strings.HasPrefix(body, string(content)) || (coding != "" && len(content) != len(body)) {
					t.Errorf("decoding the body as %q: %d bytes, error %v; want the node's content, all %d bytes if compressed", coding, len(content), err, len(body))
				}
				if r := p.Wait(i + 1); int(r.Status) != res.StatusCode || r.BytesOut != int64(len(sent)) || r.Aborted {
					t.Errorf("record has status %d, BytesOut %d, aborted %t; want %d, %d, false", r.Status, r.BytesOut, r.Aborted, res.StatusCode, len(sent))
				}
				if res.Close {
					break
				} else if i == 0 {
					io.WriteString(conn, enginetest.CRLF(request...))
				}
			}
		})
	}
}

func TestConditionsReachTheNodeWithItsOwnTags(t *testing.T) {
	t.Parallel()
	node := enginetest.Node(t, func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.Header.Get(r.URL.Path[1:])) })
	on := startCompressing(t, nil, node)
	off := startCompressing(t, func(s *enginetest.Setup) { s.Listener.Compress = false }, node)
	const tag, gz, ranged = `"a-roost-gzip"`, "Accept-Encoding: gzip", "Range: bytes=5-"
	for _, c := range []struct {
		proxy                            *compressing
		method, other, name, value, want string
	}{
		{on, "PUT", gz, "If-Match", tag + `, "b-roost-zstd", "c-gzip", "d-roost-gzip2"`, `"a", "b", "c-gzip", "d-roost-gzip2"`},
		{on, "PUT", gz, "If-Match", "a-roost-gzip", "a"},
		{on, "PUT", gz, "If-None-Match", `"a-roost-zstd"`, `"a"`},
		{on, "MOVE", gz, "If", "(<urn:lock> [" + tag + "])", `(<urn:lock> ["a"])`},
		{on, "GET", gz, "If-None-Match", tag + `, "b-roost-zstd"`, `"a", "b-roost-zstd"`},
		{on, "GET", ranged, "If-Range", tag, tag},
		{on, "GET", ranged, "If-Match", tag, tag},
		{off, "PUT", gz, "If-Match", tag, `"a"`},
		{off, "GET", gz, "If-None-Match", tag, tag},
	} {
		_, br := c.proxy.Send(enginetest.CRLF(c.method+" /"+c.name+" HTTP/1.1", "Host: h", c.name+": "+c.value, c.other))
		if _, got := enginetest.ReadAnswer(t, br, c.method); got != c.want {
			t.Errorf("%s with %s and %s: %s (compression: %t): the node got %s, want %s", c.method, c.other, c.name, c.value, c.proxy == on, got, c.want)
		}
	}
}

func TestTruncatedCompressedResponseKeepsItsLastBytes(t *testing.T) {
	t.Parallel()
	for _, size := range []int{100, 3000, 300_000} {
		for _, ending := range []string{"", "invalid chunk\r\n"} {
			body := records(1, size)
			p := startCompressing(t, nil, enginetest.RawNode(t, func(conn net.Conn, _ int) {
				conn.Read(make([]byte, 4096))
				head := enginetest.CRLF("HTTP/1.1 200 OK", "Content-Type: text/plain", "Transfer-Encoding: chunked")
				fmt.Fprintf(conn, "%s%x\r\n%s\r\n%s", head, size, body, ending)
				conn.Close()
			}))
			for i, coding := range []string{"gzip", "zstd", "gzip", "zstd"} {
				res, err := p.get(t.Context(), rawClient(t, i >= 2), "/", coding)
				if err != nil {
					t.Fatal(err)
				}
				sent, err := io.ReadAll(res.Body)
				res.Body.Close()
				got, _ := readDecoded(coding, bytes.NewReader(sent))
				if aborted := p.Wait(i + 1).Aborted; err == nil || !aborted || !bytes.Equal(got, body) {
					t.Errorf("%s over %s, ending in %q: %d bytes, error %v, aborted %t; want %d bytes and an abort", coding, res.Proto, ending, len(got), err, aborted, size)
				}
			}
		}
	}
}

// splitCase is a random response, generated from a seed.
type splitCase struct {
	body    []byte
	coding  string
	sized   bool
	stopAt  int // the node dies or the client leaves after this many bytes
	dies    bool
	cancels bool
	random  *rand.Rand
}

func newSplitCase(seed uint64) *splitCase {
	r := rand.New(rand.NewPCG(seed, 1))
	c := &splitCase{body: records(seed, 1024+r.IntN(1<<(10+r.IntN(11)))), coding: []string{"gzip", "zstd"}[r.IntN(2)], sized: r.IntN(2) == 0, random: r}
	c.stopAt = r.IntN(len(c.body))
	switch r.IntN(5) {
	case 0:
		c.dies = true
	case 1:
		c.cancels = true
	}
	return c
}

// serve writes the body in random parts. After some of them it waits until the client has decoded all
// bytes so far, and so would hang if the engine held any.
func (c *splitCase) serve(w http.ResponseWriter, r *http.Request, decoded <-chan int) {
	w.Header().Set("Content-Type", "application/json")
	if c.sized {
		w.Header().Set("Content-Length", strconv.Itoa(len(c.body)))
	}
	end := len(c.body)
	if c.dies {
		end = c.stopAt
	}
	for at, seen := 0, 0; at < end; {
		n, _ := w.Write(c.body[at:min(end, at+1+c.random.IntN(1<<c.random.IntN(19)))])
		at += n
		if http.NewResponseController(w).Flush() != nil {
			return
		}
		// After the last byte, the connection may carry another request, which a wait would block.
		for waits := c.random.IntN(8) == 0 && at < len(c.body); waits && seen < at; {
			select {
			case seen = <-decoded:
			case <-r.Context().Done():
				return
			}
		}
	}
	if c.dies {
		http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	}
}

// check reads the response, and reports the number of decoded bytes after each read.
func (c *splitCase) check(res *http.Response, decoded chan int) error {
	defer res.Body.Close()
	if got := res.Header.Get("Content-Encoding"); got != c.coding {
		return fmt.Errorf("the coding is %q, want %s", got, c.coding)
	}
	var got []byte
	r, err := decoder(c.coding, res.Body)
	for buf := make([]byte, 32<<10); err == nil && !(c.cancels && len(got) >= c.stopAt); {
		var n int
		n, err = r.Read(buf)
		got = append(got, buf[:n]...)
		select {
		case <-decoded: // replace the last report
		default:
		}
		decoded <- len(got)
	}
	if !bytes.HasPrefix(c.body, got) {
		return errors.New("the decoded content differs from the node's body")
	}
	if c.cancels {
		return nil
	}
	_, framing := io.Copy(io.Discard, res.Body)
	if (c.dies && framing == nil) || (!c.dies && (err != io.EOF || framing != nil || len(got) < len(c.body))) {
		return fmt.Errorf("decoded %d of %d bytes, decoder error %v, framing error %v; want a framing error if the node died (%t), otherwise the whole body",
			len(got), len(c.body), err, framing, c.dies)
	}
	return nil
}

// The engine's harness also fails the test if a buffer or a connection leaks.
func TestCompressedBodySurvivesAnySplit(t *testing.T) {
	t.Parallel()
	for i, name := range []string{"HTTP1", "HTTP2 client", "HTTP2 node", "HTTP2"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			reports := make([]chan int, *compressSeeds)
			for n := range reports {
				reports[n] = make(chan int, 1)
			}
			seedOf := func(n int) uint64 { return uint64(4*n + i) }
			p := startCompressing(t, func(s *enginetest.Setup) {
				if i&2 != 0 {
					s.Pool.Protocol = core.ProtocolH2C
				}
			}, enginetest.Node(t, func(w http.ResponseWriter, r *http.Request) {
				n, _ := strconv.Atoi(r.URL.Path[1:])
				newSplitCase(seedOf(n)).serve(w, r, reports[n])
			}))
			client := rawClient(t, i&1 != 0)
			const together = 6
			var clients sync.WaitGroup
			for first := range together {
				clients.Go(func() {
					for n := first; n < len(reports); n += together {
						c := newSplitCase(seedOf(n))
						res, err := p.get(t.Context(), client, fmt.Sprint("/", n), c.coding)
						if err != nil && c.dies {
							continue // the reset has overtaken the head
						}
						if err == nil {
							err = c.check(res, reports[n])
						}
						if err != nil {
							t.Errorf("seed %d: %v", seedOf(n), err)
						}
					}
				})
			}
			clients.Wait()
		})
	}
}
