package listen

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/waittest"

	"golang.org/x/sys/unix"
)

// inheritVariable is the environment variable that runs the test binary as a child that inherits
// sockets. It holds the addresses to open, as a JSON array.
const inheritVariable = "ROOST_TEST_INHERIT"

func TestMain(m *testing.M) {
	if text := os.Getenv(inheritVariable); text != "" {
		inheritMain(text)
		os.Exit(0)
	}
	if address := os.Getenv(serveVariable); address != "" {
		if err := serveMain(address); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Setenv("GORACE", "atexit_sleep_ms=0") // with the race detector, children would otherwise wait a second at exit
	os.Exit(m.Run())
}

// inheritMain opens the addresses in text and prints the sockets that it got.
func inheritMain(text string) {
	var addresses []string
	json.Unmarshal([]byte(text), &addresses)
	in, err := Inherit()
	if err != nil {
		fmt.Println(err)
		return
	}
	for _, a := range addresses {
		ln, err := in.Open(a, 1)
		if err != nil {
			fmt.Println(err)
			continue
		}
		fmt.Printf("%s is %s\n", a, bound(ln))
		defer ln.Close()
	}
	for _, name := range in.CloseRest() {
		fmt.Println("unused:", name)
	}
	for _, v := range os.Environ() {
		if strings.HasPrefix(v, "LISTEN_") || strings.HasPrefix(v, Variable) {
			fmt.Println("still in the environment:", v)
		}
	}
	if exec.Command("/bin/sh", "-c", "test ! -e /dev/fd/3").Run() != nil {
		fmt.Println("a child gets the sockets")
	}
}

// bound returns the addresses of all sockets of a listener.
func bound(ln net.Listener) string {
	var all []string
	for _, s := range sockets([]net.Listener{ln}) {
		all = append(all, s.Addr().String())
	}
	slices.Sort(all)
	return strings.Join(all, " and ")
}

// runInheritor passes files to a child as systemd does, has it open addresses, and returns its output.
func runInheritor(t *testing.T, names string, files []*os.File, addresses ...string) string {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	text, _ := json.Marshal(addresses)
	cmd := exec.Command("/bin/sh", "-c", `LISTEN_PID=$$ exec "$0"`, self)
	cmd.Env = append(os.Environ(), inheritVariable+"="+string(text), fmt.Sprint("LISTEN_FDS=", len(files)), "LISTEN_FDNAMES="+names)
	cmd.ExtraFiles = files
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("the child failed with %v: %s", err, out)
	}
	return strings.TrimSpace(string(out))
}

// dup duplicates a socket for a child process.
func dup(t *testing.T, of any) *os.File {
	t.Helper()
	f, err := duplicate(of, "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

// only6 returns an IPv6-only wildcard listener, as systemd creates with BindIPv6Only=ipv6-only.
func only6(t *testing.T, port string) net.Listener {
	t.Helper()
	conf := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_V6ONLY, 1) })
	}}
	ln, err := conf.Listen(t.Context(), "tcp6", "[::]:"+port)
	if err != nil {
		t.Skip("no IPv6: ", err)
	}
	t.Cleanup(func() { ln.Close() })
	return ln
}

