package e2e

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// savesAtItsStop requests the URL in its argument after SIGTERM, and stores the status in the file "saved".
const savesAtItsStop = `
require("http").createServer((req, res) => res.end("hello")).listen(3000);
process.on("SIGTERM", async () => {
  require("fs").writeFileSync("saved", String((await fetch(process.argv[1])).status));
  process.exit();
});`

// At a shutdown, systemd stops the balancer first, which forwards the connections of a proxied service.
func TestAProxiedDependencyStaysReachableAfterTheBalancerHasExited(t *testing.T) {
	t.Parallel()
	node := program(t, "node")
	bin := worldReadableRoost(t)
	user := os.Geteuid()
	if user == 0 {
		user = nobody
	}
	dir := shortDir(t)
	if err := os.Chown(dir, user, user); err != nil {
		t.Fatal(err)
	}
	setuid := filepath.Join(dir, "env") // only root can hand a listener to such a program
	if _, errs, code := command(t, patience, "", program(t, "install"), "-m", "4755", "-o", fmt.Sprint(user), program(t, "env"), setuid); code != 0 {
		t.Fatalf("install env: exit code %d: %s", code, errs)
	}
	app := porttest.Free(t)
	store := porttest.Free(t)
	_, port, _ := strings.CutLast(porttest.Free(t), ":")
	config := fmt.Sprintf(`{ state: %q, admin: "off", listeners: { app: { address: %q, service: app }, store: { address: %q, service: store } },
  services: { app: { command: [ %[4]q, -e, %q, "http://%[3]s" ], port: 3000, depends_on: [ store ], stop_timeout: 10s },
    store: { command: [ %[6]q, %[4]q, -e, %[7]q ], port: %s } } }`,
		dir, app, store, node, savesAtItsStop, setuid, strings.Replace(nodeProgram, "3000", port, 1), port)
	if err := os.WriteFile(filepath.Join(dir, "roost.yaml"), []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	run := func(args ...string) *child {
		cmd := exec.Command(bin, args...)
		cmd.Dir = dir
		cmd.Env = []string{usualPath, "HOME=" + dir}
		return startAs(t, cmd, user)
	}
	socket := filepath.Join(dir, "services.sock")
	supervisor := run("supervise", "--socket", socket, "--state", filepath.Join(dir, "services"))
	waittest.Until(t, func() string {
		if _, err := os.Stat(socket); err != nil {
			return err.Error()
		}
		return ""
	})
	balancer := run("serve", "-c", "roost.yaml", "--drain-delay", "0s")
	balancer.stderr.await(t, 2, "service address is open", func(line string) bool { return strings.Contains(line, "service address is open") })
	client := &http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}
	for _, address := range []string{app, store} {
		resp, err := client.Get("http://" + address)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
	}
	balancer.stderr.await(t, 1, "the reason for proxying", func(line string) bool { return strings.Contains(line, "is setuid or setgid") })

	for _, c := range []*child{balancer, supervisor} {
		c.signal(t, syscall.SIGTERM)
		c.wait(t, patience)
	}
	if status, err := os.ReadFile(filepath.Join(dir, "saved")); string(status) != "200" {
		t.Errorf("the status of the program's last request = %q, %v; want 200", status, err)
	}
}
