package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

// runAs runs a shell command as a user, and fails the test if the command fails.
func runAs(t *testing.T, user int, dir, line string) {
	t.Helper()
	cmd := exec.Command("sh", "-c", line)
	cmd.Dir, cmd.Env = dir, programEnvironment(dir)
	if c := startAs(t, cmd, user); c.wait(t, buildTime) != 0 {
		t.Fatalf("command %q failed as user %d", line, user)
	}
}

func programEnvironment(dir string) []string {
	return []string{usualPath + ":/usr/sbin", "HOME=" + dir, "XDG_RUNTIME_DIR=" + dir}
}

// nobody is the ID of an unprivileged user.
const nobody = 65534

// usualPath is a PATH that works for all users. Root's PATH may include programs that only root can read.
const usualPath = "PATH=/usr/local/bin:/usr/bin:/bin"

// startAs is like start, but runs the command as the given user.
func startAs(t *testing.T, cmd *exec.Cmd, user int) *child {
	t.Helper()
	if user != os.Geteuid() {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(user), Gid: uint32(user)}}
	}
	return start(t, cmd)
}

// worldReadableRoost returns a copy of the program under test that all users may run. A separate process makes the copy. If this one
// did, a concurrently started child could inherit the open file, and running it would fail with "text file busy".
func worldReadableRoost(t *testing.T) string {
	t.Helper()
	dir := shortDir(t)
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "roost")
	if _, errs, code := command(t, patience, "", program(t, "install"), "-m", "755", roostBinary(t), path); code != 0 {
		t.Fatalf("install the binary: exit code %d: %s", code, errs)
	}
	return path
}
