package cli

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/discover/agent"
)

// agentDrain is the default drain time for an agent's nodes. Most requests finish within a second
// or two.
const agentDrain = 10 * time.Second

func agentCommand() *cobra.Command {
	var f config.Flags
	var service config.ServiceFlags
	var pool, cluster, public, memory string
	var portFlags []string
	o := agent.Options{Version: version(), ReleaseMemory: releaseStartupMemory}
	cmd := &cobra.Command{
		Use:   "agent",
		Short: "Announce services and nodes to the balancers of a cluster",
		Long: "Agent runs next to your servers and registers them with all balancers of a cluster, so the balancers need no\n" +
			"configuration change when a machine comes or goes. A service is served under its own domains, if \"announced\" in the\n" +
			"balancers' configuration allows them; the agent checks its health, and starts it if it has a command. Nodes are added\n" +
			"to an existing pool.\n" +
			"When the agent is stopped, it drains all of them first.\n\n" +
			"A file for --services maps names to settings, as in shop: { domains: shop.example.com, port: 3000 }:\n" +
			"  domains    hosts or *.host, up to 1,000; without them the service is not announced\n" +
			"  port       the port that the program binds\n" +
			"  address    where balancers reach the program: an IP address, :port, or both (default the agent's address)\n" +
			"  protocol   http, h2c, or tcp for TLS passthrough by server name (default http)\n" +
			"  key        one affinity key, or none (default path; with tcp the client's address)\n" +
			"  weight     this machine's share of the traffic (default 1)\n" +
			"  token      a file with the secret that the balancers' rule requires\n" +
			"  health     a path, tcp or none, or a block as in { probe: /healthz, host: a.example, expect: 200, timeout: 1s }\n" +
			"  command    a program to start with the first connection; it takes the other settings of a balancer's services too\n" +
			"A program writes to services/NAME.log in --state, and stops with the agent. One that may sleep gets no health checks.\n" +
			"If a file has an error, its last valid version stays in use until the agent restarts.",
		Example: "  roost agent --domains shop.example.com --port 3000 --join lb1.internal --gossip-key gossip.key\n" +
			"  roost agent --services /etc/roost/services --join lb1.internal --gossip-key gossip.key\n" +
			"  roost agent --nodes 10.0.0.14:8080 --join lb1.internal --gossip-key gossip.key\n" +
			"  roost agent --pool fleet --nodes b1=10.0.1.1 --ports mqtt=1883,web=8080 --join lb1.internal --gossip-key gossip.key",
		Args: cobra.NoArgs,
	}
	fs := cmd.Flags()
	fs.StringArrayVar(&o.Files, "services", nil, "file of services, or a directory of such files, read again when they change; repeatable")
	fs.Var((*listFlag)(&service.Domains), "domains", "names of one service to announce, separated by commas; repeatable")
	fs.StringVar(&service.Port, "port", "", "with --domains: the port that the service listens on")
	fs.StringVar(&service.Name, "name", "", "with --domains: the name of the service (default its first domain)")
	fs.StringVar(&service.Health, "health", "", "with --domains: its health check: a path, tcp or none (default tcp)")
	fs.StringVar(&service.Protocol, "protocol", "", "with --domains: its protocol: http, h2c or tcp (default http)")
	fs.StringVar(&service.Key, "key", "", "with --domains: the affinity key, such as cookie:session (default path)")
	fs.StringVar(&service.Token, "token", "", "with --domains: file with the token that the balancers' rule requires")
	fs.StringVar(&o.State, "state", "", "directory for the output of services, and for a copy of the bucket (default a balancer's state directory with the suffix -agent)")
	fs.Var((*listFlag)(&f.Nodes), "nodes", "nodes to announce, separated by commas: host:port or [v6]:port, each optionally NAME=ADDRESS*WEIGHT; repeatable")
	fs.StringVar(&pool, "pool", "default", "pool to announce the nodes in")
	fs.Var((*listFlag)(&portFlags), "ports", "with --nodes: their ports by name, such as mqtt=1883,web=8080; addresses then need no port; repeatable")
	fs.StringVar(&public, "public", "", "with --nodes: the host to which their clients are redirected (default the host of the address)")
	fs.StringVar(&memory, "memory", "auto", "with --nodes: where to read their memory usage: auto (this machine or container), a cgroup's directory, a file with a number from 0 to 1, or off")
	fs.StringVar(&cluster, "cluster", "roost", "name of the cluster")
	fs.Var((*listFlag)(&f.Join), "join", "a balancer, host[:port], or file:PATH, srv:NAME, exec:COMMAND or s3://BUCKET/OBJECT that lists balancers; repeatable; one is enough")
	fs.StringVar(&f.Gossip, "gossip", "", "address at which balancers reach the agent (default :7946)")
	fs.StringVar(&f.Advertise, "advertise", "", "IP address at which balancers reach this machine, such as behind NAT (default the local address used for --join)")
	fs.StringVar(&f.Member, "member", "", "the agent's name in the cluster (default the host name)")
	fs.StringVar(&f.GossipKey, "gossip-key", "", "file with the key of the cluster, made by 'roost keygen' (default $ROOST_GOSSIP_KEY)")
	fs.DurationVar(&o.Drain, "drain", agentDrain, "how long the nodes are drained before the agent exits")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if strings.Join(slices.Concat(f.Nodes, o.Files, service.Domains), "") == "" || strings.Join(f.Join, "") == "" {
			return usage("the agent needs --join, and at least one of --services, --domains and --nodes")
		}
		if (service.Domains == nil) != (service.Port == "") {
			return usage("--domains and --port describe a service together; give both")
		}
		for _, name := range []string{"name", "health", "protocol", "key", "token"} {
			if fs.Changed(name) && service.Domains == nil {
				return usage("--%s requires --domains", name)
			}
		}
		if fs.Changed("pool") && f.Nodes == nil {
			return usage("--pool requires --nodes; a service gets a pool named after it")
		}
		for _, name := range []string{"ports", "public", "memory"} {
			if fs.Changed(name) && f.Nodes == nil {
				return usage("--%s requires --nodes", name)
			}
		}
		if o.Drain < 0 {
			return usage("--drain cannot be negative; with 0s the agent exits at once")
		}
		if public = strings.ToLower(strings.Trim(public, "[]")); public != "" && !core.IsPublicHost(public) {
			return usage("--public must be a host name or an IP address, without a port")
		}
		o.Memory = agent.NewGauge(memory)
		if o.Memory != nil && memory != "auto" {
			if _, err := o.Memory(); err != nil && !(errors.Is(err, os.ErrNotExist) && strings.Contains(memory, "/")) { // a path may appear later
				return usage("--memory must be auto, off or a path: %v", err)
			}
		}
		if portFlags != nil {
			var err error
			o.Nodes, err = nodesWithPorts(strings.Join(f.Nodes, ","), strings.Join(portFlags, ","))
			if err != nil {
				return usage("%v", err)
			}
			f.Nodes = nil
		}
		f.State = "off"
		f.Admin = "off"
		f.Listen = []string{":0"}         // the agent has no listener, so the default must not conflict with a node
		cfg, diags := config.FromFlags(f) // parse nodes and gossip flags as 'roost serve' does
		diags = slices.DeleteFunc(diags, func(g config.Diagnostic) bool { return g.Code == config.CodeEmptyPool })
		if service.Domains != nil {
			all, found := config.ServiceFromFlags(service)
			o.Services = all
			diags = append(diags, found...)
		}
		for _, path := range o.Files { // skip directories, where one bad file must not block the others
			if info, err := os.Stat(path); err != nil || !info.IsDir() {
				if _, _, found := config.LoadServices(path); found.Failed() {
					diags = append(diags, found...)
				}
			}
		}
		diags.Text(cmd.ErrOrStderr())
		if diags.Failed() {
			return &failure{code: exitUsage}
		}
		o.Cluster = cluster
		o.Gossip = cfg.Gossip
		o.Pool = core.PoolID(pool)
		o.Nodes = append(o.Nodes, cfg.Pools[0].Intent.Nodes...)
		for i := range o.Nodes {
			o.Nodes[i].Public = public
		}
		o.State = cmp.Or(o.State, config.AgentState())
		if o.State == "off" {
			o.State = ""
		} else if abs, err := filepath.Abs(o.State); err == nil && o.State != "" { // the supervisor has another working directory
			o.State = abs
		}
		o.Log = slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil))
		releaseStartupMemory() // the agent shares its machine with the services
		if err := agent.Run(cmd.Context(), o); err != nil {
			return &failure{code: exitFail, err: err}
		}
		return nil
	}
	return cmd
}

