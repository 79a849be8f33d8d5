package e2e

import (
	"net"
	"os/exec"
	"testing"

	"roost/internal/testkit/porttest"
)

// startGRPCServer starts gRPC's interoperability server.
func startGRPCServer(t testing.TB, name string, args ...string) *process {
	t.Helper()
	server := tool(t, "server")
	addr := porttest.Free(t)
	_, port, _ := net.SplitHostPort(addr)
	p := &process{child: start(t, exec.Command(server, append(args, "-port", port)...)), name: name, addr: addr}
	p.listens(t, addr)
	return p
}
