package e2e

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

var (
	rabbitPrefix   = flag.String("rabbitmq", "", "the absolute `path` of a conda environment with rabbitmq-server, for BenchmarkRabbitMQ")
	rabbitSettings = flag.String("rabbitmq.conf", "", "more `lines` for rabbitmq.conf")
)

// rabbitNode is one node of a RabbitMQ cluster, on its own host.
type rabbitNode struct {
	*host
	env    []string
	server *child
}

// rabbitCluster is three nodes, and a host for balancers and devices.
type rabbitCluster struct {
	*site
	front *host
	nodes []*rabbitNode
}

func newRabbitCluster(b *testing.B, users []string) *rabbitCluster {
	if *rabbitPrefix == "" {
		b.Skip("SKIP: -rabbitmq is not set")
	}
	c := &rabbitCluster{site: newSite(b, "b1", "b2", "b3", "front")}
	c.front = c.hosts["front"]
	config := "log.console = true\nlog.console.level = warning\nlog.file = false\n" + *rabbitSettings + "\n"
	for i, name := range []string{"b1", "b2", "b3"} {
		c.nodes = append(c.nodes, &rabbitNode{host: c.hosts[name]})
		config += fmt.Sprintf("cluster_formation.classic_config.nodes.%d = rabbit@%s\n", i+1, c.hosts[name].ip)
	}
	for _, n := range c.nodes {
		const oneCore = "+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none" // and no busy waiting
		dir := files(b.TempDir())
		dir.write(b, ".erlang.cookie", []byte(rabbitPassword))
		n.env = append(os.Environ(), "PATH="+*rabbitPrefix+"/bin:"+os.Getenv("PATH"), "HOME="+string(dir), "LANG=C.UTF-8",
			"RUNNING_UNDER_SYSTEMD=true", // makes the start script exec the server
			"RABBITMQ_NODENAME=rabbit@"+n.ip, "RABBITMQ_USE_LONGNAME=true", "RABBITMQ_MNESIA_BASE="+string(dir), "RABBITMQ_LOG_BASE="+string(dir),
			"RABBITMQ_CONFIG_FILE="+dir.write(b, "rabbitmq.conf", []byte(config)),
			"RABBITMQ_ENABLED_PLUGINS_FILE="+dir.write(b, "plugins", []byte("[rabbitmq_mqtt].")),
			"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS="+oneCore, "RABBITMQ_CTL_ERL_ARGS="+oneCore)
		c.run("ip", "netns", "exec", n.ns, "nft", "add rule inet site in iif eth0 ip saddr != "+c.front.ip+" counter")
		start(b, n.command(*rabbitPrefix+"/bin/epmd")) // otherwise Erlang starts a daemon, which outlives the benchmark
		n.boot(b)
	}
	for _, n := range c.nodes {
		c.awaitNode(b, n)
	}
	c.addUsers(b, users)
	return c
}

func (n *rabbitNode) script(name string, args ...string) *exec.Cmd {
	cmd := n.command(filepath.Join(*rabbitPrefix, "lib/rabbitmq/sbin", name), args...)
	cmd.Env = n.env
	return cmd
}

func (n *rabbitNode) boot(b *testing.B) { n.server = start(b, n.script("rabbitmq-server")) }

func (n *rabbitNode) address() string { return n.ip + ":1883" }

func (c *rabbitCluster) awaitNode(b *testing.B, n *rabbitNode) {
	waittest.Slow(b, rabbitPatience, func() string {
		conn, err := c.front.dial(b.Context(), "tcp", n.address())
		if err != nil {
			return err.Error()
		}
		conn.Close()
		return ""
	})
}

func (c *rabbitCluster) addUsers(b *testing.B, users []string) {
	definitions := map[string][]map[string]string{}
	for _, user := range users {
		definitions["users"] = append(definitions["users"], map[string]string{"name": user, "password": rabbitPassword, "tags": ""})
		definitions["permissions"] = append(definitions["permissions"],
			map[string]string{"user": user, "vhost": "/", "configure": ".*", "read": ".*", "write": ".*"})
	}
	text, err := json.Marshal(definitions)
	if err != nil {
		b.Fatal(err)
	}
	ctl := start(b, c.nodes[0].script("rabbitmqctl", "import_definitions", files(b.TempDir()).write(b, "users.json", text)))
	if code := ctl.wait(b, rabbitPatience); code != 0 {
		b.Fatalf("rabbitmqctl import_definitions: exit code %d, want 0", code)
	}
}