func listen4(t *testing.T, address string) net.Listener {
	t.Helper()
	ln, err := net.Listen("tcp4", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	return ln
}

func TestSystemdSocketsAreMatchedByBoundAddress(t *testing.T) {
	all := open(t, ":0")
	local := open(t, "127.0.0.1:0")
	family4 := listen4(t, "0.0.0.0:0")
	family6 := only6(t, port(t, family4))
	path := filepath.Join(socketDir(t), "s")
	link := filepath.Join(socketDir(t), "link")
	if err := os.Symlink(filepath.Dir(path), link); err != nil {
		t.Fatal(err)
	}
	socket := open(t, "unix:"+path)
	spare := open(t, "127.0.0.1:0")
	files := []*os.File{dup(t, socket), dup(t, all), dup(t, local), dup(t, family4), dup(t, family6), dup(t, spare)}
	a := port(t, all)
	l := port(t, local)
	f := port(t, family4)
	for _, x := range []struct{ address, is string }{
		{":" + a, "[::]:" + a},
		{"0.0.0.0:" + a, "[::]:" + a},
		{"[::]:" + a, "[::]:" + a},
		{"127.0.0.1:" + l, "127.0.0.1:" + l},
		{"localhost:" + l, "127.0.0.1:" + l},
		{"[::ffff:127.0.0.1]:" + l, "127.0.0.1:" + l},
		{":" + f, "0.0.0.0:" + f + " and [::]:" + f}, // one socket for each family
		{"unix:" + path, path},
		{"unix:" + filepath.Join(link, "s"), path},
	} {
		got := runInheritor(t, "unix:all:local:family:family:spare", files, x.address)
		if want := x.address + " is " + x.is + "\n"; !strings.HasPrefix(got, want) {
			t.Errorf("child output = %q, want the prefix %q", got, want)
		}
		if !strings.Contains(got, "\nunused: "+spare.Addr().String()+" (spare)") {
			t.Errorf("child output = %q, want the spare socket listed as unused", got)
		}
		if strings.Contains(got, "still") || strings.Contains(got, "child") {
			t.Errorf("child output = %q, want no leaked variables or descriptors", got)
		}
	}
	if _, err := os.Lstat(path); err != nil {
		t.Errorf("systemd's path was removed by the process that inherited it: %v", err)
	}
}

func TestAddressWithoutMatchingInheritedSocketIsOpened(t *testing.T) {
	local := open(t, "127.0.0.1:0")
	files := []*os.File{dup(t, local)}
	for _, address := range []string{
		"127.0.0.1:0",                 // port 0 selects a new port each time
		"127.0.0.2:" + port(t, local), // the same port is not enough for a match
	} {
		got := runInheritor(t, "x", files, address)
		if strings.Contains(got, "is "+local.Addr().String()) || strings.Contains(got, "listen") {
			t.Errorf("child output for %s = %q, want a newly opened socket", address, got)
		}
	}
}

// The process that passed the socket may keep it open, so its connections must still be accepted.
func TestInheritedSocketCoveredByAddressIsAlsoServed(t *testing.T) {
	local := open(t, "127.0.0.1:0")
	address := ":" + port(t, local)
	if got, want := runInheritor(t, "x", []*os.File{dup(t, local)}, address), fmt.Sprintf("%s is %s and [::]%s", address, local.Addr(), address); got != want {
		t.Errorf("child output = %q, want %q", got, want)
	}
}

func TestUnusableInheritedDescriptorsAreRejected(t *testing.T) {
	udp, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	file, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	ln := open(t, "127.0.0.1:0")
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	good := dup(t, ln)
	for want, files := range map[string][]*os.File{
		"inherit sockets: descriptor 4 (second): is not a stream socket; with systemd, use ListenStream=": {good, dup(t, udp)},
		"inherit sockets: descriptor 3 (first): is not a socket":                                          {file, good},
		"inherit sockets: descriptor 3 (first): is not a listening socket; with systemd, use Accept=no":   {dup(t, conn)},
		"inherit sockets: descriptor 5 (unknown): is not a socket":                                        {good, good, file},
	} {
		if got := runInheritor(t, "first:second", files); got != want {
			t.Errorf("child output = %q, want %q", got, want)
		}
	}
	if _, err := listenerFromFD(1 << 20); err == nil || !strings.Contains(err.Error(), "more descriptors than were passed") {
		t.Errorf("listenerFromFD of a closed descriptor = %v, want an error about more descriptors than were passed", err)
	}
}

func TestParseEnvironment(t *testing.T) {
	for _, x := range []struct {
		env   map[string]string
		names []string
		err   string
	}{
		{nil, nil, ""},
		{map[string]string{"LISTEN_FDS": "3"}, nil, ""},
		{map[string]string{"LISTEN_PID": "8", "LISTEN_FDS": "3"}, nil, ""}, // for another process
		{map[string]string{"LISTEN_PID": "7", "LISTEN_FDS": "0"}, nil, ""},
		{map[string]string{"LISTEN_PID": "7", "LISTEN_FDS": "2"}, []string{"unknown", "unknown"}, ""},
		{map[string]string{"LISTEN_PID": "7", "LISTEN_FDS": "2", "LISTEN_FDNAMES": "a"}, []string{"a", "unknown"}, ""},
		{map[string]string{"LISTEN_PID": "7", "LISTEN_FDS": "-1"}, nil, `LISTEN_FDS "-1" is not a number from 0 to 1024`},
		{map[string]string{"LISTEN_PID": "7", "LISTEN_FDS": "99999999999"}, nil, `LISTEN_FDS "99999999999" is not a number`},
		{map[string]string{"LISTEN_PID": "7"}, nil, `LISTEN_FDS "" is not a number`},
		{map[string]string{Variable: `[{"address":":80"},{"address":"unix:/a b","foreign":true,"later":1}]`}, []string{":80", "unix:/a b"}, ""},
		{map[string]string{Variable: `[]`, "LISTEN_PID": "7", "LISTEN_FDS": "2"}, nil, ""},
		{map[string]string{Variable: `[`}, nil, Variable + ": unexpected end"},
		{map[string]string{Variable: "[" + strings.Repeat("{},", maxHandedOver) + "{}]"}, nil, "the limit is 8192"},
		{map[string]string{Variable: "[" + strings.Repeat("{},", 2000) + "{}]"}, make([]string, 2001), ""}, // 9 listeners on 223 loops
	} {
		infos, names, err := parseEnvironment(func(v string) string { return x.env[v] }, 7)
		if !slices.Equal(names[:min(len(names), len(infos))], x.names) || len(infos) != len(x.names) {
			t.Errorf("parseEnvironment(%v) = %d sockets named %q, want %q", x.env, len(infos), names, x.names)
		}
		if (x.err == "" && err != nil) || (x.err != "" && (err == nil || !strings.Contains(err.Error(), x.err))) {
			t.Errorf("parseEnvironment(%v): error %v, want %q", x.env, err, x.err)
		}
	}
}

func TestAddressesAreOpenedWithoutInheritedSockets(t *testing.T) {
	var none *Inherited
	ln, err := none.Open("127.0.0.1:0", 1)
	if err != nil {
		t.Fatal(err)
	}
	ln.Close()
	none.Own()
	if rest := none.CloseRest(); rest != nil {
		t.Errorf("CloseRest() = %q, want nil", rest)
	}
}

func TestHandedOverSocketIsMatchedByAddressText(t *testing.T) {
	one := open(t, "127.0.0.1:0")
	two := open(t, "127.0.0.1:0")
	three := open(t, "127.0.0.1:0")
	four := open(t, "127.0.0.1:0")
	both := newMultiListener([]net.Listener{three, four})
	defer both.Close()
	handover, err := (*Inherited)(nil).HandOver([]Socket{{"localhost:0", one}, {":0", two}, {":0", both}})
	if err != nil {
		t.Fatal(err)
	}
	defer handover.Close()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), inheritVariable+`=[":0","localhost:0",":0"]`, handover.Env)
	cmd.ExtraFiles = handover.Files
	out, err := cmd.CombinedOutput()
	if want := ":0 is " + bound(two) + "\nlocalhost:0 is " + bound(one) + "\n:0 is " + bound(both) + "\n"; err != nil || string(out) != want {
		t.Errorf("child output = %q, %v; want %q", out, err, want)
	}
	// Duplicates of a socket share O_NONBLOCK. If the child cleared it, the parent would hang in accept.
	for _, ln := range []net.Listener{one, two} {
		f := dup(t, ln)
		if flags, err := unix.FcntlInt(f.Fd(), unix.F_GETFL, 0); err != nil || flags&unix.O_NONBLOCK == 0 {
			t.Errorf("flags of the parent's socket = %#x, %v; want O_NONBLOCK", flags, err)
		}
		reachable(t, ln)
	}
}

