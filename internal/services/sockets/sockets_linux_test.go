package sockets

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/waittest"

	"golang.org/x/sys/unix"
)

// TestMain lets this binary also act as the program whose connections the tests observe.
func TestMain(m *testing.M) {
	if os.Getenv("ROOST_TEST_SERVER") != "" {
		serve()
	}
	os.Exit(m.Run())
}

// serve accepts on descriptor 3 and echoes each line. Some lines are also commands:
//
//	hush                     gets no echo
//	bye                      closes the connection
//	download                 sends 64 MiB to the client
//	dial ADDRESS             opens a connection that is never read
//	upload                   sends 64 MiB on the first dialed connection
//	listen NETWORK ADDRESS   also accepts at that address
func serve() {
	ln, err := net.FileListener(os.NewFile(3, "listener"))
	if err != nil {
		panic(err)
	}
	serveListener(ln)
}

func serveListener(ln net.Listener) {
	var others []net.Conn
	for {
		c, err := ln.Accept()
		if err != nil {
			panic(err)
		}
		go func() {
			for s := bufio.NewScanner(c); s.Scan(); {
				if addr, ok := strings.CutPrefix(s.Text(), "dial "); ok {
					o, err := net.Dial("tcp", addr)
					if err != nil {
						panic(err)
					}
					others = append(others, o)
				}
				if words := strings.Fields(s.Text()); len(words) == 3 && words[0] == "listen" {
					ln, err := net.Listen(words[1], words[2])
					if err != nil {
						panic(err)
					}
					go serveListener(ln)
				}
				if s.Text() == "upload" {
					go others[0].Write(make([]byte, 64<<20))
				}
				if s.Text() == "download" {
					c.Write(make([]byte, 64<<20))
				}
				if s.Text() != "hush" {
					fmt.Fprintln(c, s.Text())
				}
				if s.Text() == "bye" {
					break
				}
			}
			c.Close()
		}()
	}
}

type program struct {
	t        *testing.T
	listener *os.File
	addr     string
	port     uint16
	process  *os.Process
}

func start(t *testing.T) *program {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	f, err := ln.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	ln.Close()
	c := exec.Command("/proc/self/exe")
	c.Env = append(os.Environ(), "ROOST_TEST_SERVER=1")
	c.Stderr = os.Stderr
	c.ExtraFiles = []*os.File{f}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		c.Process.Kill()
		c.Wait()
		f.Close()
	})
	a := ln.Addr().(*net.TCPAddr)
	return &program{t, f, a.String(), uint16(a.Port), c.Process}
}

func (p *program) dial() net.Conn {
	p.t.Helper()
	c, err := net.Dial("tcp", p.addr)
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { c.Close() })
	return c
}

// sendLine sends a line and waits for the echo, if the line has one.
func sendLine(t *testing.T, c net.Conn, line string) {
	t.Helper()
	fmt.Fprintln(c, line)
	if line == "hush" {
		return
	}
	got := make([]byte, len(line)+1)
	if _, err := io.ReadFull(c, got); err != nil {
		t.Fatalf("read the echo of %q: %v", line, err)
	}
}

// stop sends SIGSTOP and returns when all threads have stopped.
func (p *program) stop() {
	p.t.Helper()
	p.process.Signal(unix.SIGSTOP)
	var status unix.WaitStatus
	for {
		if _, err := unix.Wait4(p.process.Pid, &status, unix.WUNTRACED, nil); err != unix.EINTR {
			if err != nil || !status.Stopped() {
				p.t.Fatalf("wait4 after SIGSTOP: status %#x, error %v; want a stopped process", status, err)
			}
			return
		}
	}
}

func (p *program) look() Connections {
	p.t.Helper()
	c, err := Observe(p.port)
	if err != nil {
		p.t.Fatal(err)
	}
	return c
}

