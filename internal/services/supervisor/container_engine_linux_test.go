package supervisor

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestDaemonsThatCannotHandOverAListener(t *testing.T) {
	t.Parallel()
	root := &unix.Ucred{Pid: 7}
	rootless := &unix.Ucred{Pid: 7, Uid: 1000}
	hidden := &unix.Ucred{}
	for _, c := range []struct {
		daemon daemon
		user   int
		want   string
	}{
		{daemon{"23.0.0", "6.1.0", root}, 0, ""},
		{daemon{"dev", "6.1.0", rootless}, 1000, ""},
		{daemon{"20.10.24+dfsg1", "6.1.0", root}, 0, "older than version 23"},
		{daemon{"26.1.5", "6.1.0", root}, 1000, "another user"},
		{daemon{"26.1.5", "6.1.0", hidden}, 0, "not visible"},
		{daemon{"28.2.2", "6.10.14-linuxkit", rootless}, 1000, "virtual machine"},
	} {
		if got := c.daemon.obstacle(c.user, "6.1.0"); !strings.Contains(got, c.want) || (c.want == "" && got != "") {
			t.Errorf("obstacle of daemon %+v for user %d = %q, want a text with %q (none if that is empty)", c.daemon, c.user, got, c.want)
		}
	}
	for endpoint, want := range map[string]bool{"unix:///run/docker.sock": false, "tcp://127.0.0.1:2375": false, "tcp://localhost:2375": false,
		"tcp://192.0.2.1:2376": true, "ssh://me@build.example": true} {
		if isRemote(endpoint) != want {
			t.Errorf("isRemote(%q) = %v, want %v", endpoint, !want, want)
		}
	}
}

func TestLoopbackListenerInAContainerIsUnreachable(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	at := addressOf(ln.Addr())
	all := slices.DeleteFunc(listeners("/proc/self/net"), func(l netip.AddrPort) bool { return l != at })
	if err := checkListeners(all, at.Port(), false); err == nil || !strings.Contains(err.Error(), "only on "+at.String()) {
		t.Errorf("checkListeners in a container's own network = %v, want an error with \"only on %s\"", err, at)
	}
	if err := checkListeners(all, at.Port(), true); err != nil {
		t.Errorf("checkListeners in the host's network = %v, want nil", err)
	}
}
