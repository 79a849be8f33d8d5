// Package serve assembles the other packages into a running balancer. The control loop publishes
// snapshots, the engine routes traffic by them, health checks report on nodes, a store saves
// operators' edits, and the admin API exposes the state. A running balancer can be modified by an
// operator's change, by a reload, or by an upgrade, which passes all sockets to a new process.
//
// Run returns only after every goroutine that it started has exited, and no accepted request is
// aborted before the drain deadline. Changes and reloads are atomic. A store failure blocks
// changes, but never traffic.
//
// Parts that only follow these stages, such as rate limits or certificates, are entries in one list
// of features; see feature.go.
//
// The assembled packages do not depend on each other, and code that connects two of them belongs
// here. Any code that changes the served state must first take changeLock. Announcements are the
// exception; see configure.go.
//
// # An operator's change
//
//  1. Package admin calls [Balancer.Change], optionally with the revision that the operator last
//     saw.
//  2. [intent.Apply] returns the new edits or an error. Package ledger saves the edits, control
//     publishes a snapshot, and the new tables are stored.
//  3. Only then does the operator get a response, so an acknowledged change survives a crash.
//
// # A reload
//
// SIGHUP, the API or a changed file triggers a reload. Startup is a reload from an empty state.
//
//  1. Package config reads all files and reports all errors. A change to a setting that needs a
//     restart is an error too.
//  2. [listen.MakePlan] compares sockets by address. A socket whose address remains is kept,
//     whatever else changes.
//  3. New sockets, certificates and logs are opened. If one fails, all of them are closed again, and
//     nothing changes.
//  4. The announced services are added, and control publishes the snapshot. New listeners then start
//     accepting. Removed ones stop accepting, and let their connections finish.
//
// In an upgrade, a new process does the same with duplicates of all sockets. When it is ready, the
// old process stops accepting, and serves its remaining connections until they end.
//
// # An announced service
//
//  1. Package agent announces the service to all members by gossip, and control stores the
//     announcements of each member.
//  2. Package announced extends the current configuration: package announcements applies the rules and
//     resolves conflicts, and package config validates the service and adds its route and pool.
//  3. The result goes to control, with the service's nodes as listings; see configure.go.
//
// # While the store is unavailable
//
// Traffic continues with the current tables, and nodes can still fail and recover. Operators'
// changes are rejected, because they could not be saved. A balancer with its own store still builds
// new tables, and saves them later. With a shared store the lease cannot be renewed, so there is no
// leader and no table changes; a new pool gets a temporary local table.
//
// A balancer that starts during the outage uses its copy of the store (package mirror). Without a
// copy, it waits and refuses clients; see [AwaitStore].
package serve