func TestObserveReportsConnectionActivity(t *testing.T) {
	p := start(t)
	if c := p.look(); c.Accepted+c.Unanswered+c.Waiting+c.Handshakes != 0 {
		t.Errorf("Observe without clients = %+v, want no connections", c)
	}
	before := time.Now()
	a, b := p.dial(), p.dial()
	sendLine(t, a, "hello")
	sendLine(t, b, "hello")
	if c := p.look(); c.Accepted != 2 || c.Unanswered != 0 || c.LastByte.Before(before.Add(-50*time.Millisecond)) || c.LastByte.After(time.Now()) {
		t.Errorf("Observe with two clients = %+v, want 2 accepted, 0 unanswered and a last byte between %v and now", c, before)
	}
	sendLine(t, p.dial(), "hush")
	waittest.For(t, "3 connections are accepted and 1 is unanswered", func() bool { c := p.look(); return c.Accepted == 3 && c.Unanswered == 1 })

	// While the program is stopped, new connections queue up, and a connection that its client closes still counts as accepted.
	p.stop()
	p.dial()
	p.dial()
	a.Close()
	if c := p.look(); c.Accepted != 3 || c.Waiting != 2 {
		t.Errorf("Observe of the stopped program = %+v, want 3 accepted and 2 waiting", c)
	}
	if n, err := Queued(p.listener); n != 2 || err != nil {
		t.Errorf("Queued() = %d, %v; want 2", n, err)
	}
	less, _, err := read("/proc/net", p.port)
	if c := p.look(); err != nil || less.Accepted != c.Accepted || less.Waiting != c.Waiting || !less.LastByte.IsZero() {
		t.Errorf("read(/proc/net) = %+v, %v; want %d accepted, %d waiting and no last byte", less, err, c.Accepted, c.Waiting)
	}
	if _, _, err := read(t.TempDir(), p.port); err == nil {
		t.Error("read of an empty directory succeeded, want an error")
	}
	ln, err := net.FileListener(p.listener) // a second process accepts on the same port
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	other, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	if c := p.look(); c.Accepted != 4 || c.Waiting != 1 {
		t.Errorf("Observe of all processes = %+v, want 4 accepted and 1 waiting", c)
	}
	if c, err := Observe(p.port, p.process.Pid); c.Accepted != 3 || c.Waiting != 1 || err != nil {
		t.Errorf("Observe of the program's PID = %+v, %v; want 3 accepted and 1 waiting", c, err)
	}
	other.Close()
	p.dial()
	p.process.Kill()
	waittest.For(t, "only the 2 queued connections remain after the kill", func() bool { c := p.look(); return c.Accepted == 0 && c.Waiting == 2 })
}

func TestLastClientNamesAConnectionThatTheProgramClosed(t *testing.T) {
	p := start(t)
	waittest.For(t, "LastClient returns the client's address", func() bool {
		c := p.dial()
		defer c.Close()
		sendLine(t, c, "bye")
		if n, err := c.Read(make([]byte, 1)); n != 0 || err != io.EOF {
			t.Fatalf("Read after \"bye\" = %d, %v; want 0, EOF", n, err)
		}
		c.Close()
		return LastClient(p.port) == c.LocalAddr().String()
	})
}

func TestIncompleteHandshakeIsCounted(t *testing.T) {
	ln, err := net.Listen("tcp", ":0") // dual-stack
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	raw, _ := ln.(*net.TCPListener).SyscallConn()
	raw.Control(func(fd uintptr) { // the handshake stays incomplete until the first byte
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, 30)
	})
	if err != nil {
		t.Fatal(err)
	}
	port := ln.Addr().(*net.TCPAddr).Port
	c, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	got, err := Observe(uint16(port))
	less, _, err2 := read("/proc/net", uint16(port))
	if want := (Connections{Handshakes: 1}); !reflect.DeepEqual(got, want) || !reflect.DeepEqual(less, want) || err != nil || err2 != nil {
		t.Errorf("Observe() = %+v, %v, and read(/proc/net) = %+v, %v; want %+v from both", got, err, less, err2, want)
	}
	fmt.Fprintln(c, "hello")
	waittest.For(t, "the connection moves to the accept queue", func() bool { c, _ := Observe(uint16(port)); return c.Waiting == 1 && c.Handshakes == 0 })
}

func TestWatcherWakesFrozenProgramOnActivity(t *testing.T) {
	other, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	for name, need := range map[string]func(p *program, client, database net.Conn){
		"new connection": func(p *program, _, _ net.Conn) { p.dial() },
		"client sends":   func(_ *program, client, _ net.Conn) { fmt.Fprintln(client, "hello") },
		"client closes":  func(_ *program, client, _ net.Conn) { client.Close() },
		"database sends": func(_ *program, _, database net.Conn) { fmt.Fprintln(database, "news") },
	} {
		t.Run(name, func(t *testing.T) {
			p := start(t)
			client := p.dial()
			var databases [2]net.Conn
			for i := range databases {
				sendLine(t, client, "dial "+other.Addr().String())
				databases[i], err = other.Accept()
				if err != nil {
					t.Fatal(err)
				}
			}
			databases[0].Close() // the program never reads this connection, so it stays half closed
			p.stop()
			w, err := Watch([]syscall.Conn{p.listener}, []int{p.process.Pid})
			if err != nil {
				t.Fatal(err)
			}
			quiet := false
			w.raw.Control(func(fd uintptr) { quiet = !w.take(int(fd)) && !w.woken })
			if !quiet {
				t.Fatal("the watcher woke before any activity")
			}
			woken := make(chan bool)
			go func() { woken <- w.Wait() }()
			need(p, client, databases[1])
			if !<-woken {
				t.Error("Wait() = false after activity, want true")
			}
		})
	}
}

