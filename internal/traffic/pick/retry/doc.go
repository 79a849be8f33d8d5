// Package retry decides whether a request gets another attempt.
//
// A [History] records the attempts of one request, and [History.Next] returns the next step and its reason. The
// rules are in next.go. Package pick chooses the node of each attempt, and asks the history which nodes to avoid.
//
// The table in docs/reference/failures.md states the rules for users, and a test checks each of its cells.
package retry