// bytesBetweenNodes returns the size of all IP packets that the nodes have received from each other.
func (c *rabbitCluster) bytesBetweenNodes(b *testing.B) (total int) {
	for _, n := range c.nodes {
		rules := mustRun(b, "", "ip", "netns", "exec", n.ns, "nft", "list chain inet site in")
		count, err := strconv.Atoi(regexp.MustCompile(`bytes (\d+)`).FindStringSubmatch(rules)[1])
		if err != nil {
			b.Fatal(err)
		}
		total += count
	}
	return total
}

// rabbitBalancer is a balancer with its own devices. Its pool begins with the first two nodes.
type rabbitBalancer struct {
	*mqttFleet
	add, drain, undrain func(*rabbitNode)
}

func (c *rabbitCluster) startRoost(b *testing.B) rabbitBalancer {
	const address = "127.0.0.1:1883"
	recipe := clusteredRecipe(b, "mqtt", address, []string{"b1=" + c.nodes[0].address(), "b2=" + c.nodes[1].address()})
	file := files(b.TempDir()).write(b, "roost.yaml", []byte(recipe))
	lb := launchCommand(b, c.front.command(roostBinary(b), "serve", "-c", file), shortDir(b), "")
	lb.serving(b, 1)
	return rabbitBalancer{
		mqttFleet: newMQTTFleet(b, "roost", c.front, address),
		add:       func(n *rabbitNode) { lb.must(b, "nodes", "add", n.name+"="+n.address()) },
		drain:     func(n *rabbitNode) { lb.must(b, "nodes", "drain", n.name, "--wait") },
		undrain:   func(n *rabbitNode) { lb.must(b, "nodes", "undrain", n.name) },
	}
}

func (c *rabbitCluster) startHAProxy(b *testing.B, name, address, rules string) rabbitBalancer {
	socket := filepath.Join(shortDir(b), "admin")
	config := fmt.Sprintf(`global
  maxconn 1000
  stats socket %s level admin
listen mqtt
  mode tcp
  bind %s
  timeout connect 2s
  timeout client 1h
  timeout server 1h
  option redispatch
  tcp-request inspect-delay 10s
  tcp-request content reject unless { req.payload(0,0),mqtt_is_valid -m bool }
  tcp-request content set-var(sess.group) req.payload(0,0),mqtt_field_value(connect,username),field(1,/)
  %s
  default-server check fastinter 200ms on-marked-down shutdown-sessions weight 100
  server b1 %s
  server b2 %s
  server b3 %s disabled
`, socket, address, rules, c.nodes[0].address(), c.nodes[1].address(), c.nodes[2].address())
	start(b, c.front.command(program(b, "haproxy"), "-db", "-f", files(b.TempDir()).write(b, "haproxy.cfg", []byte(config))))
	send := func(format string) func(*rabbitNode) {
		return func(n *rabbitNode) {
			conn, err := net.Dial("unix", socket)
			if err != nil {
				b.Fatal(err)
			}
			defer conn.Close()
			fmt.Fprintf(conn, format+"\n", "mqtt/"+n.name)
			if reply, err := io.ReadAll(conn); err != nil || strings.TrimSpace(string(reply)) != "" {
				b.Fatalf("HAProxy's reply to %q = %q, %v; want none", format, reply, err)
			}
		}
	}
	return rabbitBalancer{
		mqttFleet: newMQTTFleet(b, name, c.front, address),
		add:       send("set server %s state ready"),
		drain:     send("set server %[1]s state maint; shutdown sessions server %[1]s"),
		undrain:   send("set server %s state ready"),
	}
}

