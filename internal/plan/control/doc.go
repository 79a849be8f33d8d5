// Package control is the control plane. From the configuration, edits, listings, health checks and
// request outcomes it computes tables, node health and weights, and publishes them as snapshots.
// The balancers of a cluster agree on the tables and on which nodes are dead. A standalone balancer
// follows the same rules.
//
// World holds the logic and Loop drives it. World.Step is deterministic: it uses no clock, I/O or
// goroutines, so tests can replay whole histories. The goroutine in Loop.Run owns the World, and
// all others send it events.
//
// A snapshot is published only when something has changed, and shares its unchanged parts with the
// previous one. Its Seq and the epochs of its tables never decrease. A node keeps the same live
// counters across snapshots and configurations for as long as they count any request or connection.
//
// The leader builds the tables for all balancers. A change to the nodes in another balancer's
// configuration therefore takes effect only after the leader has received it and sent new tables.
//
// # Where to start
//
// Three files begin with a list of their functions in call order: manifest.go for a new table,
// deaths.go for a node that fails, and moves.go for groups that move. Before tables are planned,
// newest.go selects the newest listing of each registry, and own_listeners.go removes the balancers'
// own addresses from it. voters.go keeps the list of voters, and seat.go decides who casts each
// vote.
//
// # From a check to the snapshot
//
// nodeHealth (node_health.go) owns all that is known about a node's health. Every result takes the same way through it:
//
//	a check: judgeProbe        the requests of a tick: judgeTraffic
//	          │                          │
//	          └────────────┬─────────────┘
//	                       ▼
//	1. findings     package health: may the node get new requests?
//	                package outage: how has it failed, and does its silence count?
//	                       │ applyHealth
//	                       ▼
//	2. report       reached, silent or refused ───────────────▶ the peers
//	                       │ agreeOnDeath ◀──────────────────── their reports
//	                       ▼
//	3. agreement    a relay, or a failure for all balancers
//	                package outage: does the node keep its sessions, rooms and connections?
//	                       │ checkView
//	                       ▼
//	   buildView    the node's core.NodeView, which publishDue puts into the next snapshot
//
// Package outlier adds only a share, which buildView reads; see outliers.go.
//
// # States of a failed node
//
// Several states mean roughly "dead". They differ in who decides, and in their effect. A failure
// usually passes through them in this order:
//
//   - [core.Live.BackoffUntil] is set by the data path when a connection to the node fails, before
//     this package can react. This balancer avoids the node for a second, or for the pool's
//     hold_for if that is longer. Requests for keys that the node owns wait.
//   - [core.Degraded] means that a health check has failed here, but fewer than "fall" in a row.
//     The node's share is halved.
//   - [core.Unhealthy] means that "fall" checks have failed here, or that the node was ejected
//     after a failed connection or a burst of errors. This balancer sends it nothing new, unless no
//     node is healthy. Keys that it owns do not move yet.
//   - [Silent] and [Refused] are what a balancer reports to its peers about an unhealthy node,
//     unless the node was ejected only for error responses.
//   - A reported node is one that any balancer reports in that way. All balancers then check it, and
//     one that reaches it can relay for the others.
//   - Impaired, in [moves.Node], marks a node that is degraded, unhealthy, reported or no longer
//     listed. The planner does not choose it as a destination for groups.
//   - Unhealthy, in [moves.Node], marks a node whose failure is agreed, but which still serves its
//     connections or is within the grace time. It keeps its groups, and gets no new ones.
//   - Dead, in [core.Liveness], is an agreed death; see agreeOnDeath. The keys that the node owns
//     move to their next homes.
//   - [core.Live.Lost] is set when a dead node has also stopped answering health checks and sending
//     data; see endLostConns. Its tunnels and unfinished responses are aborted.
//
// A suspect node passes its health checks but serves its keys badly.
// It only gets a smaller share; see package outlier.
//
// Two flags of [core.NodeView] are not failures. Cut means that an operator took the node down or
// that its drain deadline has passed: long connections are closed gracefully, and other requests
// finish. Unannounced means that the table still has the node, but no agent or registry lists it:
// it gets no new traffic even if no node is healthy, and open connections stay. If its groups wait
// for its return, the table keeps it for their grace; see awaited.go.
//
// # A group that moves
//
//  1. Each loop of the engine scans its long connections, and package conncount counts them by slot.
//     Balancers exchange these counts by gossip.
//  2. The leader gets the next step from package moves, and [place.Move] builds the next table,
//     which takes effect like any other.
//  3. The engines find the connections that are no longer on the owner of their key, and close each
//     between two messages, with a final message from package redirect.
//  4. The client reconnects. It waits if the new owner has reached its rate of new connections.
package control
