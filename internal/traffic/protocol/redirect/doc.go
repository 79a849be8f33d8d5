// Package redirect builds the messages that redirect a client to another node, and finds the
// message boundaries in a connection at which they can be inserted.
package redirect
