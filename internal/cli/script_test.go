package cli

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"roost/internal/admin/api"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

var update = flag.Bool("update", false, "rewrite the golden parts of the scripts")

func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){"roost": func() { os.Exit(Main(os.Args)) }})
}

// TestScript runs the scripts in testdata/script. In addition to testscript's own commands, they can use:
//
//	exits N PROGRAM ARG...   runs a program that must end with exit code N
//	ready ADDRESS            waits until the balancer with that admin address is ready
//	hold URL                 sends a request and waits until it reaches $NODE, which holds it until release
//	release                  lets $NODE respond to all held requests, and checks that they get a 200
//	visit ADDRESS LINE       sends a line over TCP, and closes the connection after the first byte of the response
//	upgraded                 runs roost upgrade, and records the new process
//	end                      interrupts that process
//	until REGEXP PROGRAM ARG...  reruns a program until a line of its output matches
//	masked FILE              writes the last command's output to FILE, with the varying parts masked
//
// The variables are $NODE, the address of a node; $BUSY and $TAKEN, addresses in use; $ADMIN, $FREE, $SPARE,
// $GOSSIP and $OTHER, free addresses; $STATE_DIRECTORY and $ROOST_SOCKET, a balancer's state directory and admin
// socket; and $OTHER_STATE, the state directory of a second balancer.
func TestScript(t *testing.T) {
	testscript.Run(t, testscript.Params{
		Dir:           "testdata/script",
		UpdateScripts: *update,
		Setup:         setup,
		Condition:     condition,
		Cmds: map[string]func(*testscript.TestScript, bool, []string){"exits": exits, "ready": ready, "hold": holdRequest, "release": releaseRequests,
			"masked": masked, "until": until, "visit": visit, "upgraded": upgraded, "end": end},
	})
}

// condition evaluates [exists:PATH].
func condition(text string) (bool, error) {
	path, ok := strings.CutPrefix(text, "exists:")
	if !ok {
		return false, fmt.Errorf("unknown condition %q", text)
	}
	_, err := os.Stat(path)
	return !errors.Is(err, os.ErrNotExist), nil
}

func setup(e *testscript.Env) error {
	h := &holder{arrived: make(chan chan struct{})}
	node := httptest.NewServer(h)
	e.Defer(node.Close)
	e.Defer(func() { h.release() }) // requests that a failed script left behind
	e.Values["holder"] = h
	e.Setenv("NODE", node.Listener.Addr().String())
	state, err := os.MkdirTemp("", "s") // the script's own directory may be too long for a socket's path
	if err != nil {
		return err
	}
	e.Defer(func() { os.RemoveAll(state) })
	e.Setenv("GORACE", "atexit_sleep_ms=50") // the default adds a second to every command
	e.Setenv("STATE_DIRECTORY", state)
	e.Setenv("ROOST_SOCKET", filepath.Join(state, "roost.sock"))
	e.Setenv("OTHER_STATE", filepath.Join(state, "other"))
	for _, name := range []string{"ADMIN", "FREE", "SPARE", "GOSSIP", "OTHER"} {
		addr, err := porttest.Reserve()
		if err != nil {
			return err
		}
		e.Setenv(name, addr)
	}
	for _, name := range []string{"BUSY", "TAKEN"} {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		e.Setenv(name, ln.Addr().String())
		e.Defer(func() { ln.Close() })
	}
	return nil
}

func exits(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: exits N program arg...")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	got := 0
	err = ts.Exec(args[1], args[2:]...)
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
		got = exit.ExitCode()
	} else if err != nil {
		ts.Fatalf("cannot run %s: %v", args[1], err)
	}
	if got != want {
		ts.Fatalf("%s: exit code %d, want %d", strings.Join(args[1:], " "), got, want)
	}
}

// holder is a node that responds at once, except to /hold, which waits for release.
type holder struct {
	arrived chan chan struct{} // each held request sends the channel that releases it
	held    []chan struct{}
	answers []chan string
	next    *os.Process // started by the last upgrade
}

func (h *holder) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/hold" {
		wait := make(chan struct{})
		h.arrived <- wait
		<-wait
	}
	fmt.Fprintln(w, "hello")
}