// BenchmarkRabbitMQ measures the traffic between three RabbitMQ nodes, at the start and after a join, maintenance and a crash.
// Roost and three configurations of HAProxy share the cluster, so all meet the same faults. Each has its own 300 devices.
func BenchmarkRabbitMQ(b *testing.B) {
	const (
		outage = 10 * time.Second
		quiet  = 15 * time.Second // longer than any of the balancers takes to use a recovered node
	)
	var users []string
	var sizes []int
	for k := 1; k <= 30; k++ {
		users = append(users, fmt.Sprintf("org%d/device", k))
		sizes = append(sizes, int(math.RoundToEven(75/float64(k))))
	}
	c := newRabbitCluster(b, users)
	balancers := []rabbitBalancer{
		c.startRoost(b),
		c.startHAProxy(b, "leastconn", "127.0.0.1:1884", "balance leastconn"),
		c.startHAProxy(b, "hash", "127.0.0.1:1885", "balance hash var(sess.group)\nhash-type consistent"),
		c.startHAProxy(b, "stick", "127.0.0.1:1886", "balance leastconn\nstick-table type string size 1k expire 24h\nstick on var(sess.group)"),
	}
	phase := func(name string, change func()) {
		stop := publishInBackground(balancers)
		defer stop()
		change()
		changed := time.Now()
		waittest.Slow(b, rabbitPatience, func() string {
			for _, lb := range balancers {
				if reason := lb.unsettled(3 * time.Second); reason != "" {
					return reason
				}
			}
			if time.Since(changed) < quiet {
				return "the balancers may still move devices"
			}
			return ""
		})
		stop()
		c.compare(b, name, balancers)
	}

	phase("start", func() {
		for _, lb := range balancers {
			for i, user := range users {
				if i%3 != 1 { // a third of the organisations, and half of the others' devices, connect after the join
					lb.grow(b.Context(), user, max(2, sizes[i]/2))
				}
			}
		}
	})
	phase("join", func() {
		for _, lb := range balancers {
			lb.add(c.nodes[2])
		}
		time.Sleep(outage) // new devices come a while after the join
		for _, lb := range balancers {
			for i, user := range users {
				lb.grow(b.Context(), user, sizes[i])
			}
		}
	})
	phase("maintenance", func() {
		n := c.nodes[0]
		for _, lb := range balancers {
			lb.drain(n)
		}
		time.Sleep(outage / 2) // the drained devices log in elsewhere
		n.server.signal(b, syscall.SIGTERM)
		n.server.wait(b, rabbitPatience)
		n.boot(b)
		c.awaitNode(b, n)
		for _, lb := range balancers {
			lb.undrain(n)
		}
	})
	phase("crash", func() {
		n := c.nodes[1]
		time.Sleep(time.Second) // messages are in flight
		n.server.kill()
		time.Sleep(outage)
		n.boot(b)
		c.awaitNode(b, n)
	})
	if acked, _, lost := balancers[0].counts(); lost > 0 || acked == 0 {
		b.Errorf("%d of %d acknowledged messages were lost behind Roost, want none", lost, acked)
	}
	b.ReportMetric(0, "ns/op")
}

// publishInBackground has each fleet send 20 messages a second until stop is called.
func publishInBackground(balancers []rabbitBalancer) (stop func()) {
	done := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for tick := time.Tick(time.Second / 20); ; {
			select {
			case <-done:
				return
			case <-tick:
			}
			for _, lb := range balancers {
				lb.publish()
			}
		}
	})
	return sync.OnceFunc(func() {
		close(done)
		running.Wait()
	})
}

// compare sends 1,500 messages in 5 s through each balancer in turn, and reports the bytes between nodes for each message.
func (c *rabbitCluster) compare(b *testing.B, phase string, balancers []rabbitBalancer) {
	const messages, perSecond = 1500, 300
	perMessage := map[string]float64{}
	line := phase + ":"
	for _, lb := range balancers {
		_, earlier, _ := lb.counts()
		before := c.bytesBetweenNodes(b)
		began := time.Now()
		for i := range messages {
			time.Sleep(time.Until(began.Add(time.Duration(i) * time.Second / perSecond)))
			lb.publish()
		}
		waittest.Until(b, func() string {
			if _, received, _ := lb.counts(); received < earlier+messages {
				return fmt.Sprintf("%s: %d of %d messages arrived through %s", phase, received-earlier, messages, lb.name)
			}
			return ""
		})
		perMessage[lb.name] = float64(c.bytesBetweenNodes(b)-before) / messages
		acked, _, lost := lb.counts()
		line += fmt.Sprintf(" %s %.0f B/message, %d of %d lost so far;", lb.name, perMessage[lb.name], lost, acked)
	}
	b.Log(line)
	b.ReportMetric(perMessage["roost"], phase+"-B/message")
	if perMessage["roost"] >= perMessage["leastconn"]/10 {
		b.Errorf("%s: %.0f bytes between nodes per message behind Roost, want under a tenth of leastconn's %.0f",
			phase, perMessage["roost"], perMessage["leastconn"])
	}
}
