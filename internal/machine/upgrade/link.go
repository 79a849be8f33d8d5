package upgrade

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/core"
)

// Link connects an older process, which was replaced but still has connections, to the latest
// process. The older process reports its open connections, and the latest process sends the current
// state of the nodes. In an upgrade, a process passes its links on to its child, so every older
// process stays linked to the latest one even if the processes in between have exited.
//
// Messages are JSON, one per line. Except for placements, each message carries the full state, so a
// later message makes up for a lost one. Two consecutive releases exchange these messages, so
// a field changes only as docs/dev/formats.md describes.
type Link struct {
	conn    net.Conn
	lines   *bufio.Scanner
	sending sync.Mutex
	calls   calls

	answering sync.WaitGroup // awaited by the last Receive
	slots     chan struct{}  // limits answering
}

// Message is a message on a [Link].
type Message struct {
	// Open is sent by the older process.
	Open *Open `json:"open,omitempty"`
	// Older accompanies the first Open. It holds the last Open of each process older than the
	// sender, in the order of their links.
	Older []Open `json:"older,omitempty"`
	// NodeStates is sent by the latest process. It lists all nodes that are not in normal use.
	NodeStates *[]NodeState `json:"rules,omitempty"`

	// Placements accompanies NodeStates. It lists the pools with owners that have changed.
	Placements []Placement `json:"placements,omitempty"`

	// Call and Reply are sent by either process; see [Link.Call].
	Call  *Call `json:"call,omitempty"`
	Reply *Call `json:"reply,omitempty"`
}

// Open describes the connections and requests that a replaced process still has.
type Open struct {
	Listeners []OpenListener `json:"listeners,omitempty"`
	Nodes     []OpenNode     `json:"nodes,omitempty"`
	Pools     []OpenPool     `json:"pools,omitempty"`
	Census    []core.Census  `json:"census,omitempty"`
	Stays     bool           `json:"stays,omitempty"` // the process has received no signal to stop
}

// OpenPool is a pool for which an older process accepts placements.
type OpenPool struct {
	Pool   core.PoolID `json:"pool"`
	Owners bool        `json:"owners,omitempty"` // the pool has owners in the process's table
	Table  core.Digest `json:"table"`
	Stamp  int64       `json:"stamp,omitempty"` // stamp of the placement in effect
	Moved  uint64      `json:"moved,omitempty"` // connections that the process has moved to another node
}

// OpenListener is a listener whose clients are still connected.
type OpenListener struct {
	Name        string `json:"name"`
	Address     string `json:"address"`
	Connections int64  `json:"connections"`
}

// OpenNode is a node that still has requests or connections.
type OpenNode struct {
	Pool        core.PoolID `json:"pool"`
	Node        core.NodeID `json:"node"`
	Address     string      `json:"address"`
	InFlight    int64       `json:"in_flight,omitempty"`
	Connections int64       `json:"connections,omitempty"`
}

// NodeState is the state of a node as decided by the latest process.
type NodeState struct {
	Pool   core.PoolID `json:"pool"`
	Node   core.NodeID `json:"node"`
	Closed bool        `json:"closed,omitempty"` // the node gets no new traffic
	Cut    bool        `json:"cut,omitempty"`    // its remaining connections are closed
	CutAt  int64       `json:"cut_at,omitempty"` // when they will be closed, in Unix nanoseconds
	// Unhealthy means that this balancer finds the node unhealthy.
	Unhealthy bool `json:"dead,omitempty"`
	// Lost means that the node's machine is unreachable. The older process closes its connections
	// to the node, unless it still receives traffic from the node.
	Lost bool `json:"lost,omitempty"`
	// Agreed means that the balancers agree that the node has failed, so its keys have moved to
	// other nodes.
	Agreed  bool `json:"agreed,omitempty"`
	InGrace bool `json:"in_grace,omitempty"` // see core.NodeView
	Barred  bool `json:"barred,omitempty"`   // likewise
}

const (
	// maxLine is the maximum message size, enough for 60,000 nodes with long names.
	maxLine = 16 << 20
	// sendTimeout is the write timeout. The other process may not be reading because it is an old
	// version or is stopped.
	sendTimeout = time.Second
)

func newLink(c net.Conn) *Link {
	l := &Link{conn: c, lines: bufio.NewScanner(c), slots: make(chan struct{}, maxAnswering)}
	l.lines.Buffer(nil, maxLine)
	return l
}

// newLinkPair returns a new link and the file for the other process's end.
func newLinkPair() (ours *Link, theirs *os.File, err error) {
	syscall.ForkLock.RLock()
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(fds[0])
		syscall.CloseOnExec(fds[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, nil, fmt.Errorf("create socket pair: %w", err)
	}
	theirs = os.NewFile(uintptr(fds[1]), "link")
	if ours, err = linkOf(os.NewFile(uintptr(fds[0]), "link")); err != nil {
		theirs.Close()
	}
	return ours, theirs, err
}

// linkOf returns a link on the socket f, and closes f.
func linkOf(f *os.File) (*Link, error) {
	defer f.Close() // the connection has a duplicate
	c, err := net.FileConn(f)
	if err != nil {
		return nil, err
	}
	return newLink(c), nil
}

// duplicate duplicates our end for a child that takes over the link. It keeps the socket
// non-blocking, because duplicates share that mode.
func (l *Link) duplicate() (*os.File, error) {
	raw, err := l.conn.(syscall.Conn).SyscallConn()
	if err != nil {
		return nil, err
	}
	var fd int
	var derr error
	if err := raw.Control(func(s uintptr) { fd, derr = unix.FcntlInt(s, unix.F_DUPFD_CLOEXEC, 0) }); err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), "link"), derr
}

// Send sends m. It times out after a second, which may leave a truncated message on the link.
func (l *Link) Send(m Message) error {
	text, err := json.Marshal(m)
	if err != nil {
		panic(err) // marshaling these types cannot fail
	}
	l.sending.Lock()
	defer l.sending.Unlock()
	l.conn.SetWriteDeadline(time.Now().Add(sendTimeout))
	// The leading newline terminates any earlier truncated message.
	_, err = l.conn.Write(append(append([]byte{'\n'}, text...), '\n'))
	return err
}

// Receive waits for the next message, and handles calls and replies meanwhile. answer may be nil. An
// error means that the other process has exited.
func (l *Link) Receive(answer AnswerFunc) (Message, error) {
	for l.lines.Scan() {
		var m Message
		if json.Unmarshal(l.lines.Bytes(), &m) == nil && !l.handleCall(&m, answer) { // skip empty and truncated lines
			return m, nil
		}
	}
	l.calls.end()
	l.answering.Wait()
	return Message{}, errors.Join(errLinkEnded, l.lines.Err())
}

var errLinkEnded = errors.New("the other process has exited")

// Close closes our end of the link and unblocks Receive.
func (l *Link) Close() error { return l.conn.Close() }
