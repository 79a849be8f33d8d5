package difftest

import (
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
)

// Answer is the node's scripted response to one request.
type Answer struct {
	Early string // sent verbatim once the request head has arrived; "\N" is replaced by the request's number
	Text  string // sent once the whole request has arrived
	After After
}

// Complete reports whether a client that sends sent can find the end of this answer from its
// framing alone, taking it as the response to its first request.
func (a Answer) Complete(sent string) bool {
	all := messages(strictly(a.Early+a.Text), false, methodsOf(sent))
	return len(all) > 0 && all[len(all)-1].Whole && all[len(all)-1].Wrong == "" && !all[len(all)-1].interim()
}

// final returns the answer's final response, as a client that used the given method should parse
// it.
func (a Answer) final(method string) Message {
	for _, m := range messages(strictly(a.Early+a.Text), a.After == Ends, []string{method}) {
		if !m.interim() {
			return m
		}
	}
	return Message{}
}

// strictly rewrites a response in strictly valid form. Nodes may make unambiguous mistakes in a
// head, which a proxy corrects when forwarding: bare LF line endings, white space before a colon, a
// repeated framing field, or a framing field on a response that has no body.
func strictly(b string) string {
	if first, _, ok := strings.Cut(b, "\n"); ok && !strings.HasSuffix(first, "\r") {
		head, rest, ended := strings.Cut(b, "\n\n")
		if !ended || strings.Contains(head, "\r") {
			return b
		}
		b = strings.ReplaceAll(head, "\n", "\r\n") + "\r\n\r\n" + rest
	}
	head, rest, ended := strings.Cut(b, "\r\n\r\n")
	if !ended {
		return b
	}
	lines := strings.Split(head, "\r\n")
	m := Message{Start: lines[0]}
	empty := m.Status() < 200 || m.Status() == 204 || m.Status() == 304
	out := lines[:1:1]
	for _, l := range lines[1:] {
		name, value, colon := strings.Cut(l, ":")
		name = strings.TrimRight(name, " \t")
		if !colon || !token(name) {
			out = append(out, l)
			continue
		}
		frames := strings.EqualFold(name, "Content-Length") || strings.EqualFold(name, "Transfer-Encoding")
		if !frames {
			out = append(out, name+":"+value)
			continue
		}
		if empty {
			continue
		}
		for v := range strings.SplitSeq(strings.ToLower(value), ",") {
			l = strings.ToLower(name) + ": " + strings.Trim(v, " \t")
			if l != "transfer-encoding: identity" && !slices.Contains(out, l) {
				out = append(out, l)
			}
		}
	}
	if m.interim() {
		rest = strictly(rest)
	}
	return strings.Join(out, "\r\n") + "\r\n\r\n" + rest
}

// After is the node's action after it has responded.
type After uint8

const (
	Stays After = iota
	Ends
	Resets
)

// Node is a scripted server that records the requests that it parses.
type Node struct {
	Addr string
	ln   net.Listener

	mu        sync.Mutex // guards the fields below
	answers   []Answer
	got       []*Message
	responded []Answer            // the response to each request in got
	conns     map[string]net.Conn // keyed by remote address
	closing   bool                // end is waiting for the connections to close
	connAdded *sync.Cond          // signalled when a connection is added
	all       sync.WaitGroup      // counts the connection goroutines
}

// Listen starts a node on a loopback address. The caller must close it.
func Listen() (*Node, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("start a node: %w", err)
	}
	n := &Node{Addr: ln.Addr().String(), ln: ln, conns: map[string]net.Conn{}}
	n.connAdded = sync.NewCond(&n.mu)
	go n.accept() // exits when the listener is closed
	return n, nil
}

// Close stops the node.
func (n *Node) Close() {
	n.end()
	n.ln.Close()
}

func (n *Node) accept() {
	for {
		c, err := n.ln.Accept()
		if err != nil {
			return
		}
		n.mu.Lock()
		if n.closing { // the proxy dialed late, and would keep this connection idle
			n.mu.Unlock()
			c.Close()
			continue
		}
		n.conns[c.RemoteAddr().String()] = c
		n.all.Add(1)
		n.mu.Unlock()
		n.connAdded.Broadcast()
		go n.serve(c)
	}
}

// begin sets the responses for the next requests. Once they run out, the node sends a short default
// response.
func (n *Node) begin(answers []Answer) {
	n.mu.Lock()
	n.answers = answers
	n.got = nil
	n.responded = nil
	n.mu.Unlock()
}

// end closes all connections, and returns the requests received and the responses to them.
func (n *Node) end() (got, responded []Message) {
	// Dial once more to flush the accept queue, so that a pending connection is not attributed to
	// the next case.
	last, err := net.DialTimeout("tcp", n.Addr, ioTimeout)
	n.mu.Lock()
	if err == nil {
		defer last.Close()
		for n.conns[last.LocalAddr().String()] == nil {
			n.connAdded.Wait()
		}
	}
	n.closing = true
	for _, c := range n.conns {
		c.Close()
	}
	n.mu.Unlock()
	n.all.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.closing = false
	for i, m := range n.got {
		got = append(got, *m)
		responded = append(responded, n.responded[i].final(m.method()))
	}
	return got, responded
}

// recordRequest records a request whose head has arrived, and returns its response with the
// request's number filled in.
func (n *Node) recordRequest(m *Message) Answer {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.got = append(n.got, m)
	number := len(n.got)
	a := Answer{Text: "HTTP/1.1 200 OK\r\nNode: \\N\r\nContent-Length: 2\r\n\r\nok"}
	if number <= len(n.answers) {
		a = n.answers[number-1]
	}
	a.Early = strings.ReplaceAll(a.Early, "\\N", fmt.Sprint(number))
	a.Text = strings.ReplaceAll(a.Text, "\\N", fmt.Sprint(number))
	n.responded = append(n.responded, a)
	return a
}

func (n *Node) serve(c net.Conn) {
	defer n.all.Done()
	defer func() {
		c.Close()
		n.mu.Lock()
		if addr := c.RemoteAddr().String(); n.conns[addr] == c { // a new connection may have reused the port
			delete(n.conns, addr)
		}
		n.mu.Unlock()
	}()
	var b []byte
	var m *Message // the current request, once its head has arrived
	var a Answer
	tunnel := false
	in := make([]byte, 64<<10)
	for {
		for len(b) > 0 && !tunnel {
			var now Message
			size, head := now.read(string(b), false, false, "")
			if !head {
				break
			}
			first := m == nil
			if first {
				m = &Message{}
			}
			*m = now
			if first {
				a = n.recordRequest(m)
			}
			if m.Wrong != "" {
				return
			}
			if first {
				io.WriteString(c, a.Early)
			}
			if m.Whole {
				io.WriteString(c, a.Text)
			}
			if m.Whole && strings.HasPrefix(a.Early+a.Text, "HTTP/1.1 101") {
				tunnel = true
				m.Framing = "tunnel"
				m.Body = string(b[size:])
				break
			}
			if m.Whole || (a.Text == "" && a.Early != "") {
				switch a.After {
				case Resets:
					c.(*net.TCPConn).SetLinger(0)
					return
				case Ends:
					return
				}
			}
			if !m.Whole {
				break
			}
			b = b[size:]
			m = nil
		}
		k, err := c.Read(in)
		b = append(b, in[:k]...)
		if tunnel {
			m.Body += string(in[:k])
		}
		if err != nil {
			return
		}
	}
}
