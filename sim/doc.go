// Package sim plays whole clusters from one seed: many balancers, their nodes, stores, clients and operators, in virtual time,
// while processes crash and stop, networks split and lose, clocks differ, and backups are restored.
//
// What decides is the production code: control.World.Step, the stores' decisions about leases and publications, pick and census.
// What is around it are models: of gossip, of connections, of a database, of probes, of devices.
//
// The simulator is in the test files: run_test.go plays one history, and sim_test.go has the tests and their flags.
//
// Guarantee: the same seed gives the same history, step by step, on every machine, and Result.Digest tells it.
//
// Trap: a model may be kinder than the world. What it leaves out is not tested here: bytes on the wire, real databases, and
// time that a decision itself takes.
package sim
