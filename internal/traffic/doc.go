// Package traffic holds no code. Its subpackages are the data path: everything that runs for a request or a connection.
//
//	engine     the event loops, which own all sockets, buffers and timeouts
//	protocol   parsers and writers of wire formats
//	proxy      the steps of one exchange, and the headers that it forwards
//	route      which route a request matches, and its key
//	pick       which node gets an attempt, and whether there is another
//	auth       checks of a client's credentials
//	rate       rate limits
//	compress   compression of responses
//	observe    records of finished exchanges
//	mpsc       the queue that passes values from the loops to other goroutines
//
// The data path reads snapshots, and never imports the control plane.
package traffic
