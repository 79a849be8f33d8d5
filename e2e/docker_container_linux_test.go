package e2e

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// containerService is a balancer with one service, on a Docker engine's host.
type containerService struct {
	*running
	engine  *dockerEngine
	dir     string
	address string
}

// serveContainer starts a balancer as user, with one service that has the command line and the additional settings.
func serveContainer(t *testing.T, e *dockerEngine, bin string, user, port int, line string, settings map[string]any) *containerService {
	t.Helper()
	dir := shortDir(t)
	s := &containerService{running: &running{bin: bin, socket: dir + "/s"}, engine: e, dir: dir, address: fmt.Sprint(e.ip, ":", port)}
	service := map[string]any{"command": strings.Fields(strings.ReplaceAll(line, "DIR", dir)), "port": 3000}
	for name, value := range settings {
		service[name] = value
	}
	config, err := json.Marshal(map[string]any{"services": map[string]any{"app": service}, "state": dir + "/state",
		"listeners": map[string]any{"web": map[string]any{"address": fmt.Sprint(":", port), "service": "app"}},
		"admin":     map[string]any{"listen": "off", "socket": s.socket}})
	if err != nil {
		t.Fatal(err)
	}
	file := files(dir).write(t, "roost.yaml", config)
	mustRun(t, dir, "chown", "-R", fmt.Sprint(user), dir)
	cmd := e.commandAs(user, bin, "serve", "-c", file)
	cmd.Env = append(cmd.Env, "HOME="+dir)
	s.child = start(t, cmd)
	s.logged(t, "service address is open")
	return s
}

func (s *containerService) logged(t *testing.T, text string) {
	t.Helper()
	s.stderr.await(t, 1, text, func(line string) bool { return strings.Contains(line, text) })
}

func (s *containerService) connect(t *testing.T) net.Conn {
	t.Helper()
	c, err := s.engine.dial(t.Context(), "tcp", s.address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// get sends a request without any retry, and returns the body. A nil c means a new connection.
func (s *containerService) get(t *testing.T, c net.Conn, status int) string {
	t.Helper()
	if c == nil {
		c = s.connect(t)
		defer c.Close()
	}
	c.SetDeadline(time.Now().Add(3 * patience))
	io.WriteString(c, "GET / HTTP/1.1\r\nHost: app\r\n\r\n")
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatal(err)
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != status {
		t.Fatalf("GET /: status %d, body %q, error %v; want status %d", resp.StatusCode, body, err, status)
	}
	return string(body)
}

// awaitStatus waits until the output of "roost services" contains text.
func (s *containerService) awaitStatus(t *testing.T, text string) {
	t.Helper()
	waittest.Until(t, func() string {
		if out, errs, _ := s.roost(t, "services"); !strings.Contains(out, text) {
			return fmt.Sprintf("roost services does not print %q:\n%s%s", text, out, errs)
		}
		return ""
	})
}

// outputCount returns how often the program has printed a line.
func (s *containerService) outputCount(t *testing.T, line string) int {
	t.Helper()
	return strings.Count(readText(t, s.dir, "state/services/app.log"), line+"\n")
}

// end stops the balancer, and checks that it leaves no container.
func (s *containerService) end(t *testing.T) {
	t.Helper()
	s.signal(t, syscall.SIGTERM)
	s.wait(t, 3*patience)
	if left := s.containers(t); left != "" {
		t.Errorf("containers outlived Roost: %s", left)
	}
}

func (s *containerService) containers(t *testing.T) string {
	t.Helper()
	return s.engine.docker(t, "ps", "--all", "--quiet", "--filter", "label=test="+s.dir)
}
