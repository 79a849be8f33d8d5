package play

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
)

// maxRealNodes is the number of servers that HAProxy's file reserves.
const maxRealNodes = 100

// startBalancer writes a file, and starts a program with the file's path as its last argument.
func (w *realWorld) startBalancer(file, text string, args ...string) *exec.Cmd {
	w.fail(os.WriteFile(file, []byte(text), 0o600))
	cmd := exec.CommandContext(w.ctx, args[0], append(args[1:], file)...)
	var log strings.Builder
	cmd.Stderr = &log
	if err := cmd.Start(); err != nil {
		w.fail(err)
		return cmd
	}
	w.tasks.Go(func() {
		err := cmd.Wait()
		w.post(func() { w.fail(fmt.Errorf("the balancer exited: %v: %s", err, &log)) })
	})
	return cmd
}

func (w *realWorld) startRoost() {
	file := filepath.Join(w.dir, "roost.yaml")
	text := func() string {
		var nodes []string
		for _, n := range w.listed {
			nodes = append(nodes, fmt.Sprintf("{ name: %s, address: %q, drain: %t }", n.name, w.addressOf(n.number), n.draining))
		}
		return fmt.Sprintf("loops: 1\nwatch: false\nstate: %q\nadmin: { listen: off }\n", filepath.Join(w.dir, "state")) +
			roostFile(&w.Scene, w.front(), "["+strings.Join(nodes, ", ")+"]")
	}
	cmd := w.startBalancer(file, text(), w.programs.Roost, "serve", "-c")
	w.update = func() {
		if w.err == nil {
			w.fail(os.WriteFile(file+".new", []byte(text()), 0o600))
			w.fail(os.Rename(file+".new", file))
			w.fail(cmd.Process.Signal(syscall.SIGHUP))
		}
	}
}

func (w *realWorld) startHAProxy() {
	socket := filepath.Join(w.dir, "socket")
	servers := ""
	states := map[*node]string{}
	for number := 1; number <= maxRealNodes; number++ {
		servers += fmt.Sprintf("server s%d %s cookie s%[1]d", number, w.addressOf(number))
		if number > len(w.listed) {
			servers += " disabled"
		} else {
			states[w.listed[number-1]] = "ready"
		}
		servers += "\n"
	}
	text := haproxyFile(&w.Scene, w.front(), socket, servers)
	w.startBalancer(filepath.Join(w.dir, "haproxy.cfg"), text, w.programs.HAProxy, "-db", "-f")
	w.update = func() {
		for _, n := range w.nodes {
			state := "ready"
			if !slices.Contains(w.listed, n) {
				state = "maint"
			} else if n.draining {
				state = "drain"
			}
			if states[n] != state {
				states[n] = state
				w.fail(sendLine(socket, fmt.Sprintf("set server app/s%d state %s; set server outage/s%[1]d state %[2]s\n", n.number, state)))
			}
		}
	}
}

func sendLine(socket, line string) error {
	c, err := net.Dial("unix", socket)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err = io.WriteString(c, line); err == nil {
		_, err = io.Copy(io.Discard, c)
	}
	return err
}

// Relay is the process of a node. addresses is "LISTEN,TARGET". It prints a line once it listens, and stops
// listening when its standard input ends. It returns when its last connection has closed.
func Relay(addresses string) error {
	listen, target, _ := strings.Cut(addresses, ",")
	listener, err := net.Listen("tcp", listen)
	if err != nil {
		return err
	}
	fmt.Println("listening")
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() {
		io.Copy(io.Discard, os.Stdin)
		listener.Close()
	})
	pass := func(to, from net.Conn) {
		io.Copy(to, from)
		to.Close()
	}
	for {
		near, err := listener.Accept()
		if err != nil {
			return nil
		}
		far, err := net.Dial("tcp", target)
		if err != nil {
			near.Close()
			continue
		}
		tasks.Go(func() { pass(near, far) })
		tasks.Go(func() { pass(far, near) })
	}
}