func TestPausedDownloadWakesWhenItsClientReads(t *testing.T) {
	p := start(t)
	client := p.dial()
	fmt.Fprintln(client, "download")
	waittest.For(t, "the download has paused", func() (paused bool) {
		each(socketsOf([]int{p.process.Pid}), func(_ uint32, fd int) {
			info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
			paused = paused || (err == nil && info.Notsent_bytes > 0 && info.Last_data_sent > 500)
		})
		return paused
	})
	p.stop()
	w, err := Watch([]syscall.Conn{p.listener}, []int{p.process.Pid})
	if err != nil {
		t.Fatal(err)
	}
	if w.woken {
		t.Error("the watcher woke although the client had not resumed reading")
	}
	defer time.AfterFunc(30*time.Second, func() { w.Close() }).Stop()
	read := make(chan struct{})
	go func() {
		defer close(read)
		io.Copy(io.Discard, client)
	}()
	if !w.Wait() {
		t.Error("Wait() = false after the client resumed reading, want true")
	}
	client.Close()
	<-read
}

func TestDataSentBeforeWatchWakesProgram(t *testing.T) {
	p := start(t)
	client := p.dial()
	sendLine(t, client, "hello")
	p.stop()
	fmt.Fprintln(client, "hello")
	for range 2 {
		w, err := Watch([]syscall.Conn{p.listener}, []int{p.process.Pid})
		if err != nil {
			t.Fatal(err)
		}
		if !w.Wait() {
			t.Error("Wait() = false with unread data from before Watch, want true")
		}
	}
	p.process.Signal(unix.SIGCONT)
	if _, err := io.ReadFull(client, make([]byte, 6)); err != nil {
		t.Errorf("read the echo after SIGCONT: %v", err)
	}
}

func TestWatcherClosesAndHoldsNoDescriptors(t *testing.T) {
	p := start(t)
	client := p.dial()
	sendLine(t, client, "hello")
	p.stop()
	w, err := Watch([]syscall.Conn{p.listener}, []int{p.process.Pid, 1 << 30})
	if err != nil {
		t.Fatal(err)
	}
	woken := make(chan bool)
	go func() { woken <- w.Wait() }()
	w.Close()
	if <-woken {
		t.Error("Wait() = true after Close, want false")
	}

	// A watcher holds none of the program's descriptors, so the connections close when the program exits.
	if w, err = Watch(nil, []int{p.process.Pid}); err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	p.process.Kill()
	client.SetReadDeadline(time.Now().Add(30 * time.Second))
	if _, err := client.Read(make([]byte, 1)); err == nil || os.IsTimeout(err) {
		t.Errorf("Read after the program was killed: error %v, want a closed connection", err)
	}
}

func TestWatcherHandlesThousandsOfConnections(t *testing.T) {
	const many = 3000
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); limit.Cur < many+100 {
		t.Skipf("the limit of %d open files is too low", limit.Cur)
	}
	p := start(t)
	for range many {
		p.dial()
	}
	waittest.For(t, "the program has accepted all connections", func() bool { return p.look().Accepted == many })
	p.stop()
	begin := time.Now()
	p.look()
	looked := time.Now()
	w, err := Watch([]syscall.Conn{p.listener}, []int{p.process.Pid})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("Observe took %v, Watch took %v", looked.Sub(begin), time.Since(looked))
	p.dial()
	if !w.Wait() {
		t.Error("Wait() = false after a new connection, want true")
	}
}

func TestWithoutPrivileges(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root to drop privileges")
	}
	c := exec.Command("/proc/self/exe", "-test.run=Observe|Arrivals|Frozen|Before|Descriptors", "-test.v")
	c.Dir = "/"
	c.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	out, err := c.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS: TestWatcherWakesFrozenProgramOnActivity") {
		t.Errorf("tests as user 65534: error %v, want success including TestWatcherWakesFrozenProgramOnActivity; output:\n%s", err, out)
	}
}

func TestRepeatedRowOfProcCountsOnce(t *testing.T) {
	const row = "1: 0100007F:0050 0100007F:9000 01 00000000:00000000 00:00000000 00000000 0 0 0\n"
	dir := t.TempDir()
	if err := os.WriteFile(dir+"/tcp", []byte(row+row), 0o600); err != nil {
		t.Fatal(err)
	}
	if c, _, err := read(dir, 80); c.Waiting != 1 || err != nil {
		t.Errorf("read = %+v, %v; want 1 waiting connection", c, err)
	}
}
