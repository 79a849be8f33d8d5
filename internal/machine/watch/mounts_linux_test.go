package watch

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// delegateToMountNamespace runs the test in a child process that may mount files. It returns false in that child.
func delegateToMountNamespace(t *testing.T) bool {
	const marker = "ROOST_TEST_MOUNTS"
	if os.Getenv(marker) != "" {
		return false
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), marker+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}, GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}}
	out, err := cmd.CombinedOutput()
	if _, failed := errors.AsType[*exec.ExitError](err); failed {
		t.Fatalf("the child process failed:\n%s", out)
	}
	if err != nil || strings.Contains(string(out), "--- SKIP") {
		t.Skipf("cannot mount in a user namespace: %v\n%s", err, out)
	}
	return true
}

func TestMountOfASingleFileIsWatchedAndWaitsForItsWriter(t *testing.T) {
	t.Parallel()
	if delegateToMountNamespace(t) {
		return
	}
	source := filepath.Join(t.TempDir(), "f")
	file := filepath.Join(t.TempDir(), "f")
	write(t, source, "1")
	write(t, file, "")
	if err := syscall.Mount(source, file, "", syscall.MS_BIND, ""); err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { syscall.Unmount(file, syscall.MNT_DETACH) })
	w := New(quietLog())
	w.poll = never
	w.Track([]string{file})
	n := follow(t, w, file)
	write(t, source, "2")
	n.wait("2")
	wantRewritten(t, w, file, "a write to the source", true)

	writer, err := os.Create(source)
	if err != nil {
		t.Fatal(err)
	}
	writer.WriteString("3")
	if text, _ := w.Read(file, os.ReadFile, []byte("2"), false); string(text) != "2" {
		t.Errorf("Read during a write = %q, want the previous contents", text)
	}
	writer.Close()
	n.wait("3")
	if text, _ := w.Read(file, os.ReadFile, []byte("2"), false); string(text) != "3" {
		t.Errorf("Read after the close = %q, want the new contents", text)
	}
}
