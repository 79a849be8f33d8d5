// Package reactor is the engine: event loops, one for each core, on epoll or on poll(2). A loop owns its connections, so
// nothing of them is shared or locked, and a request allocates nothing. Package proxy decides what happens to a
// request, and h1 parses it. A stream of HTTP/2 is a connection without a socket (h2_stream.go), and goes the same way.
//
// Read engine.go, loop.go and http_exchange.go first. Each file that is driven by events begins with the order of its calls.
//
// Guarantee: every accepted request gets a response, from a node or a precise error; what broke off never looks
// complete to either side; every buffer, queue and wait has a limit; an idle connection holds no buffer.
//
// Trap: epoll is edge-triggered, so it reports bytes in a socket only once. Code that leaves some there must leave
// canRead set, and make sure that somebody comes back: requeue, or the flush that it waits for.
package reactor
