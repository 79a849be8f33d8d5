// Package sockets tells from the kernel what the connections of a program do that accepts for itself, and wakes when one needs it.
//
// Guarantee: no rights are needed, but for Watch those of who started the program. Nothing is read or accepted, and no descriptor of
// the program is kept: its end closes its connections.
//
// Trap: a connection that came and went between two looks is only seen if the program closed it first, as HTTP/1.0 does.
package sockets

import "time"

// Connections are those of one local port.
type Connections struct {
	Accepted   int       // by a program that has not closed them
	Unanswered int       // of them, those whose client spoke last
	Waiting    int       // in the queue of a listener
	Handshakes int       // there soon
	LastByte   time.Time // when one went either way, or a connection was made or closed; zero: the kernel does not say
}

// mostConnections is how many are looked at. Who has as many is neither silent nor about to stop.
const mostConnections = 20_000
