//go:build amd64 || arm64

package launch

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

// bundle writes a runc bundle that runs the helper "serve" with this machine's libraries, in a network that has only lo.
// If socket is not empty, a seccomp filter sends notifications of bind and listen calls to it.
func bundle(t *testing.T, socket string) string {
	t.Helper()
	dir := t.TempDir()
	cmd := exec.Command("runc", "spec")
	cmd.Dir = dir
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("runc spec: %v\n%s", err, output)
	}
	binary, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join(dir, "config.json"))
	var spec map[string]any
	if err := errors.Join(err, json.Unmarshal(text, &spec), os.Mkdir(filepath.Join(dir, "rootfs"), 0o755)); err != nil {
		t.Fatal(err)
	}
	process := spec["process"].(map[string]any)
	process["terminal"], process["args"] = false, []string{"/server", "helper", "serve"}
	mounts := spec["mounts"].([]any)
	for from, to := range map[string]string{binary: "/server", "/lib": "/lib", "/lib64": "/lib64", "/usr": "/usr"} {
		if _, err := os.Stat(from); !errors.Is(err, fs.ErrNotExist) {
			mounts = append(mounts, map[string]any{"destination": to, "source": from, "type": "bind", "options": []string{"bind", "ro"}})
		}
	}
	spec["mounts"] = mounts
	if socket != "" {
		spec["linux"].(map[string]any)["seccomp"] = map[string]any{
			"defaultAction": "SCMP_ACT_ALLOW", "listenerPath": socket, "listenerMetadata": "shop",
			"syscalls": []any{map[string]any{"names": []string{"bind", "listen"}, "action": "SCMP_ACT_NOTIFY"}},
		}
	}
	if text, err = json.Marshal(spec); err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(dir, "config.json"), string(text))
	return dir
}

// runc returns a command that runs a bundle. The container is deleted when the test ends.
func runc(t *testing.T, bundle string) []string {
	id := fmt.Sprintf("roost-test-%d", time.Now().UnixNano())
	state := t.TempDir()
	t.Cleanup(func() {
		if output, err := exec.Command("runc", "--root", state, "delete", "--force", id).CombinedOutput(); err != nil {
			t.Errorf("runc delete: %v\n%s", err, output)
		}
	})
	return []string{"runc", "--root", state, "run", "--bundle", bundle, id}
}

func needRunc(t *testing.T) {
	t.Helper()
	need(t, "runc")
	if os.Geteuid() != 0 {
		t.Skip("runc needs root here")
	}
}

func TestContainerRuntimePassesSeccompDescriptor(t *testing.T) {
	needRunc(t)
	socket, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(t.TempDir(), "notify"), Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	listener := newListener(t, IPv6)
	waiting := sendRequest(t, address(t, listener))
	command := runc(t, bundle(t, socket.Addr().String()))
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdout = os.Stderr
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()

	socket.SetDeadline(time.Now().Add(patience))
	conn, err := socket.AcceptUnix()
	if err != nil {
		t.Fatal(err)
	}
	conn.SetDeadline(time.Now().Add(patience))
	container, err := Receive(conn)
	conn.Close()
	if err != nil {
		t.Fatal(err)
	}
	if container.ID != command[len(command)-1] || container.Metadata != "shop" {
		t.Errorf("Receive() = %+v, want ID %s and metadata \"shop\"", container, command[len(command)-1])
	}
	process, err := Adopt(container.PID, container.Notifications, Program{Port: port, Listener: only(listener)})
	if err != nil {
		t.Fatal(err)
	}
	checkResponse(t, waiting)

	if err := process.process.Kill(); err != nil {
		t.Fatal(err)
	}
	cmd.Wait()
	if exit := process.Wait(); exit.Status != -1 {
		t.Errorf("exit status of the adopted process = %d, want -1", exit.Status)
	}
	checkNoLeakedDescriptors(t)
}

func TestStartHandsListenerToRuncContainer(t *testing.T) {
	needRunc(t)
	listener := newListener(t, IPv6)
	waiting := sendRequest(t, address(t, listener))
	process := start(t, Program{Command: runc(t, bundle(t, "")), Environment: environment("/"), Port: port, Listener: only(listener)})
	checkResponse(t, waiting)
	process.process.Signal(os.Interrupt) // runc forwards the signal
	<-process.Ended()
}
