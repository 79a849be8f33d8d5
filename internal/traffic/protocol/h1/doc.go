// Package h1 is a strict, incremental parser for the heads and bodies of HTTP/1.1 requests and
// responses (RFC 9110, RFC 9112). It does no I/O, reads no clock, and does not allocate in the
// steady state.
//
// The result does not depend on how the input is split. Ambiguous messages are rejected, because a
// proxy and a node that interpret one message differently allow request smuggling.
//
// A Head holds offsets rather than text, so it is meaningful only together with the bytes that were
// parsed.
package h1