func TestThePathOfAUnixSocketIsRemovedByItsLastOwner(t *testing.T) {
	path := filepath.Join(socketDir(t), "s")
	exists := func() bool { _, err := os.Lstat(path); return err == nil }
	first, err := Open("unix:" + path)
	if err != nil {
		t.Fatal(err)
	}
	// take simulates a handover to another process.
	take := func(in *Inherited, ln net.Listener) (*Handover, *Inherited, net.Listener) {
		handover, err := in.HandOver([]Socket{{"unix:" + path, ln}})
		if err != nil {
			t.Fatal(err)
		}
		var infos []socketInfo
		if err := json.Unmarshal([]byte(strings.TrimPrefix(handover.Env, Variable+"=")), &infos); err != nil {
			t.Fatal(err)
		}
		theirs, err := net.FileListener(handover.Files[0])
		if err != nil {
			t.Fatal(err)
		}
		inherited := &Inherited{sockets: []*inheritedSocket{{socketInfo: infos[0], ln: theirs}}}
		got, err := inherited.Open("unix:"+path, 1)
		if err != nil {
			t.Fatal(err)
		}
		handover.Close()
		return handover, inherited, got
	}
	_, _, failed := take(nil, first)
	if failed.Close(); !exists() {
		t.Fatal("a child that failed removed the path")
	}
	handover, inherited, second := take(nil, first)
	inherited.Own()
	handover.Taken()
	if first.Close(); !exists() {
		t.Fatal("the replaced process removed the socket file")
	}
	handover, inherited, third := take(inherited, second)
	inherited.Own()
	handover.Taken()
	second.Close()
	reachable(t, third)
	if third.Close(); exists() {
		t.Error("the last owner did not remove the socket file")
	}

	fourth := open(t, "unix:"+path)
	if handover, err = (*Inherited)(nil).HandOver([]Socket{{"unix:" + path, fourth}}); err != nil {
		t.Fatal(err)
	}
	defer handover.Close()
	unwanted, err := net.FileListener(handover.Files[0])
	if err != nil {
		t.Fatal(err)
	}
	inherited = &Inherited{sockets: []*inheritedSocket{{socketInfo: socketInfo{Address: "unix:" + path}, ln: unwanted}}}
	if inherited.CloseRest(); !exists() {
		t.Error("a child removed the socket file before it took over")
	}
	if inherited.Own(); exists() {
		t.Error("Own did not remove the file of an unused socket")
	}
}

