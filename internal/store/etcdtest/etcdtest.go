// Package etcdtest runs real etcd servers for tests, on loopback addresses and in the test's own directory.
//
// Guarantee: what a test starts ends with it.
//
// Trap: a server that was killed or paused still has its place in its cluster: without a majority the others answer
// nothing.
package etcdtest

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/machine/porttest"
	"roost/internal/store/dbtest"
)

const (
	// startWait is how long a server may take to serve: on a busy machine an election takes seconds.
	startWait = 30 * time.Second
	// pollEvery is how often a server that starts is asked whether it serves.
	pollEvery = 100 * time.Millisecond
	// logTail is how much of a server's log a failed test shows.
	logTail = 4 << 10
)

// Server is a member of a cluster, often its only one. Its methods are for one goroutine.
type Server struct {
	t      testing.TB
	args   []string
	log    string // a file
	client string // host:port
	health string // URL
	cmd    *exec.Cmd
}

// Start starts a server that is a cluster alone, and waits until it serves. args go to etcd after those that say where it
// listens. Where etcd is not installed the test is skipped.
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
	all, cluster := make([]*Server, n), make([]string, n)
	for i := range n {
		name, client, peer, health := fmt.Sprint("m", i), addrs[3*i], "http://"+addrs[3*i+1], "http://"+addrs[3*i+2]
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

// URL is what a store opens. It names the other members too that it is given.
func (s *Server) URL(others ...*Server) string {
	hosts := s.client
	for _, o := range others {
		hosts += "," + o.client
	}
	return "etcd://" + hosts
}

// Kill ends the server at once, as a crash would. Its data stay.
func (s *Server) Kill() {
	if s.cmd != nil {
		s.cmd.Process.Kill()
		s.cmd.Wait()
		s.cmd = nil
	}
}

// Restart starts the server again where it was, after killing it if need be. It serves once its cluster has a majority:
// see Wait.
func (s *Server) Restart() {
	s.t.Helper()
	s.Kill()
	log, err := os.OpenFile(s.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		s.t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(s.args[0], s.args[1:]...)
	cmd.Stdout, cmd.Stderr = log, log
	if runtime.GOARCH != "amd64" {
		cmd.Env = append(os.Environ(), "ETCD_UNSUPPORTED_ARCH="+runtime.GOARCH) // etcd 3.4 asks for it on arm64
	}
	tie(cmd)
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.cmd = cmd
}

// Wait waits until the server serves.
func (s *Server) Wait() {
	s.t.Helper()
	client := http.Client{Timeout: startWait}
	defer client.CloseIdleConnections()
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for end := time.Now().Add(startWait); time.Now().Before(end); <-tick.C {
		resp, err := client.Get(s.health)
		if err != nil {
			continue
		}
		io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
		if resp.StatusCode == http.StatusOK {
			return
		}
	}
	s.t.Fatalf("etcd did not serve within %v", startWait)
}

// Pause stops the server as a machine that hangs: connections stay, and nothing answers.
func (s *Server) Pause() {
	s.t.Helper()
	s.signal(syscall.SIGSTOP)
	dbtest.Halted(s.t, s.cmd.Process.Pid)
}

// Resume lets a paused server go on.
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