func (h *holder) hold(url string) error {
	answer := make(chan string, 1)
	go func() {
		resp, err := http.Get(url)
		if err != nil {
			answer <- err.Error()
			return
		}
		resp.Body.Close()
		answer <- resp.Status
	}()
	select {
	case wait := <-h.arrived:
		h.held = append(h.held, wait)
		h.answers = append(h.answers, answer)
		return nil
	case text := <-answer:
		return fmt.Errorf("the request ended with %s before the node held it", text)
	}
}

func (h *holder) release() error {
	var errs []error
	for i := range h.held {
		close(h.held[i])
		if text := <-h.answers[i]; text != "200 OK" {
			errs = append(errs, fmt.Errorf("a released request got %s, want 200 OK", text))
		}
	}
	h.held = nil
	h.answers = nil
	return errors.Join(errs...)
}

func holdRequest(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: hold URL")
	}
	ts.Check(ts.Value("holder").(*holder).hold(args[0]))
}

func releaseRequests(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) > 0 {
		ts.Fatalf("usage: release")
	}
	ts.Check(ts.Value("holder").(*holder).release())
}

// differs matches the parts of an output that vary from run to run. It is read-only.
var differs = []struct {
	what *regexp.Regexp
	mask string
}{
	{times, `"TIME"`},
	{regexp.MustCompile(`\b(\d+\.\d+\.\d+)-[0-9a-f]{8}\b`), "$1-MEMBER"},
	{regexp.MustCompile(`"(config|digest)": "[0-9a-f]{12}"`), `"$1": "DIGEST"`},
	{regexp.MustCompile(`"(snapshot|pid)": \d+`), `"$1": 0`},
}

func masked(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: masked file")
	}
	text := ts.ReadFile("stdout")
	for _, name := range []string{"NODE", "FREE", "SPARE", "ADMIN", "STATE_DIRECTORY", "WORK"} {
		text = strings.ReplaceAll(text, ts.Getenv(name), "$"+name)
	}
	text = strings.ReplaceAll(text, strconv.Quote(version()), `"devel"`) // a build may have a version stamped in
	for _, d := range differs {
		text = d.what.ReplaceAllString(text, d.mask)
	}
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), []byte(text), 0o644))
}

func visit(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: visit address line")
	}
	conn, err := net.Dial("tcp", args[0])
	ts.Check(err)
	defer conn.Close()
	fmt.Fprintln(conn, args[1])
	_, err = conn.Read(make([]byte, 1))
	ts.Check(err)
}

func upgraded(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) > 0 {
		ts.Fatalf("usage: upgraded")
	}
	ts.Check(ts.Exec("roost", "upgrade", "-o", "json"))
	var u api.Upgrade
	ts.Check(json.Unmarshal([]byte(ts.ReadFile("stdout")), &u))
	p, err := os.FindProcess(u.PID)
	ts.Check(err)
	ts.Value("holder").(*holder).next = p
	ts.Defer(func() { p.Kill() }) // it inherits its predecessor's output pipes, which testscript waits for
}

func end(ts *testscript.TestScript, neg bool, args []string) {
	p := ts.Value("holder").(*holder).next
	if neg || len(args) > 0 || p == nil {
		ts.Fatalf("usage: end, after upgraded")
	}
	ts.Check(p.Signal(os.Interrupt))
}

func until(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: until regexp program arg...")
	}
	want, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	waittest.Until(scriptTB{ts}, func() string {
		if err := ts.Exec(args[1], args[2:]...); err != nil || !want.MatchString(ts.ReadFile("stdout")) {
			return fmt.Sprintf("no output line of %s matches %s; error: %v", strings.Join(args[1:], " "), args[0], err)
		}
		return ""
	})
}

// scriptTB lets waittest fail a script.
type scriptTB struct{ *testscript.TestScript }

func (scriptTB) Helper() {}

func ready(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: ready address")
	}
	client := &http.Client{Timeout: waittest.HangTimeout}
	waittest.Until(scriptTB{ts}, func() string {
		resp, err := client.Get("http://" + args[0] + "/readyz")
		if err != nil {
			return "GET /readyz failed: " + err.Error()
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return "GET /readyz: " + resp.Status + ", want 200"
		}
		return ""
	})
}
