package engine_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
	. "roost/internal/traffic/engine/enginetest"
)

func (engine subject) TestConversationsReuseOnlyConnectionsThatLlamaCppKeeps(t *testing.T) {
	t.Parallel()
	ended := make(chan error, 64)
	node := RawNode(t, func(c net.Conn, n int) {
		for br := bufio.NewReader(c); ; {
			req, err := http.ReadRequest(br)
			if err != nil {
				ended <- err
				return
			}
			io.Copy(io.Discard, req.Body)
			switch req.URL.Path {
			case "/stream":
				fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\n%03d\r\n0\r\n\r\n", n)
			case "/error":
				fmt.Fprintf(c, "HTTP/1.1 400 Bad Request\r\nContent-Length: 3\r\n\r\n%03d", n)
			default:
				fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n%03d", n)
			}
		}
	})
	p := engine.start(t, func(s *Setup) { s.Pool.Keeps = core.KeepsConversations }, node)
	client := p.Dial()
	br := bufio.NewReader(client)
	post := func(path string) (conn string) {
		io.WriteString(client, CRLF("POST "+path+" HTTP/1.1", "Host: a", "Content-Length: 2")+"{}")
		_, conn = ReadAnswer(t, br, "POST")
		return conn
	}
	awaitEnd := func(after string) error {
		select {
		case err := <-ended:
			return err
		case <-time.After(waittest.HangTimeout):
			t.Fatalf("the node connection stayed open after %s", after)
			return nil
		}
	}
	for _, path := range []string{"/stream", "/error"} {
		post(path)
		if err := awaitEnd(path); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("after %s, the connection ended with %v, want a reset, which leaves no port in TIME_WAIT", path, err)
		}
	}
	var busy string
	waittest.For(t, "two short requests have shared a connection", func() bool {
		busy = post("/")
		return post("/") == busy
	})
	waittest.For(t, "a busy connection has made way for others", func() bool { return post("/") != busy })
}