// A socket file that systemd created remains systemd's across any number of upgrades.
func TestSystemdSocketFileIsNeverRemoved(t *testing.T) {
	path := filepath.Join(socketDir(t), "s")
	systemd := open(t, "unix:"+path)
	theirs, err := net.FileListener(dup(t, systemd))
	if err != nil {
		t.Fatal(err)
	}
	in := &Inherited{sockets: []*inheritedSocket{{socketInfo: socketInfo{Foreign: true}, ln: theirs}}}
	ln, err := in.Open("unix:"+path, 1)
	if err != nil {
		t.Fatal(err)
	}
	in.Own()
	handover, err := in.HandOver([]Socket{{"unix:" + path, ln}})
	if err != nil {
		t.Fatal(err)
	}
	handover.Close()
	if !strings.Contains(handover.Env, `"foreign":true`) {
		t.Errorf("handover variable = %s, want the socket marked as foreign", handover.Env)
	}
	ln.Close()
	if _, err := os.Lstat(path); err != nil {
		t.Errorf("Close removed systemd's socket file: %v", err)
	}
}

func TestOneListenerAcceptsFromBothFamilies(t *testing.T) {
	four := listen4(t, "0.0.0.0:0")
	six := only6(t, port(t, four))
	ln := newMultiListener([]net.Listener{four, six})
	for _, address := range []string{"127.0.0.1:", "[::1]:", "127.0.0.1:"} {
		conn, err := net.Dial("tcp", address+port(t, four))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		accepted, err := ln.Accept()
		if err != nil {
			t.Fatal(err)
		}
		accepted.Close()
	}
	handover, err := (*Inherited)(nil).HandOver([]Socket{{":80", ln}})
	if err != nil {
		t.Fatal(err)
	}
	defer handover.Close()
	if len(handover.Files) != 2 || strings.Count(handover.Env, `":80"`) != 2 {
		t.Errorf("HandOver passed %d sockets as %s, want 2 for :80", len(handover.Files), handover.Env)
	}
	// A deadline ends Accept, and so does Close.
	queued, err := net.Dial("tcp", "[::1]:"+port(t, four))
	if err != nil {
		t.Fatal(err)
	}
	defer queued.Close()
	if err := ln.SetDeadline(time.Now().Add(waittest.HangTimeout)); err != nil {
		t.Fatal(err)
	}
	accepted, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	accepted.Close()
	if err := ln.SetDeadline(time.Now()); err != nil {
		t.Fatal(err)
	}
	if _, err := ln.Accept(); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("Accept after the deadline = %v, want ErrDeadlineExceeded", err)
	}
	ln.Close()
	if _, err := ln.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept after Close = %v, want ErrClosed", err)
	}
	if err := ln.Close(); err != nil {
		t.Errorf("second Close = %v, want nil", err)
	}
}

