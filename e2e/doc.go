// Package e2e runs Roost as its users do: the built program between real clients (curl, a browser, npm's ws, gRPC's
// interoperability client, h2spec, MQTT clients) and real servers (nginx, gRPC's server, MQTT brokers, this test binary
// started again as a node).
//
// Guarantee: everything runs on loopback, every program is ended by the test that started it and dies with the test
// binary, and every wait has a deadline. What needs a program or a right that is missing is skipped by name; where
// .ci/run has installed the programs (CI=true, Linux, root) a missing one is a failure. -short skips the whole package.
//
// Deadlines in tests only guard against hangs. Time budgets are checked by benchmarks that run the same scenarios on an
// idle machine: go test ./e2e -run '^$' -bench . -benchtime 1x -timeout 30m.
//
// Trap: testrun gives each test a process and a network namespace (docs/TESTING.md), so tests share built programs through
// shared, and download through online. The program is built once per run. ROOST_BIN=path tests that binary instead, for example a release.
// ROOST_E2E_LONG=1 gives clusters minutes without a store or a network, and 200 stopped leaders: an hour and -timeout 2h.
package e2e
