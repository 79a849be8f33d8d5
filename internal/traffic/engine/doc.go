// Package engine is the proxy engine. It runs one event loop per core, on epoll or poll(2). Each
// loop owns its connections, so their state needs no locks, and a request allocates no memory.
// Package h1 parses requests, and package proxy decides how to handle them. An HTTP/2 stream is
// represented as a connection without a socket (h2_stream.go) and takes the same code path as
// HTTP/1.1.
//
// The packages below this one serve only the engine. Package kernel makes the system calls, buffer recycles memory,
// sockbuf sizes the buffers of sockets, and conncount counts long connections for the control plane. Packages
// enginetest and difftest drive the engine in tests.
//
// Start with engine.go, loop.go and http_exchange.go. Each event-driven file begins with a list of
// its functions in call order.
//
// Every accepted request gets either a node's response or a specific error. A truncated message
// never looks complete to either side. Every buffer, queue and wait is bounded, and an idle
// connection holds no buffer.
//
// epoll is edge-triggered, so it reports the bytes in a socket only once. Code that leaves bytes
// unread must leave canRead set and make sure that reading resumes, either by calling requeue or
// when a pending flush completes.
//
// The engine does not order a request's steps: advance performs those that proxy.Exchange.Next
// requires. docs/dev/architecture.md lists them.
//
// # How a tunnel ends
//
// Every established tunnel finishes in endTunnel, which writes the record and closes both
// connections, either gracefully or with a TCP reset. These functions lead there:
//
//   - endIfDone closes gracefully, when both sides have closed and all data is delivered.
//   - tunnelBroke and tunnelTimeout reset both sides after an I/O error, when a peer does not read,
//     or when a half-closed tunnel stays idle.
//   - moveTunnel waits for a message boundary and dismisses the client, because the key has another
//     owner or a tunnel without a key must leave its node. releaseTunnel does the same during
//     shutdown, when the key keeps its owner.
//   - dismiss sends the protocol's close or redirect message, and half-closes the client's side.
//     dismissNow resets the tunnel instead if a message is incomplete.
//   - evict resets the tunnels of a node that is lost. For a node that is cut, it starts a move if
//     the key has another owner, and then calls shutdownTunnel.
//   - endSilentConns resets the tunnels to a machine that acknowledges nothing.
//   - shutdownTunnel half-closes both sides, and resets them if they have not closed after cutGrace.
//   - abortTunnel resets at once: at the shutdown deadline, when a listener or loop is stopped, and
//     after a recovered panic.
//
// rejectTCP resets a raw connection that gets no node, before it has become a tunnel.
package engine
