package supervisor

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/services/supervisor/protocol"
	"roost/internal/testkit/porttest"
)

// The service's problem names the cause and, where possible, the fix.
func TestProgramStartFailuresAreExplained(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "plain"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	user := "root"
	userProblem := `only root can start a program as user root; run Roost as root, or leave "user" out`
	if os.Geteuid() == 0 {
		user = "nobodyy"
		userProblem = `there is no user "nobodyy" on this host`
	}
	h := newHost(t)
	other := fmt.Sprint(porttest.FreePort(t))
	var services []core.Service
	words := map[core.ServiceID]string{}
	for id, test := range map[core.ServiceID]struct {
		core.Service
		want string
	}{
		"module":    {core.Service{Command: command(t, "node", "-e", "require('express')")}, `exited with status 1 after TIME; last output: Cannot find module 'express'`},
		"silent":    {core.Service{Command: []string{"false"}}, `exited with status 1 after TIME, with no output`},
		"killed":    {core.Service{Command: []string{"sh", "-c", "kill -9 $$"}}, `was terminated by SIGKILL after TIME, with no output`},
		"forks":     {core.Service{Command: []string{"sh", "-c", "sleep 1000 & sleep 1000 &"}}, `exited with status 0 after TIME and left 2 processes running; make its command stay in the foreground`},
		"missing":   {core.Service{Command: []string{"/no/server"}}, `command not found: /no/server`},
		"forbidden": {core.Service{Command: []string{"./plain"}, Dir: dir}, `not allowed: user [a-z0-9]+ may not execute DIR/plain; allow it with chmod \+x`},
		"user":      {core.Service{Command: []string{"true"}, User: user}, userProblem},
		"port":      {core.Service{Command: []string{"/proc/self/exe", "serve", other}}, `listens on port ` + other + `, not 3000; unless it is still starting, set "port: ` + other + `"`},
	} {
		test.ID = id
		services = append(services, test.Service)
		words[id] = strings.ReplaceAll(strings.ReplaceAll(test.want, "TIME", "[0-9.]+ m?s"), "DIR", dir)
	}
	h.apply(services...)
	for id := range words {
		if err := h.Wake(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}
	for id, want := range words {
		s := h.untilOf(id, "reporting a problem", func(s protocol.Status) bool { return s.Problem != "" })
		refuses := id != "port" // that program may still open its port
		if !regexp.MustCompile("^"+want+"$").MatchString(s.Problem) || s.Refusing != refuses || (s.Retry > 0) != refuses {
			t.Errorf("problem of service %s:\ngot  %s\nwant %s\nand Refusing and Retry set: %v; status: %+v", id, s.Problem, want, refuses, s)
		}
	}
}

// The engine takes the listener while the program cannot start, and returns it when the program runs.
func TestTheEngineAnswersForAProgramThatCannotStart(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	h.apply(core.Service{Command: []string{"false"}})
	address := h.address()
	waits, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer waits.Close()
	h.until("refusing", func(s protocol.Status) bool { return s.Refusing })
	files, err := h.Take(t.Context(), "shop")
	if err != nil || len(files) != 1 {
		t.Fatalf("Take() = %v, %v; want one listener", files, err)
	}
	engine, err := net.FileListener(files[0].File)
	if err != nil {
		t.Fatal(err)
	}
	c, err := engine.Accept()
	if err != nil {
		t.Fatal(err)
	}
	io.WriteString(c, "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n")
	c.Close()
	if err := requestOn(waits, true); err == nil || err.Error() != "503 Service Unavailable" {
		t.Errorf("request of the queued client: error %v, want 503 Service Unavailable", err)
	}
	protocol.CloseAll(files)
	engine.Close()

	h.apply(core.Service{Command: goServer()})
	requestConcurrently(t, 10, address)
	if s := h.untilState("running"); s.Refusing || s.Problem != "" {
		t.Errorf("status with a working command = %+v, want not refusing and no problem", s)
	}
}

func TestServiceIsRelayedWithoutSeccompNotifications(t *testing.T) {
	t.Setenv(oldKernel, "yes")
	h := newHost(t)
	port := porttest.FreePort(t)
	h.apply(core.Service{Command: []string{"/proc/self/exe", "serve", fmt.Sprint(port)}, Port: uint16(port), Stop: time.Second})
	if err := h.Wake(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	s := h.untilState("running")
	if want := "cannot hand over a listener: this kernel cannot intercept bind calls; Linux 5.9 or later is required"; s.Relayed != want || s.Problem != "" {
		t.Errorf("Relayed = %q and Problem = %q, want %q and no problem", s.Relayed, s.Problem, want)
	}
	if err := requestOnce(fmt.Sprintf("127.0.0.1:%d", s.Port)); err != nil {
		t.Errorf("request to the program's own port: %v", err)
	}
	h.untilState("stopped")
}

func TestInstanceLimitOfRelayedServiceFollowsTheConfiguration(t *testing.T) {
	t.Setenv(oldKernel, "yes")
	h := newHost(t)
	port := porttest.FreePort(t)
	service := core.Service{Command: []string{"/proc/self/exe", "serve", fmt.Sprint(port)}, Port: uint16(port), Min: 1, Max: 1}
	h.apply(service)
	if s := h.untilState("running"); s.InstanceLimit != "" {
		t.Errorf("with one instance, InstanceLimit = %q, want none", s.InstanceLimit)
	}

	service.Max = 4
	h.apply(service)
	s := h.until("limited to one instance", func(s protocol.Status) bool { return s.InstanceLimit != "" })
	h.untilLogged("shop: " + s.InstanceLimit)

	service.Max = 1
	h.apply(service)
	h.until("free of the limit", func(s protocol.Status) bool { return s.InstanceLimit == "" })
}

func TestApplyRejectsInvalidServices(t *testing.T) {
	t.Parallel()
	h := newHost(t)
	used, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer used.Close()
	at := func(a ...string) []string { return a }
	for want, services := range map[string][]core.Service{
		": service has no name": {{Port: 1}},
		`a: "port" is missing; set it to the port that the program binds`:            {{ID: "a"}},
		"a: two services have this name":                                             {{ID: "a", Port: 1}, {ID: "a", Port: 1}},
		"a: a service can have only one listener, not 2; route to it through a pool": {{ID: "a", Port: 1, Listeners: at(":1234", ":1235")}},
		"b: service a already listens on 0.0.0.0:1234":                               {{ID: "a", Port: 1, Listeners: at(":1234")}, {ID: "b", Port: 1, Listeners: at("0.0.0.0:1234")}},
		"a: listen on USED: address already in use":                                  {{ID: "b", Port: 1}, {ID: "a", Port: 1, Listeners: at(used.Addr().String())}},
		"a: listen on shop: address shop: missing port in address":                   {{ID: "a", Port: 1, Listeners: at("shop")}},
	} {
		_, err := h.Apply(t.Context(), services, nil)
		if got := strings.ReplaceAll(fmt.Sprint(err), used.Addr().String(), "USED"); got != want {
			t.Errorf("Apply error:\ngot  %s\nwant %s", got, want)
		}
	}
	if all, err := h.Status(t.Context()); err != nil || len(all) > 0 {
		t.Errorf("Status() after only rejected calls = %+v, %v; want no services", all, err)
	}
}
