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

func (engine subject) TestPostOfAConversationGetsItsOwnConnection(t *testing.T) {
	t.Parallel()
	ended := make(chan error, 8)
	node := RawNode(t, func(c net.Conn, n int) {
		for br := bufio.NewReader(c); ; {
			req, err := http.ReadRequest(br)
			if err != nil {
				ended <- err
				return
			}
			io.Copy(io.Discard, req.Body)
			fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n%d", n)
		}
	})
	p := engine.start(t, func(s *Setup) { s.Pool.Keeps = core.KeepsConversations }, node)
	client := p.Dial()
	br := bufio.NewReader(client)
	for i, step := range []struct{ method, conn string }{{"GET", "1"}, {"POST", "2"}, {"POST", "3"}, {"GET", "1"}} {
		io.WriteString(client, CRLF(step.method+" /a HTTP/1.1", "Host: a", "Content-Length: 2")+"{}")
		if _, conn := ReadAnswer(t, br, step.method); conn != step.conn {
			t.Fatalf("request %d, a %s, used connection %s, want %s", i, step.method, conn, step.conn)
		}
		if step.method != "POST" {
			continue
		}
		select {
		case err := <-ended:
			if !errors.Is(err, syscall.ECONNRESET) {
				t.Errorf("the connection ended with %v, want a reset, which leaves no port in TIME_WAIT", err)
			}
		case <-time.After(waittest.HangTimeout):
			t.Fatal("the node connection of a POST stayed open, want it closed after the response")
		}
	}
}
