// Package moves decides which groups of long connections move to another node next. Its inputs are
// the current table, the balancers' connection counts, and its History. It stores no plan: every
// balancer observes the same state, so any of them can take the next step.
//
// Groups move as a whole, and pinned groups never move. On average, no node receives connections
// faster than the configured rate. The planner is deterministic.
//
// Unless MoveSettings.WhenIdle is set, a key that has only requests and no long connections counts
// as an absent group.
//
// [Planner.Observe] updates the nodes (nodes.go), the units that move together (units.go) and their owners
// (owners.go). [Planner.Next] then builds a step. Start with step.go, which leads to one file for each cause of a
// move: failure.go, drain.go, memory.go, returns.go and rebalance.go. Each begins with its rule, and pace.go has
// the limits that they share.
//
// Three files serve only operators: inventory.go lists the groups, small_moves.go reports their moves, and
// forecast.go plays a rebalance for its preview.
package moves
