package gossip_test

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/cluster/gossip"
	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// child is the environment variable that runs the test binary as a member. It holds a name, a seed and roles.
const child = "ROOST_TEST_MEMBER"

func TestMain(m *testing.M) {
	var name, seed string
	var roles core.Roles
	if n, _ := fmt.Sscan(os.Getenv(child), &name, &seed, &roles); n != 3 {
		os.Exit(m.Run())
	}
	o := gossip.Options{Self: core.Member{ID: core.MemberID(name), Roles: roles}, Cluster: "test", Bind: "127.0.0.1:0", Keys: [][]byte{key}}
	rand.Read(o.Self.Incarnation[:])
	seeds(seed)(&o)
	c, err := gossip.New(o)
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		io.Copy(io.Discard, os.Stdin) // until the parent exits or closes the pipe
		stop()
	}()
	fmt.Println(c.Self().Addr)
	c.Run(ctx)
	os.Exit(0)
}

// process starts a member in a child process, and stops it when the test ends.
func process(t testing.TB, name, seed string, roles core.Roles) *exec.Cmd {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%s %s %d", child, name, seed, roles))
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		in.Close()
		cmd.Process.Signal(syscall.SIGCONT)
		cmd.Wait()
	})
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil || !strings.HasPrefix(line, "127.0.0.1:") {
		t.Fatalf("first line from the child = %q, %v; want its loopback address", line, err)
	}
	return cmd
}

func TestRealProcessesJoinDetectFailuresAndExchangeTopics(t *testing.T) {
	before := runtime.NumGoroutine()
	a := start(t, nil, "a", "", nil)
	b := start(t, nil, "b", "", seeds(a.Self().Addr))
	all := []*member{a, b}
	c := process(t, "c", a.Self().Addr, core.Balancer)
	waittest.For(t, "all three are members", agree(all, "a b c"))

	large := strings.Repeat("x", 1<<20)
	a.PublishTopic("large", []byte(large))
	b.PublishTopic("small", []byte("x"))
	waittest.For(t, "both topics arrive", func() bool {
		return b.receivedTopics()["a large"] == large && a.receivedTopics()["b small"] == "x"
	})

	if !testing.Short() {
		c.Process.Signal(syscall.SIGSTOP)
		waittest.For(t, "the paused process is dropped", agree(all, "a b"))
		time.Sleep(8 * time.Second) // the length of the pause is part of the fault
		c.Process.Signal(syscall.SIGCONT)
		waittest.For(t, "the resumed process is a member again", agree(all, "a b c"))
	}
	c.Process.Kill()
	waittest.For(t, "the killed process is dropped", agree(all, "a b"))

	b.stop()
	waittest.For(t, "the member that left is dropped", agree(all[:1], "a"))
	a.stop()
	waittest.For(t, "no goroutine is left", func() bool { return runtime.NumGoroutine() <= before })
}

// BenchmarkIdle measures the CPU use and anonymous memory of an idle member in a cluster of three.
// It takes 20 s for each role, regardless of b.N.
func BenchmarkIdle(b *testing.B) {
	for _, roles := range []core.Roles{core.Balancer, core.Agent} {
		b.Run(roles.String(), func(b *testing.B) {
			if _, err := os.Stat("/proc/self/schedstat"); err != nil {
				b.Skip("needs Linux's schedstat: ", err)
			}
			a := start(b, nil, "a", "", nil)
			other := process(b, "b", a.Self().Addr, roles)
			process(b, "c", a.Self().Addr, roles)
			time.Sleep(5 * time.Second)
			before := cpuTime(b, other.Process.Pid)
			time.Sleep(15 * time.Second)
			b.ReportMetric(float64(cpuTime(b, other.Process.Pid)-before)/float64(15*time.Second)*100, "%CPU")
			b.ReportMetric(0, "ns/op")
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", other.Process.Pid))
			_, rss, _ := strings.Cut(string(status), "RssAnon:")
			var kb float64
			fmt.Sscan(rss, &kb)
			b.ReportMetric(kb/1024, "MiB")
		})
	}
}

// cpuTime returns the total CPU time of a process's threads.
func cpuTime(b *testing.B, pid int) (total time.Duration) {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
	if err != nil || len(threads) == 0 {
		b.Fatalf("schedstat files of process %d = %v, %v; want at least one", pid, threads, err)
	}
	for _, name := range threads {
		text, _ := os.ReadFile(name)
		var ns time.Duration
		fmt.Sscan(string(text), &ns)
		total += ns
	}
	return total
}
