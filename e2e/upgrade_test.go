package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// TestUpgradesDropNothing replaces a balancer under 500 WebSockets and 1,000 requests/s, and then once more while the first
// process still serves its WebSockets.
func TestUpgradesDropNothing(t *testing.T) {
	const sockets, rate = 500, 1000
	b, bin := installed(t, "--nodes", nodeList(lounges(t, 3)...))
	b.must(t, "nodes", "weight", "n1", "0.5")
	b.must(t, "keys", "pin", "/r/f1", "n2")
	homes := b.homes(t)
	c := gather(t, sockets, rate, b.url)
	c.load.begun(t, rate)

	install(t, roostBinary(t), bin)
	first := b.upgrade(t)
	c.join(t, 20)
	c.load.begun(t, 4*rate) // until the first process has closed its idle connections
	if s := b.status(t); !s.Ready || s.Revision != 2 || s.Pools[0].Pins != 1 || b.homes(t) != homes {
		t.Errorf("status after the upgrade = %+v, want ready, revision 2, 1 pin, and unchanged homes", s)
	}

	// An upgrade to a broken binary fails, and leaves the running process in place.
	if err := os.WriteFile(bin+".new", []byte("#!/bin/sh\necho no such library >&2\nexit 127\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(bin+".new", bin); err != nil {
		t.Fatal(err)
	}
	before := b.status(t).Started
	out, stderr, code := b.roost(t, "upgrade")
	if code != 1 || out != "" || !strings.Contains(stderr, "exit status 127") || !strings.Contains(stderr, "no such library") {
		t.Errorf("roost upgrade to a broken binary: exit code %d, want 1, with the binary's exit status and message on stderr only\n%s%s", code, out, stderr)
	}
	if s := b.status(t); !s.Started.Equal(before) {
		t.Errorf("start time after the failed upgrade = %v, want %v of the same process", s.Started, before)
	}
	b.must(t, "nodes", "weight", "n1", "2") // changes still work

	install(t, roostBinary(t), bin)
	second := b.upgrade(t)
	c.join(t, 20)
	c.load.begun(t, 4*rate)
	if s := b.status(t); s.Started.Equal(before) || s.Revision != 3 {
		t.Errorf("after the second upgrade: started %v, revision %v; want a new process and revision 3", s.Started, s.Revision)
	}
	for _, pid := range []int{b.cmd.Process.Pid, first.PID, second.PID} {
		if err := syscall.Kill(pid, 0); err != nil {
			t.Errorf("process %d exited although it still had WebSockets: %v", pid, err)
		}
	}
	if s := b.status(t); s.Listeners[0].Connections < 20 {
		t.Errorf("the newest process has %d connections, want at least 20", s.Listeners[0].Connections)
	}
	c.disperse(t)

	// The old processes exit when their last connection closes, and the newest keeps serving.
	b.awaitOld(t, 2)
	waittest.Until(t, func() string {
		if err := syscall.Kill(first.PID, 0); err == nil {
			return "the process from the first upgrade has not exited"
		}
		return ""
	})
	get(t, newClient(t, false), b.url("/after"))
	if err := syscall.Kill(second.PID, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if code := b.wait(t, patience); code != 0 { // also waits for the newest process, which inherited the output pipes
		t.Errorf("exit code of the first process = %d, want 0", code)
	}
	if _, err := os.Lstat(filepath.Join(b.state, "roost.sock")); !os.IsNotExist(err) {
		t.Errorf("Lstat of the admin socket after the last process exited: error %v, want that it does not exist", err)
	}
}

// TestAnUpgradedProcessEndsAtItsDeadline leaves a WebSocket open for longer than the old process may live.
func TestAnUpgradedProcessEndsAtItsDeadline(t *testing.T) {
	t.Parallel()
	b, _ := installed(t, "--nodes", newNode(t, lounge("n")), "--upgrade-drain", "1s")
	conn := dialRoom(t, b.url("/rooms/1"))
	defer conn.CloseNow()
	u := b.upgrade(t)
	closed := conn.CloseRead(t.Context())
	waittest.OnChangeWithin(t, promptly, func() (string, <-chan struct{}) {
		if closed.Err() == nil {
			return "the connection from before the upgrade is still open", closed.Done()
		}
		return "", nil
	})
	b.stderr.await(t, 1, "the message that the deadline aborted 1 connection", func(line string) bool {
		return strings.Contains(line, "deadline passed for connections from before the upgrade") && strings.Contains(line, "1 connections aborted")
	})
	get(t, newClient(t, false), b.url("/after"))
	syscall.Kill(u.PID, syscall.SIGTERM)
	b.wait(t, patience)
}

// TestSocketActivationServesQueuedConnections starts a balancer on its first connection, as systemd's socket activation does.
func TestSocketActivationServesQueuedConnections(t *testing.T) {
	t.Parallel()
	activate := program(t, "systemd-socket-activate")
	b := &balancer{addr: porttest.Free(t), admin: porttest.Free(t), state: shortDir(t)}
	socket := filepath.Join(b.state, "roost.sock")
	b.child = start(t, exec.Command(activate, "-l", b.addr, "-l", b.admin, "-l", socket, "-E", "STATE_DIRECTORY="+b.state,
		roostBinary(t), "serve", "--listen", b.addr, "--admin", b.admin, "--nodes", newNode(t, lounge("n"))))
	for _, addr := range []string{b.addr, b.admin, socket} {
		b.stderr.await(t, 1, "listening", func(line string) bool { return strings.HasPrefix(line, "Listening on "+addr) })
	}
	client := newClient(t, false)
	get(t, client, b.url("/first")) // waits in the socket's backlog until the balancer runs
	conn := dialRoom(t, b.url("/rooms/1"))
	defer conn.CloseNow()
	if lines, _, _ := b.stderr.from(0); strings.Contains(strings.Join(lines, "\n"), "inherited") {
		t.Errorf("the balancer did not use every inherited socket:\n%s", strings.Join(lines, "\n"))
	}
	for range 2 { // the second upgrade passes on sockets that were already handed over once
		b.upgrade(t)
		get(t, client, b.url("/after"))
	}
	conn.CloseNow()
	b.awaitOld(t, 2)
	b.must(t, "status") // the old processes must not have removed the admin socket
}