func TestCloseDropsUnacceptedConnection(t *testing.T) {
	ln := newMultiListener([]net.Listener{open(t, "127.0.0.1:0"), open(t, "127.0.0.1:0")})
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ln.Close()
	conn.SetDeadline(time.Now().Add(10 * time.Second))
	if _, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("Read on an unaccepted connection after Close = %v, want a reset or EOF", err)
	}
}

func TestListenerIsMatchedByBoundAddress(t *testing.T) {
	all := open(t, ":0")
	local := open(t, "127.0.0.1:0")
	path := filepath.Join(socketDir(t), "s")
	socket := open(t, "unix:"+path)
	a := port(t, all)
	l := port(t, local)
	for _, x := range []struct {
		ln      net.Listener
		address string
		want    bool
	}{
		{all, ":" + a, true},
		{all, "0.0.0.0:" + a, true},
		{all, "[::]:" + a, true},
		{all, ":" + l, false},
		{all, "127.0.0.1:" + a, false},
		{all, ":0", false},
		{local, "127.0.0.1:" + l, true},
		{local, "localhost:" + l, true},
		{local, ":" + l, false},
		{local, "127.0.0.1:0", false},
		{local, "no.such.host.invalid:" + l, false},
		{local, "127.0.0.1", false},
		{local, "127.0.0.1:http", false},
		{local, "unix:" + path, false},
		{socket, "unix:" + path, true},
		{socket, "unix:" + filepath.Dir(path) + "/./s", true},
		{socket, "unix:" + path + "2", false},
		{socket, ":" + a, false},
	} {
		bind := parseBind(x.address)
		if got := bind.matches(x.ln.Addr()); got != x.want {
			t.Errorf("parseBind(%q).matches(%s) = %v, want %v", x.address, x.ln.Addr(), got, x.want)
		}
		if covered := x.want || (x.ln != socket && x.address == ":"+port(t, x.ln)); bind.covers(x.ln.Addr()) != covered {
			t.Errorf("parseBind(%q).covers(%s) = %v, want %v", x.address, x.ln.Addr(), !covered, covered)
		}
	}
}
