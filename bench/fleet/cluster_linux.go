package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"roost/internal/admin/client"
	"roost/internal/core"
)

// With "user root", mosquitto does not switch users, which would clear its parent-death signal.
const brokerConfig = `listener %s %s
allow_anonymous true
set_tcp_nodelay true
connection_messages false
user root
`

const balancerConfig = `listeners:
  mqtt: { address: "%s", protocol: tcp }
routes:
  - { key: { from: "mqtt:username", regex: "^([^/]+)/" }, pool: default }
pools:
  default:
    keeps: rooms
    nodes: [ %s ]
    health: { probe: mqtt }
    moves: { when: needed, %s }
gossip: { member: %s, listen: "%s", join: [ "%s" ], key: gossip.key }
state: %[4]s
admin: { listen: off, socket: %[4]s.sock }
`

// cluster holds the processes of one fleet size.
type cluster struct {
	runSpec
	fail context.CancelCauseFunc // aborts the run

	processes []*process
	brokers   map[int]*process
	balancers []balancer
	devices   *tracker
}

type balancer struct {
	*process
	api *client.Client
}

type process struct {
	name   string
	cmd    *exec.Cmd
	killed atomic.Bool
	exited chan struct{}
}

// start runs cmd with its log in the run's directory. The run fails if the process exits before it
// is killed.
func (c *cluster) start(name string, cmd *exec.Cmd) (*process, error) {
	log, err := os.Create(filepath.Join(c.Dir, name+".log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	p := &process{name: name, cmd: cmd, exited: make(chan struct{})}
	c.processes = append(c.processes, p)
	go func() {
		defer close(p.exited)
		cmd.Wait()
		if !p.killed.Load() {
			c.fail(fmt.Errorf("%s exited unexpectedly (%v); see %s", name, cmd.ProcessState, log.Name()))
		}
	}()
	return p, nil
}

func (p *process) kill() {
	p.killed.Store(true)
	p.cmd.Process.Kill() // fails only if the process has already exited
}

// stop kills all processes and waits for them.
func (c *cluster) stop() {
	for _, p := range c.processes {
		p.kill()
	}
	for _, p := range c.processes {
		<-p.exited
	}
}

// command prepares a program to run in the run's directory, without the caller's Roost or Go
// runtime settings.
func (c *cluster) command(ctx context.Context, path string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Dir = c.Dir
	cmd.Env = []string{"HOME=" + c.Dir, "PATH=" + os.Getenv("PATH")}
	return cmd
}

// output runs a short command and returns its standard output.
func (c *cluster) output(ctx context.Context, path string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	cmd := c.command(ctx, path, args...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w: %s", path, strings.Join(args, " "), err, strings.TrimSpace(stderr.String()))
	}
	return out, nil
}

func (c *cluster) writeFile(name, text string) error {
	return os.WriteFile(filepath.Join(c.Dir, name), []byte(text), 0o600)
}

// startBrokers starts the brokers of the pool, and the one that joins later.
func (c *cluster) startBrokers(ctx context.Context) (err error) {
	c.brokers = map[int]*process{}
	for i := 1; i <= c.Layout.Brokers+1; i++ {
		name := brokerName(i)
		host, port, _ := net.SplitHostPort(brokerAddress(i))
		if err := c.writeFile(name+".conf", fmt.Sprintf(brokerConfig, port, host)); err != nil {
			return err
		}
		c.brokers[i], err = c.start(name, c.command(context.Background(), "mosquitto", "-c", name+".conf"))
		if err != nil {
			return err
		}
		if err := c.poll(ctx, func() error { return publishNumber(i) }); err != nil {
			return fmt.Errorf("start %s: %w", name, err)
		}
	}
	return nil
}

// publishNumber stores a broker's number in its retained topic.
func publishNumber(broker int) error {
	conn, err := net.DialTimeout("tcp", brokerAddress(broker), connectTimeout)
	if err != nil {
		return err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(connectTimeout))
	r := bufio.NewReader(conn)
	if err := handshake(conn, r, "setup"); err != nil {
		return err
	}
	publish := packet(typeRetainedPublish, stringField(brokerTopic), []byte(strconv.Itoa(broker)))
	if _, err := conn.Write(append(publish, packet(typePing)...)); err != nil {
		return err
	}
	_, _, err = readPacket(r) // the response to the ping shows that the message was processed
	return err
}

// startBalancers starts the balancers, and waits until they form one cluster.
func (c *cluster) startBalancers(ctx context.Context) error {
	key, err := c.output(ctx, c.Roost, "keygen")
	if err != nil {
		return err
	}
	if err := c.writeFile("gossip.key", string(key)); err != nil {
		return err
	}
	var nodes []string
	for i := 1; i <= c.Layout.Brokers; i++ {
		nodes = append(nodes, strconv.Quote(brokerName(i)+"="+brokerAddress(i)))
	}
	for i := 1; i <= c.Layout.Balancers; i++ {
		name := fmt.Sprintf("lb%d", i)
		config := fmt.Sprintf(balancerConfig, balancerAddress(i, mqttPort), strings.Join(nodes, ", "), c.Moves, name,
			balancerAddress(i, gossipPort), balancerAddress(1, gossipPort))
		if err := c.writeFile(name+".yaml", config); err != nil {
			return err
		}
		if i == 1 { // report an invalid -moves value on the terminal
			if _, err := c.output(ctx, c.Roost, "check", name+".yaml"); err != nil {
				return err
			}
		}
		p, err := c.start(name, c.command(context.Background(), c.Roost, "serve", "-c", name+".yaml"))
		if err != nil {
			return err
		}
		api, err := client.New(client.Options{Sockets: []string{filepath.Join(c.Dir, name+".sock")}})
		if err != nil {
			return err
		}
		c.balancers = append(c.balancers, balancer{p, api})
	}
	return c.poll(ctx, func() error { return c.checkBalancers(ctx, c.checkReady) })
}

// startClients starts the client processes, and records their reports in c.devices.
func (c *cluster) startClients() error {
	for i := range c.Layout.Clients {
		cmd, err := roleCommand(context.Background(), roleClients,
			clientSpec{Index: i, Devices: c.Devices, GroupSize: c.GroupSize, Ramp: c.Ramp, Layout: c.Layout})
		if err != nil {
			return err
		}
		reports, err := cmd.StdoutPipe()
		if err != nil {
			return err
		}
		if _, err := c.start(fmt.Sprintf("clients%d", i+1), cmd); err != nil {
			return err
		}
		go func() {
			for r := bufio.NewReader(reports); ; {
				var device, broker int
				if _, err := fmt.Fscanln(r, &device, &broker); err != nil {
					return // the process has exited, which start reports
				}
				c.devices.record(device, broker, time.Now())
			}
		}()
	}
	return nil
}

// checkBalancers applies check to the status of each balancer, and returns the first error.
func (c *cluster) checkBalancers(ctx context.Context, check func(*core.Status) error) error {
	for _, b := range c.balancers {
		status, err := b.api.Status(ctx)
		if err != nil {
			return fmt.Errorf("get status of %s: %w", b.name, err)
		}
		if len(status.Pools) == 0 || status.Pools[0].Moves == nil {
			return fmt.Errorf("%s has no pool with moves", b.name)
		}
		if err := check(status); err != nil {
			return fmt.Errorf("%s: %w", b.name, err)
		}
	}
	return nil
}

// checkReady returns an error until a balancer has the same tables as its peers and considers no
// broker unhealthy.
func (c *cluster) checkReady(s *core.Status) error {
	agreeing := 0
	for _, m := range s.Members.Members {
		if m.Heard && m.Epoch == s.Members.Epoch {
			agreeing++
		}
	}
	if !s.Ready || s.Members.Leader == "" || agreeing < c.Layout.Balancers {
		return fmt.Errorf("cluster is not ready: %s", s.Members.Summary)
	}
	for _, n := range s.Pools[0].Nodes {
		// Only three balancers check each broker. On the others it stays unproven until it gets a
		// connection.
		if n.Health != core.Healthy.String() && n.Health != core.Checking.String() {
			return fmt.Errorf("broker %s is %s", n.ID, n.Health)
		}
	}
	return nil
}

// checkNoMoves fails while a balancer reports a rebalance, or connections that have yet to move.
func checkNoMoves(s *core.Status) error {
	if m := s.Pools[0].Moves; m.Rebalance != "idle" || m.Strays+m.Waiting > 0 {
		return fmt.Errorf("rebalance is %s, with %d stray and %d waiting connections", m.Rebalance, m.Strays, m.Waiting)
	}
	return nil
}

// gossipRules count each packet to or from the gossip port once, with its IP and TCP or UDP
// headers.
const gossipRules = `table ip fleet {
	counter gossip {}
	chain output {
		type filter hook output priority 0
		th dport %[1]d counter name gossip accept
		th sport %[1]d counter name gossip accept
	}
}
`

// setUpNetwork configures the run's network namespace.
func (c *cluster) setUpNetwork(ctx context.Context) error {
	if _, err := c.output(ctx, "ip", "link", "set", "lo", "up"); err != nil {
		return err
	}
	// The range excludes the gossip port, so that no device's traffic is counted as gossip.
	if err := os.WriteFile("/proc/sys/net/ipv4/ip_local_port_range", []byte("10000 65535"), 0); err != nil {
		return err
	}
	if err := c.writeFile("gossip.nft", fmt.Sprintf(gossipRules, gossipPort)); err != nil {
		return err
	}
	_, err := c.output(ctx, "nft", "-f", "gossip.nft")
	return err
}

// gossipSample is a reading of the counter on the gossip port.
type gossipSample struct {
	bytesPerBalancer float64
	at               time.Time
}

func (s gossipSample) rateSince(earlier gossipSample) float64 {
	return (s.bytesPerBalancer - earlier.bytesPerBalancer) / s.at.Sub(earlier.at).Seconds()
}

func (c *cluster) sampleGossip(ctx context.Context) (gossipSample, error) {
	out, err := c.output(ctx, "nft", "-j", "list", "counter", "ip", "fleet", "gossip")
	if err != nil {
		return gossipSample{}, err
	}
	var listing struct {
		Nftables []struct{ Counter *struct{ Bytes float64 } }
	}
	if err := json.Unmarshal(out, &listing); err != nil {
		return gossipSample{}, fmt.Errorf("decode output of nft: %w", err)
	}
	for _, object := range listing.Nftables {
		if object.Counter != nil {
			return gossipSample{object.Counter.Bytes / float64(len(c.balancers)), time.Now()}, nil
		}
	}
	return gossipSample{}, fmt.Errorf("no counter in output of nft: %s", out)
}

// memorySample holds the balancers' total anonymous resident memory and the machine's slab memory,
// in bytes. Pages of the binary are left out, because the balancers share them and the kernel may
// drop them at any time.
type memorySample struct{ rss, slab int64 }

func (c *cluster) sampleMemory() (s memorySample, err error) {
	for _, b := range c.balancers {
		rss, err := procBytes(fmt.Sprintf("/proc/%d/status", b.cmd.Process.Pid), "RssAnon")
		if err != nil {
			return s, err
		}
		s.rss += rss
	}
	s.slab, err = procBytes("/proc/meminfo", "Slab")
	return s, err
}

// procBytes reads a line of the form "field: 123 kB".
func procBytes(path, field string) (int64, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	_, value, _ := strings.Cut(string(text), "\n"+field+":")
	var kib int64
	if _, err := fmt.Sscan(value, &kib); err != nil {
		return 0, fmt.Errorf("read %s from %s: %w", field, path, err)
	}
	return kib << 10, nil
}
