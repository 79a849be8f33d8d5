// Package dockerrun parses the command of a service that runs a container with Docker or Podman. It
// rejects commands that cannot work as a service, and finds the options that keep a container from
// taking over Roost's listener.
package dockerrun

import (
	"errors"
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Command is a "docker run" or "podman run" command.
type Command struct {
	Podman bool
	Engine []string // the words before the subcommand, to which other subcommands can be appended

	words   []string
	at      int // index of the first option of run
	global  options
	options options
}

// Parse parses a service's command. It returns nil for a command that starts no container. The
// error for a command that cannot work includes the remedy.
func Parse(words []string) (*Command, error) {
	program := programIndex(words)
	if program < 0 {
		return nil, nil
	}
	c := &Command{words: words}
	switch name := path.Base(words[program]); name {
	case "sh", "bash", "dash":
		return nil, checkScript(words[program+1:])
	case "docker-compose", "podman-compose", "nerdctl":
		return nil, unsupported(name)
	case "podman", "podman-remote":
		c.Podman = true
	}
	var rest []string
	c.global, rest = parseOptions(words[program+1:])
	c.Engine = slices.Clip(words[:len(words)-len(rest)])
	if len(rest) > 1 && rest[0] == "container" {
		rest = rest[1:]
	}
	if len(rest) == 0 {
		return nil, nil
	}
	switch rest[0] {
	case "run":
	case "compose", "start", "restart", "create", "exec", "attach", "service", "stack", "pod", "kube", "play":
		return nil, unsupported(path.Base(words[program]) + " " + rest[0])
	default:
		return nil, nil
	}
	c.at = len(words) - len(rest) + 1
	c.options, _ = parseOptions(rest[1:])
	if err := c.checkOptions(); err != nil {
		return nil, err
	}
	return c, nil
}

// programIndex returns the index of a container engine or a shell in words, or -1. Only wrappers
// such as env and sudo, with their arguments, may precede it.
func programIndex(words []string) int {
	for i, word := range words {
		switch name := path.Base(word); name {
		case "docker", "podman", "podman-remote", "docker-compose", "podman-compose", "nerdctl", "sh", "bash", "dash":
			if !strings.Contains(word, "=") && (i == 0 || !slices.Contains([]string{"-u", "-g"}, words[i-1])) {
				return i
			}
		case "env", "sudo", "doas", "nice", "ionice", "nohup", "exec":
		default:
			if i == 0 || (!strings.HasPrefix(word, "-") && !strings.Contains(word, "=") && !takesWrapperValue(words[i-1])) {
				return -1
			}
		}
	}
	return -1
}

func takesWrapperValue(option string) bool {
	return slices.Contains([]string{"-u", "--user", "--unset", "-g", "--group", "-n", "-c", "-C"}, option)
}

// checkScript rejects a shell script that consists of one Docker command. Longer scripts may start
// a container beside the actual program, and Podman's containers inherit the interception of bind.
func checkScript(arguments []string) error {
	if len(arguments) < 2 || !strings.HasPrefix(arguments[0], "-") || !strings.HasSuffix(arguments[0], "c") ||
		strings.ContainsAny(strings.TrimSpace(arguments[1]), ";&|\n") {
		return nil
	}
	c, err := Parse(strings.Fields(arguments[1]))
	if c != nil && !c.Podman {
		return errors.New(`cannot control a container that a shell starts; make "docker run" the command itself`)
	}
	return err
}

func unsupported(command string) error {
	return fmt.Errorf(`%q cannot be a service; use "docker run --rm IMAGE" or "podman run --rm IMAGE", `+
		`or start the containers yourself and make them the nodes of a pool`, command)
}

func (c *Command) checkOptions() error {
	o := c.options
	switch restart := o.last("restart"); {
	case o.enabled("detach"):
		return errors.New(`the command must stay in the foreground; remove "--detach" (-d)`)
	case restart != "" && restart != "no" && restart != "never":
		return errors.New(`the container would be restarted after Roost has stopped it; remove "--restart", and set "instances: 1" to keep it running`)
	case o.last("name") != "" && !o.enabled("rm") && !o.enabled("rmi") && !o.enabled("replace"):
		return errors.New(`the container's name would still be in use at its second start; add "--rm"`)
	case !c.Podman && o.enabled("interactive") && o.enabled("tty"):
		return errors.New(`a service has no terminal; remove "--interactive" and "--tty" (-it)`)
	case !c.Podman && o.last("cidfile") != "":
		return errors.New(`the container's ID file would already exist at its second start; remove "--cidfile"`)
	}
	return nil
}

// CheckListener returns an error if the command publishes a port that the service's listener
// occupies. The listener's address has the form HOST:PORT.
func (c *Command) CheckListener(address string) error {
	host, port := cutLast(address)
	for _, value := range c.options["publish"] {
		mapping, protocol, _ := strings.Cut(value, "/")
		outside, _ := cutLast(mapping)
		ip, published := cutLast(outside)
		if published == port && port != "0" && (protocol == "" || protocol == "tcp") && (ip == host || isWildcard(ip) || isWildcard(host)) {
			return fmt.Errorf(`port %s belongs to the listener; remove "--publish %s"`, port, value)
		}
	}
	return nil
}

func cutLast(address string) (host, port string) {
	i := strings.LastIndexByte(address, ':')
	return address[:max(i, 0)], address[i+1:]
}

func isWildcard(host string) bool {
	ip, _ := netip.ParseAddr(strings.Trim(host, "[]"))
	return host == "" || ip.IsUnspecified()
}

// Obstacle returns why the command keeps its container from taking over a listener, or "".
func (c *Command) Obstacle() string {
	switch {
	case slices.ContainsFunc(c.Engine, func(word string) bool { return path.Base(word) == "sudo" || path.Base(word) == "doas" }):
		return "the command changes its user"
	case slices.ContainsFunc(c.options["security-opt"], func(value string) bool { return strings.HasPrefix(value, "seccomp") }):
		return `the command sets its own seccomp profile with "--security-opt"`
	case !c.Podman && c.options.enabled("privileged"):
		return `Docker ignores seccomp profiles with "--privileged"`
	case c.OwnKernel():
		return "the container's runtime has its own kernel"
	case c.Podman && (c.global.enabled("remote") || c.global.last("url") != "" || c.global.last("connection") != "" ||
		slices.ContainsFunc(c.Engine, func(word string) bool { return path.Base(word) == "podman-remote" })):
		return "Podman runs the container through its service"
	}
	return ""
}

// OwnKernel reports whether the command selects gVisor, Kata or libkrun as its runtime.
func (c *Command) OwnKernel() bool {
	runtime := path.Base(c.options.last("runtime")) + " " + path.Base(c.global.last("runtime"))
	return slices.ContainsFunc([]string{"runsc", "gvisor", "kata", "krun"}, func(name string) bool { return strings.Contains(runtime, name) })
}

// Name returns the name that the command gives its container, or "".
func (c *Command) Name() string { return c.options.last("name") }

// UniqueOption returns an option whose value only one container can have at a time, such as
// "--name shop". It returns "" if there is none.
func (c *Command) UniqueOption() string {
	for _, name := range []string{"name", "ip", "ip6"} {
		if value := c.options.last(name); value != "" {
			return "--" + name + " " + value
		}
	}
	if c.HostNetwork() { // the engine ignores published ports
		return ""
	}
	if i := slices.IndexFunc(c.options["publish"], fixesHostPort); i >= 0 {
		return "--publish " + c.options["publish"][i]
	}
	return ""
}

// fixesHostPort reports whether a value of "--publish" leaves the engine no choice of the host's port.
func fixesHostPort(value string) bool {
	mapping, _, _ := strings.Cut(value, "/")
	outside, containerPort := cutLast(mapping)
	_, hostPort := cutLast(outside)
	picksFromRange := strings.Contains(hostPort, "-") && !strings.Contains(containerPort, "-")
	return hostPort != "" && hostPort != "0" && !picksFromRange
}

// HostNetwork reports whether the container shares the host's network.
func (c *Command) HostNetwork() bool { return c.options.last("network") == "host" }

// Publish returns the options that publish a container's port on a free loopback port of the host.
// It returns none if the container shares the host's network.
func (c *Command) Publish(port uint16) ([]string, error) {
	switch network := c.options.last("network"); {
	case c.HostNetwork():
		return nil, nil
	case network == "none", strings.HasPrefix(network, "container:"), strings.HasPrefix(network, "ns:"):
		return nil, fmt.Errorf(`its port cannot be published; remove "--network %s"`, network)
	case c.options.last("pod") != "":
		return nil, errors.New(`its port cannot be published; remove "--pod"`)
	}
	return []string{"--publish", "127.0.0.1::" + strconv.Itoa(int(port))}, nil
}

// With returns the command with more options for run.
func (c *Command) With(options ...string) []string {
	return slices.Concat(c.words[:c.at], options, c.words[c.at:])
}
