// Package difftest supports differential testing of HTTP proxies. A raw client sends bytes, a raw
// node responds from a script, and both record the messages that they parse. Two proxies with the
// same [Transcript] behave alike. If a node receives a request that the client did not send, the proxy
// allows request smuggling.
//
// The package parses messages strictly by RFC 9112 and shares no code with Roost's parser, so it
// serves as an independent reference.
//
// How much of an incomplete message gets through, such as a truncated request body or response,
// depends on timing. Comparisons of Meanings therefore use no more than the fact that it was there.
package difftest

import (
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// ioTimeout only guards against a hang. The operations normally take milliseconds.
const ioTimeout = 30 * time.Second

// Transcript holds the messages that the two sides of a proxy parsed for one client connection.
type Transcript struct {
	Sent      []Message // the client's requests, parsed strictly; the last may be invalid
	Got       []Message // requests that the node received, in the order in which their heads arrived
	Responses []Message // the node's response to each of Got
	Answers   []Message // responses that the client received; the last may be invalid or incomplete
	Reset     bool      // the client's connection was reset rather than closed
	Stuck     bool      // the connection was still open at the timeout
}

// Run plays a case through the proxy at addr, which must forward to n.
func Run(addr string, n *Node, c *Case) (Transcript, error) {
	n.begin(c.Answers)
	conn, err := net.DialTimeout("tcp", addr, ioTimeout)
	if err != nil {
		return Transcript{}, fmt.Errorf("connect to the proxy: %w", err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(ioTimeout))
	r := &receiver{methods: methodsOf(c.Sent())}
	r.more = sync.NewCond(&r.mu)
	over := make(chan struct{})
	go func() { // exits when the connection ends
		defer close(over)
		r.receive(conn)
	}()
	for _, s := range c.Steps {
		switch s.Do {
		case Send:
			_, err := io.WriteString(conn, s.Text) // the reader detects an early close
			if errors.Is(err, syscall.ECONNRESET) {
				r.wasReset() // the kernel reports a reset only once, so the reader will miss it
			}
		case Fence:
			if err := fence(addr); err != nil {
				return Transcript{}, err
			}
		case Await:
			r.await(s.N)
		}
	}
	sent := messages(c.Sent(), true, nil)
	if !c.HalfClose {
		r.awaitAll(c.expected(sent))
	}
	conn.(*net.TCPConn).CloseWrite()
	<-over
	got, responded := n.end()
	for i := range got {
		for j, f := range got[i].Fields {
			got[i].Fields[j] = strings.Replace(f, n.Addr, "node", 1)
		}
	}
	m := Transcript{Sent: sent, Got: got, Responses: responded, Answers: r.answers(true), Reset: r.reset, Stuck: r.stuck}
	return m, nil
}

// fence waits until a single-threaded proxy has read all bytes sent to it so far. Such a proxy
// reads input in order of arrival, so it is enough to wait for its response on a new connection.
func fence(addr string) error {
	conn, err := net.DialTimeout("tcp", addr, ioTimeout)
	if err != nil {
		return fmt.Errorf("connect to the proxy: %w", err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(ioTimeout))
	io.WriteString(conn, "?\r\n\r\n") // invalid, so no proxy forwards it
	conn.Read(make([]byte, 1))
	return nil
}

// receiver records the bytes that the client receives.
type receiver struct {
	methods []string // methods of the requests

	mu    sync.Mutex // guards the fields below
	more  *sync.Cond
	b     []byte
	over  bool
	reset bool
	stuck bool
}

func (r *receiver) receive(conn net.Conn) {
	for b := make([]byte, 64<<10); ; {
		n, err := conn.Read(b)
		r.mu.Lock()
		r.b = append(r.b, b[:n]...)
		if err != nil {
			var t net.Error
			r.over = true
			r.stuck = errors.As(err, &t) && t.Timeout()
			r.reset = r.reset || (err != io.EOF && !r.stuck)
		}
		r.mu.Unlock()
		r.more.Broadcast()
		if err != nil {
			return
		}
	}
}

func (r *receiver) wasReset() {
	r.mu.Lock()
	r.reset = true
	r.mu.Unlock()
}

// await waits for n complete responses, including interim ones, or for the connection to end.
func (r *receiver) await(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for !r.over && len(r.whole()) < n {
		r.more.Wait()
	}
}

// expected returns the number of responses to wait for before the client closes its side. sent
// holds the client's requests, parsed strictly.
func (c *Case) expected(sent []Message) (n int) {
	if c.AwaitAll && !c.Alone {
		return strings.Count(c.Sent(), " HTTP/1.")
	}
	for _, m := range sent {
		if m.Whole && m.Wrong == "" {
			n++
		}
	}
	return n
}

// awaitAll waits for n final responses, or for the connection to end.
func (r *receiver) awaitAll(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for !r.over {
		final := 0
		for _, m := range r.whole() {
			if m.Framing == "tunnel" {
				return
			}
			if !m.interim() {
				final++
			}
		}
		if final >= n {
			return
		}
		r.more.Wait()
	}
}

func (r *receiver) whole() []Message {
	all := r.answers(false)
	for i, m := range all {
		if !m.Whole && m.Framing != "tunnel" {
			return all[:i]
		}
	}
	return all
}

func (r *receiver) answers(over bool) []Message {
	return messages(string(r.b), over && !r.reset && !r.stuck, r.methods)
}

// methodsOf returns the methods of the requests in sent, whether or not the requests are valid.
func methodsOf(sent string) []string {
	methods := []string{}
	for _, m := range messages(sent, true, nil) {
		methods = append(methods, m.method())
	}
	return methods
}

// Exact returns a full description of m, except for dates.
func (m Transcript) Exact() string {
	var s strings.Builder
	for _, g := range m.Got {
		if g.Whole || g.Wrong != "" {
			fmt.Fprintf(&s, "node %s\n", g.exact())
		}
	}
	for i, a := range m.Answers {
		switch {
		case m.mayBeLostToReset(i):
			fmt.Fprintf(&s, "client %s, perhaps cut\n", a.Start)
		case a.Whole || a.Wrong != "":
			fmt.Fprintf(&s, "client %s\n", a.exact())
		default:
			fmt.Fprintf(&s, "client %s cut\n", a.Start)
		}
	}
	m.end(&s)
	return s.String()
}

// mayBeLostToReset reports whether the close-delimited response i may end in a reset although it is
// complete. This happens if the client sent more data after a request that closes the connection,
// because the kernel resets a closed socket that receives data.
func (m Transcript) mayBeLostToReset(i int) bool {
	final := 0
	for _, a := range m.Answers[:i] {
		if !a.interim() {
			final++
		}
	}
	return m.Answers[i].Framing == "close" && final < len(m.Sent)-1 && !m.Sent[final].persistent()
}

func (m Transcript) end(s *strings.Builder) {
	if m.Stuck {
		s.WriteString("still open\n")
	}
}

// Brief returns a short, human-readable summary of m.
func (m Transcript) Brief() string {
	var s strings.Builder
	for _, g := range m.Got {
		if g.Whole || g.Wrong != "" {
			fmt.Fprintf(&s, "node %s\n", g.brief())
		}
	}
	for _, a := range m.Answers {
		fmt.Fprintf(&s, "client %s\n", a.brief())
	}
	m.end(&s)
	return s.String()
}

// Common returns the part of m on which all correct proxies must agree: the requests that the node
// received, and the node's responses as the client received them. It omits how invalid input is
// rejected, because the status, if any, varies between proxies.
func (m Transcript) Common() string {
	var s strings.Builder
	for _, g := range m.Got {
		switch {
		case g.Wrong != "":
			fmt.Fprintf(&s, "node ambiguous\n")
		case g.Whole:
			fmt.Fprintf(&s, "node %s host=%s%s %s\n", g.asked(), g.Field("Host"), g.extensions(), quote(g.Body))
		}
	}
	for _, a := range m.Answers {
		if a.Whole && a.Field("Node") != "" && !a.interim() {
			fmt.Fprintf(&s, "client %d%s %s\n", a.Status(), a.extensions(), quote(a.Body))
		}
	}
	m.end(&s)
	return s.String()
}

// Violation describes a violation that no proxy may commit in any case, or returns "". A proxy must not
// forward an ambiguous message or give the node a request that the client did not send. It must not
// give the client an unparsable or unrequested response, or a truncated one that looks complete.
func (m Transcript) Violation() string {
	var asked []Message
	for _, s := range m.Sent {
		if s.Whole && s.Wrong == "" {
			asked = append(asked, s)
		}
	}
	next := 0
	for _, g := range m.Got {
		if g.Wrong != "" {
			return fmt.Sprintf("the node received an ambiguous request (%s): %q", g.Wrong, g.Start)
		}
		if !g.Whole {
			continue
		}
		// A request may be retried, or be rejected and never arrive, but the order is preserved.
		at := max(0, next-1)
		for at < len(asked) && !same(asked[at], g) {
			at++
		}
		if at == len(asked) {
			return fmt.Sprintf("the node parsed the request %s %s, which the client did not send", g.asked(), quote(g.Body))
		}
		next = at + 1
	}
	final := 0
	for _, a := range m.Answers {
		if a.Wrong != "" {
			return fmt.Sprintf("the client received an ambiguous response (%s): %q", a.Wrong, a.Start)
		}
		if !a.interim() {
			final++
		}
		if a.Whole && a.Field("Node") != "" && a.Framing != "tunnel" && !a.interim() && !m.responded(a) {
			return fmt.Sprintf("the client received a complete response that the node did not send: %s %s", a.Start, quote(a.Body))
		}
	}
	if final > len(m.Sent) {
		return fmt.Sprintf("%d responses to %d requests", final, len(m.Sent))
	}
	if m.Stuck {
		return "the connection did not end"
	}
	return ""
}

// responded reports whether the node really sent a response that has its Node field.
func (m Transcript) responded(a Message) bool {
	return slices.ContainsFunc(m.Responses, func(s Message) bool {
		return s.Whole && s.Field("Node") == a.Field("Node") && s.Body == a.Body
	})
}

// same reports whether got is the request that the client sent. Tunnel data is not compared,
// because it is not part of the request.
func same(asked, got Message) bool {
	return asked.asked() == got.asked() && (asked.Body == got.Body || got.Framing == "tunnel")
}

// quote formats a body for display. A long body is reduced to its start, length and checksum.
func quote(b string) string {
	if len(b) <= 80 {
		return strconv.Quote(b)
	}
	sum := uint32(2166136261) // FNV-1a
	for i := range len(b) {
		sum = (sum ^ uint32(b[i])) * 16777619
	}
	return fmt.Sprintf("%q and so on, %d bytes, sum %08x", b[:16], len(b), sum)
}
