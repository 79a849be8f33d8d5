package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/testkit/porttest"
)

// installed starts a balancer from a replaceable copy of the binary, and returns the path of the copy.
func installed(t testing.TB, args ...string) (b *balancer, bin string) {
	t.Helper()
	bin = filepath.Join(shortDir(t), "roost")
	install(t, roostBinary(t), bin)
	admin := porttest.Free(t)
	b = launchBinary(t, bin, 1, shortDir(t), admin, append([]string{"--admin", admin, "--listen", "127.0.0.1:0"}, args...)...)
	return b, bin
}

// upgrade runs roost upgrade, and kills the new process when the test ends.
func (b *balancer) upgrade(t testing.TB) api.Upgrade {
	t.Helper()
	var u api.Upgrade
	if err := json.Unmarshal([]byte(b.must(t, "upgrade", "-o", "json")), &u); err != nil || u.PID <= 0 || u.PID == b.cmd.Process.Pid {
		t.Fatalf("roost upgrade = %+v, %v; want the PID of a new process", u, err)
	}
	t.Cleanup(func() {
		// The PID may have been reused by now.
		if exe, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", u.PID)); err == nil && strings.Contains(filepath.Base(exe), "roost") {
			syscall.Kill(u.PID, syscall.SIGKILL)
		}
	})
	return u
}

// awaitOld waits until n processes that were upgraded have served their last connection.
func (b *balancer) awaitOld(t testing.TB, n int) {
	t.Helper()
	b.stderr.await(t, n, "the end of an old process", func(line string) bool {
		return strings.Contains(line, "the last connection from before the upgrade has ended")
	})
}
