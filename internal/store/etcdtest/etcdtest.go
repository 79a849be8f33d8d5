// Package etcdtest runs real etcd servers for tests, on loopback addresses and in the test's
// temporary directory. Servers stop when their test ends.
//
// A killed or paused server remains a member of its cluster, so the other members stop responding
// if they lose their quorum.
package etcdtest

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/store/dbtest"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

const (
	// startWait is the startup timeout. On a busy machine an election takes seconds.
	startWait = 30 * time.Second
	// logTail is the number of bytes of a server's log that a failed test prints.
	logTail = 4 << 10
)

// Server is a member of an etcd cluster, often the only one. It is not safe for concurrent use.
type Server struct {
	t      testing.TB
	args   []string
	log    string // path of the log file
	client string // host:port
	health string // URL
	cmd    *exec.Cmd
}

// Start starts a single-member cluster and waits until it is healthy. args are passed to etcd after
// the listen flags. If etcd is not installed, the test is skipped.
func Start(t testing.TB, args ...string) *Server {
	t.Helper()
	return StartCluster(t, 1, args...)[0]
}

// StartCluster starts a cluster of n members.
func StartCluster(t testing.TB, n int, args ...string) []*Server {
	t.Helper()
	program, err := exec.LookPath("etcd")
	if err != nil {
		if os.Getenv("CI") == "true" && runtime.GOOS == "linux" && os.Geteuid() == 0 {
			t.Fatal("etcd is not installed, although .ci/run provides it")
		}
		t.Skip("SKIP: etcd is not installed")
	}
	scheme := "http://"
	for _, a := range args {
		if strings.HasPrefix(a, "--cert-file") {
			scheme = "https://"
		}
	}
	dir := t.TempDir()
	addrs := make([]string, 3*n)
	for i := range addrs {
		addrs[i] = porttest.Free(t)
	}
	all := make([]*Server, n)
	cluster := make([]string, n)
	for i := range n {
		name := fmt.Sprint("m", i)
		client := addrs[3*i]
		peer := "http://" + addrs[3*i+1]
		health := "http://" + addrs[3*i+2]
		cluster[i] = name + "=" + peer
		all[i] = &Server{t: t, client: client, health: health + "/health", log: filepath.Join(dir, name+".log"), args: append([]string{program,
			"--name", name, "--data-dir", filepath.Join(dir, name), "--logger", "zap", "--log-level", "warn",
			"--listen-client-urls", scheme + client, "--advertise-client-urls", scheme + client,
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--listen-metrics-urls", health}, args...)}
	}
	for _, s := range all {
		s.args = append(s.args, "--initial-cluster", strings.Join(cluster, ","))
		t.Cleanup(s.end)
		s.Restart()
	}
	for _, s := range all {
		s.Wait()
	}
	return all
}

// URL returns a store URL that lists s and the other given members.
func (s *Server) URL(others ...*Server) string {
	hosts := s.client
	for _, o := range others {
		hosts += "," + o.client
	}
	return "etcd://" + hosts
}

// Kill kills the server, simulating a crash. Its data is kept.
func (s *Server) Kill() {
	if s.cmd != nil {
		s.cmd.Process.Kill()
		s.cmd.Wait()
		s.cmd = nil
	}
}

// Restart starts the server with the same addresses and data, killing it first if necessary. The
// server becomes healthy once its cluster has a quorum; see Wait.
func (s *Server) Restart() {
	s.t.Helper()
	s.Kill()
	log, err := os.OpenFile(s.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		s.t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(s.args[0], s.args[1:]...)
	cmd.Stdout = log
	cmd.Stderr = log
	if runtime.GOARCH != "amd64" {
		cmd.Env = append(os.Environ(), "ETCD_UNSUPPORTED_ARCH="+runtime.GOARCH) // etcd 3.4 requires this on arm64
	}
	killWithParent(cmd)
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.cmd = cmd
}

// Wipe restarts the server without its data, and waits until it is healthy.
func (s *Server) Wipe() {
	s.t.Helper()
	s.Kill()
	if err := os.RemoveAll(s.args[slices.Index(s.args, "--data-dir")+1]); err != nil {
		s.t.Fatal(err)
	}
	s.Restart()
	s.Wait()
}

// Wait waits until the server is healthy.
func (s *Server) Wait() {
	s.t.Helper()
	client := http.Client{Timeout: startWait}
	defer client.CloseIdleConnections()
	waittest.Until(s.t, func() string {
		resp, err := client.Get(s.health)
		if err != nil {
			return "etcd is not healthy: " + err.Error()
		}
		defer resp.Body.Close()
		io.Copy(io.Discard, resp.Body)
		if resp.StatusCode != http.StatusOK {
			return "etcd is not healthy: " + resp.Status
		}
		return ""
	})
}

// Pause suspends the server, simulating a hung machine: connections stay open but get no response.
func (s *Server) Pause() {
	s.t.Helper()
	s.signal(syscall.SIGSTOP)
	dbtest.Halted(s.t, s.cmd.Process.Pid)
}

// Resume resumes a paused server.
func (s *Server) Resume() { s.signal(syscall.SIGCONT) }

func (s *Server) signal(sig os.Signal) {
	s.t.Helper()
	if err := s.cmd.Process.Signal(sig); err != nil {
		s.t.Fatal(err)
	}
}

func (s *Server) end() {
	s.Kill()
	if log, err := os.ReadFile(s.log); err == nil && s.t.Failed() {
		s.t.Logf("etcd at %s:\n%s", s.client, log[max(0, len(log)-logTail):])
	}
}