// nodesWithPorts parses --nodes together with --ports. An address without a port gets the port
// whose name sorts first.
func nodesWithPorts(nodesFlag, portsFlag string) (nodes []core.Node, err error) {
	ports, err := core.ParsePorts(portsFlag)
	if err != nil {
		return nil, fmt.Errorf("--ports: %w", err)
	}
	hosts := map[string]bool{}
	names := map[core.NodeID]bool{}
	for text := range strings.FieldsFuncSeq(nodesFlag, func(r rune) bool { return r == ',' }) {
		n, err := config.NodeWithPorts(strings.TrimSpace(text))
		if err != nil {
			return nil, fmt.Errorf("--nodes: %w", err)
		}
		if strings.HasPrefix(n.Addr, "unix:") {
			return nil, errors.New("--ports: a unix socket cannot have ports")
		}
		host, _, err := net.SplitHostPort(n.Addr)
		if err != nil {
			host = strings.Trim(n.Addr, "[]")
			n.Addr = fmt.Sprintf("%s:%d", n.Addr, core.MainPort(ports, ""))
		}
		if hosts[host] || names[n.ID] {
			return nil, fmt.Errorf("--nodes: %s needs a host and a name of its own, because all nodes get the same --ports", text)
		}
		hosts[host] = true
		names[n.ID] = true
		n.Ports = ports
		nodes = append(nodes, n)
	}
	return nodes, nil
}

// releaseStartupMemory returns the memory that was needed only at startup, and tunes the runtime for
// a process with little work. By default, the heap would grow to 4 MB before the first collection.
func releaseStartupMemory() {
	runtime.GOMAXPROCS(1) // waking a second thread costs more than the work
	debug.SetGCPercent(25)
	debug.FreeOSMemory()
}
