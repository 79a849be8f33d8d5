// Package tcpack reports whether the remote host of a TCP connection still acknowledges the data sent
// to it.
//
// A program that is waiting for a response cannot distinguish a slow server from an unreachable
// one. The kernel can, because a host acknowledges data promptly however busy its programs are, and
// even if its buffers are full.
//
// Data counts as unacknowledged once it has been sent at least three times, which takes at least
// 0.6 s, and longer on a path with high latency (RFC 6298). Twice is enough if the host is already
// suspected to be unreachable.
//
// Only Linux provides this information. On other systems all data counts as acknowledged, and
// callers must rely on timeouts.
//
// TCP_USER_TIMEOUT is no substitute. It closes the connection, which also fails requests that cannot be
// retried, and it fires when a node merely pauses reading a large body. Neither works through a local proxy
// that acknowledges data for the node.
package tcpack
