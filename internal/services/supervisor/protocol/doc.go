// Package protocol defines the messages on the supervisor's unix socket, and implements the client.
//
// A message is one line of JSON, and may have listening sockets attached. The client sends a [Request]
// and receives a [Reply]. Two calls then keep the connection: "watch" continues with one [Event] per
// line, and "logs" with the service's raw output.
//
// The client and the supervisor may be different versions. Fields and calls may be added, but
// existing ones must keep their meaning. [Status] is also part of the state that a supervisor passes
// to its successor in an upgrade.
package protocol
