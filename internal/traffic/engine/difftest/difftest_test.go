package difftest

import (
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"
)

// careless starts a faulty proxy, which copies bytes without parsing them and turns a reset into a clean close.
func careless(t *testing.T, node string) string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	t.Cleanup(func() { ln.Close(); all.Wait() })
	pass := func(to, from net.Conn) {
		io.Copy(to, from)
		to.(*net.TCPConn).CloseWrite()
	}
	all.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			n, err := net.Dial("tcp", node)
			if err != nil {
				c.Close()
				return
			}
			all.Go(func() {
				defer c.Close()
				defer n.Close()
				all.Go(func() { pass(n, c) })
				pass(c, n)
			})
		}
	})
	return ln.Addr().String()
}

func TestBugsOfCarelessProxyAreDetected(t *testing.T) {
	n, err := Listen()
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	addr := careless(t, n.Addr)
	cases, err := Corpus(`
## valid exchange
> GET /a HTTP/1.1
> Host: h
>

## ambiguous framing
> POST / HTTP/1.1
> Content-Length: 4
> Transfer-Encoding: chunked
>
> 0
>

## truncated response
~ alone
> GET / HTTP/1.1
>
< HTTP/1.1 200 OK
< Node: \N
<
<| half
~ resets

## extra response
> GET / HTTP/1.1
>
< HTTP/1.1 200 OK
< Content-Length: 0
<
< HTTP/1.1 200 OK
< Content-Length: 0
<
`)
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{"", "ambiguous request (a length beside a coding)", "complete response that the node did not send", "3 responses to 2 requests"} {
		m, err := Run(addr, n, cases[i])
		if err != nil {
			t.Fatal(err)
		}
		if got := m.Violation(); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: Violation() = %q, want %q\n%s", cases[i].Name, got, want, m.Brief())
		}
	}
}

func TestCorpusIsRewrittenWithObservedResults(t *testing.T) {
	const text = "# All.\n\n## one\n> GET / HTTP/1.1\n= old\n= older\n\n# More.\n\n## two\n>| \\{2*a\\r}\\x00\n! because\n"
	const want = "# All.\n\n## one\n> GET / HTTP/1.1\n= new\n\n# More.\n\n## two\n>| \\{2*a\\r}\\x00\n! because\n= b\n= c\n"
	if got := Rewrite(text, map[string]string{"one": "new\n", "two": "b\nc\n"}); got != want {
		t.Errorf("Rewrite = %q, want %q", got, want)
	}
	cases, err := Corpus(want)
	if err != nil {
		t.Fatal(err)
	}
	if c := cases[1]; c.Sent() != "a\ra\r\x00"+after || c.Differs != "because" || c.Want != "b\nc\n" {
		t.Errorf("second case: Sent() = %q, Differs = %q, Want = %q; want %q, %q, %q", c.Sent(), c.Differs, c.Want, "a\ra\r\x00"+after, "because", "b\nc\n")
	}
	for _, wrong := range []string{"> before a case\n", "## a\n~ nonsense\n", "## a\n? b\n", "## a\n> \\{x*y}\n"} {
		if _, err := Corpus(wrong); err == nil || !strings.Contains(err.Error(), "line ") {
			t.Errorf("Corpus(%q) = %v, want an error with a line number", wrong, err)
		}
	}
}

// A proxy may dial while a case ends, and then leave the connection idle.
func TestEndDoesNotWaitForLateConnections(t *testing.T) {
	n, err := Listen()
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	var ending sync.WaitGroup
	defer ending.Wait()
	n.all.Add(1) // keeps end waiting
	defer n.all.Done()
	for _, name := range []string{"early", "late"} {
		c, err := net.Dial("tcp", n.Addr)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if name == "early" {
			ending.Go(func() { n.end() })
		}
		c.SetReadDeadline(time.Now().Add(ioTimeout))
		if _, err := c.Read(make([]byte, 1)); err != io.EOF {
			t.Fatalf("Read on the %s connection: %v, want EOF", name, err)
		}
	}
}
