// Package reactor is the proxy engine. It runs one event loop per core, on epoll or poll(2). Each
// loop owns its connections, so their state needs no locks, and a request allocates no memory.
// Package h1 parses requests, and package proxy decides how to handle them. An HTTP/2 stream is
// represented as a connection without a socket (h2_stream.go) and takes the same code path as
// HTTP/1.1.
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
package reactor
