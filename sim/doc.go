// Package sim simulates whole clusters in virtual time: balancers, nodes, stores, clients and
// operators. During a run, processes crash and pause, networks partition and drop packets, clocks
// are skewed, and backups are restored.
//
// Production code makes all decisions: control.World.Step, the stores' logic for leases and
// publications, and packages pick and census. Gossip, connections, the database, health checks and
// devices are models.
//
// The simulator lives in the test files: run_test.go performs one run, and sim_test.go has the
// tests and their flags. A given seed produces the same run, step by step, on every machine, which
// Result.Digest can confirm.
//
// A model may be more forgiving than reality. The simulation does not cover wire formats, real
// databases, or the time that decisions take to compute.
package sim
