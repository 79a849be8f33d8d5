// Package sockets tells from the kernel what the connections of a program do that accepts for itself, and wakes when one needs it.
//
// Guarantee: no rights are needed, except those of the user who started the program. Nothing is read or accepted, and no descriptor of
// the program is kept: its end closes its connections.
//
// Trap: a connection that came and went between two looks is only seen if the program closed it first, as HTTP/1.0 does.
package sockets

import (
	"net/netip"
	"time"
)

// Connections are those of a program's clients.
type Connections struct {
	Accepted   int       // by a program that has not closed them
	Unanswered int       // of them, those whose client spoke last
	Waiting    int       // in the queue of a listener
	Handshakes int       // there soon
	LastByte   time.Time // when one went either way, or a connection was made or closed; zero: the kernel does not say
	Latest     string    // the client of the most recently used connection, for people; "": unknown
	Uploaded   uint64    // bytes sent on the open connections that the program has made itself
}

// Waiter is a connection that no program has accepted yet.
type Waiter struct {
	Client, Local netip.AddrPort
	IPv4          bool          // it waits in an IPv4 socket, not in a dual-stack one
	For           time.Duration // since its handshake
}

// IsLocal reports whether a client that has connected to the address local is on this host.
func IsLocal(client, local netip.Addr) bool { return client.IsLoopback() || client == local }

// mostConnections is how many are looked at. Who has as many is neither silent nor about to stop.
const mostConnections = 20_000
