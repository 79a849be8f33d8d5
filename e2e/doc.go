// Package e2e tests the built program end to end, between real clients (curl, a browser, npm's ws,
// gRPC's interoperability tests, h2spec, MQTT clients) and real servers (nginx, gRPC's server,
// MQTT brokers, and this test binary run as a node).
//
// Everything runs on loopback. Every program is stopped by the test that started it and dies with
// the test binary, and every wait has a deadline. A test that needs a missing program or privilege
// is skipped with a message that names it. Where .ci/run has installed the programs (CI=true,
// Linux, root), a missing program is a failure. -short skips the whole package.
//
// Deadlines in tests only guard against hangs. Time budgets are checked by benchmarks that run the
// same scenarios on an idle machine:
//
//	go test ./e2e -run '^$' -bench . -benchtime 1x -timeout 30m
//
// testrun gives each test its own process and network namespace (docs/TESTING.md), so tests must
// use the function shared to share built programs, and the function online to download. Roost is
// built once per run; set ROOST_BIN=path to test another binary, such as a release. With
// ROOST_E2E_LONG=1, clusters run for minutes without a store or a network, and 200 leaders are
// stopped. That takes an hour and needs -timeout 2h.
package e2e
