// Package proxy decides how a request is handled: whether it is accepted, which node gets it, which
// bytes go to the node and to the client, and how failures are treated. It does no I/O; the engine
// does the reading and writing.
//
// Framing and hop-by-hop fields are never copied. They are regenerated from the parsed message (RFC
// 9110, 7.6; RFC 9112, 6). A keep-alive request needs no allocation.
//
// An Exchange points into the engine's buffer, which must not change between Accept and Finish.
package proxy
