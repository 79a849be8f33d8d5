package e2e

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
)

// clusterProgram binds its port through the cluster module of node.js, which Roost must know before it starts the program.
const clusterProgram = `
const cluster = require("cluster")
if (cluster.isPrimary) cluster.fork()
else require("http").createServer((request, response) => response.end()).listen(3000, "127.0.0.1")`

// runClusterProgram runs clusterProgram as a service until it has served a request, and returns how often it was started. A
// script starts it, so only NAME.traits can reveal the module in advance.
func runClusterProgram(t *testing.T, m *member) (starts int) {
	dir := files(t.TempDir())
	dir.write(t, "server.js", []byte(clusterProgram))
	dir.write(t, "start", fmt.Appendf(nil, "echo >> starts; exec %q server.js", program(t, "node")))
	m.config = strings.Replace(storedConfig, `address: "%[1]s"`, `address: "%[1]s", service: shop`, 1)
	m.more = fmt.Sprintf("services: { shop: { command: [ sh, start ], working_dir: %q, port: 3000 } }", dir)
	m.begin(t)
	t.Cleanup(func() { // its supervisor would survive SIGKILL
		m.cmd.Process.Signal(syscall.SIGTERM)
		m.wait(t, patience)
	})
	awaitLine(t, m.child, "admin listening")
	get(t, freshClientOf(t, m), "http://shop/")
	m.stopCleanly(t)
	return len(readText(t, string(dir), "starts"))
}

func fillTraits(t *testing.T, f *fixture) {
	m := newStoredMember(t, "")
	if starts := runClusterProgram(t, m); starts != 2 {
		t.Fatalf("without stored traits, the program was started %d times, want twice", starts)
	}
	f.keepState(t, m.state)
}

func checkTraits(t *testing.T, f *fixture) {
	m := newStoredMember(t, "")
	f.restoreState(t, m.state)
	if starts := runClusterProgram(t, m); starts != 1 {
		t.Errorf("the program was started %d times, want once", starts)
	}
}
