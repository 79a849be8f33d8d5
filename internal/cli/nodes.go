package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"roost/internal/admin/api"
	"roost/internal/admin/client"
	"roost/internal/admin/problems"
	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/format/human"
)

func nodesCommand() *cobra.Command {
	var o online
	cmd := &cobra.Command{
		Use:   "nodes",
		Short: "Show nodes; add, remove and drain them, or set weights",
		Long: "Nodes shows all nodes, or those of --pool. Its subcommands change them while the balancer runs, and return once the\n" +
			"change is applied. Changes are stored apart from the configuration, and survive restarts.",
		Example: "  roost nodes\n" +
			"  roost nodes add d=10.0.0.14:8080*2 --wait\n" +
			"  roost nodes drain d --wait && roost nodes rm d",
		Args: verbs,
	}
	o.register(cmd.PersistentFlags())
	o.registerPool(cmd, cmd.PersistentFlags())
	cmd.RunE = o.run(o.listNodes)
	ls := &cobra.Command{Use: "ls", Short: "Show nodes", Args: arguments(0, 0), RunE: o.run(o.listNodes)}
	cmd.AddCommand(ls, nodeGroupsCommand(&o), addNode(&o), removeNode(&o), hold(&o, "drain"), hold(&o, "down"), undrain(&o), weightCommand(&o))
	return cmd
}

func (o *online) listNodes(cmd *cobra.Command, c *client.Client, _ []string) error {
	var ps []core.PoolStatus
	if o.pool == "" {
		all, err := c.Pools(cmd.Context())
		if err != nil {
			return err
		}
		ps = all
	} else {
		p, err := c.Pool(cmd.Context(), core.PoolID(o.pool))
		if err != nil {
			return err
		}
		ps = append(ps, *p)
	}
	if o.output == "json" {
		return asJSON(cmd.OutOrStdout(), poolNodes(ps))
	}
	nodes := listedNodes(ps)
	if len(nodes) == 0 {
		fmt.Fprintln(cmd.OutOrStdout(), "there are no nodes; add one with 'roost nodes add'")
	} else if err := showNodes(cmd.OutOrStdout(), nodes); err != nil {
		return err
	}
	for _, p := range problems.Find(&core.Status{Pools: ps}, &problems.Traffic{}, reportTime(cmd.Context())) {
		if strings.HasPrefix(p.Code, "source_") || p.Code == "node_suspect" {
			fmt.Fprintln(cmd.OutOrStdout(), clean(p.Text+" "+p.Fix))
		}
	}
	return nil
}

func poolNodes(ps []core.PoolStatus) []api.PoolNode {
	nodes := []api.PoolNode{}
	for i := range ps {
		for _, n := range ps[i].Nodes {
			nodes = append(nodes, api.PoolNode{Pool: ps[i].ID, NodeStatus: n, Tenants: ps[i].Data.TenantsOn(n.ID)})
		}
	}
	return nodes
}

// listedNodes returns each pool's nodes for display, followed by those that are not ready. A finished drain is shown as "drained".
func listedNodes(ps []core.PoolStatus) []api.PoolNode {
	ps = slices.Clone(ps)
	for i := range ps {
		ps[i].Nodes = slices.Clone(problems.Listed(&ps[i]))
		for j := range ps[i].Nodes {
			if n := &ps[i].Nodes[j]; problems.ShownState(&ps[i], n) == api.StateDrained {
				n.AdminState = api.StateDrained
			}
		}
	}
	return poolNodes(ps)
}

// showNodes prints a table of nodes. It omits columns that add nothing: the pool if there is only
// one, addresses if nodes have no separate names, and labels, ports, public hosts and tenants if no node has any.
func showNodes(w io.Writer, nodes []api.PoolNode) error {
	var pools, named, labeled, ports, public, tenants bool
	for i := range nodes {
		pools = pools || nodes[i].Pool != nodes[0].Pool
		named = named || string(nodes[i].ID) != nodes[i].Address
		labeled = labeled || nodes[i].Label != ""
		ports = ports || len(nodes[i].Ports) > 0
		public = public || nodes[i].Public != ""
		tenants = tenants || nodes[i].Tenants > 0
	}
	head := []string{"NODE", "STATE", "WEIGHT", "SLOTS", "IN FLIGHT", "CONNS", "FROM"}
	add := func(row []string, pool, address, label, host, portList, tenantCount string) []string {
		if tenants {
			row = slices.Insert(row, 4, tenantCount)
		}
		if public {
			row = append(row, host)
		}
		if ports {
			row = append(row, portList)
		}
		if named {
			row = append(row[:1:1], append([]string{address}, row[1:]...)...)
		}
		if labeled {
			row = slices.Insert(row, 1, label)
		}
		if pools {
			row = append([]string{pool}, row...)
		}
		return row
	}
	var rows [][]string
	for i := range nodes {
		n := &nodes[i]
		row := []string{string(n.ID), state(&n.NodeStatus), formatNodeWeight(&n.NodeStatus), human.Thousands(n.Slots), human.Thousands(n.InFlight),
			human.Thousands(n.Connections), strings.Join(n.Sources, ",")}
		rows = append(rows, add(row, string(n.Pool), n.Address, cmp.Or(n.Label, "-"), n.Public, portsOf(&n.NodeStatus), human.Thousands(n.Tenants)))
	}
	return table(w, add(head, "POOL", "ADDRESS", "NAME", "PUBLIC", "PORTS", "TENANTS"), rows)
}

// portsOf formats a node's named ports in the syntax of --ports.
func portsOf(n *core.NodeStatus) string {
	names := slices.Sorted(maps.Keys(n.Ports))
	for i, name := range names {
		address := n.Ports[name]
		names[i] += "=" + address[strings.LastIndexByte(address, ':')+1:]
	}
	return strings.Join(names, ",")
}

// formatNodeWeight formats a node's weight, followed by its node source's weight if a command
// overrode it.
func formatNodeWeight(n *core.NodeStatus) string {
	if n.ListedWeight == 0 {
		return weight(n.Weight)
	}
	return fmt.Sprintf("%s (%s: %s)", weight(n.Weight), problems.ListedWeightSource(n), weight(n.ListedWeight))
}

// state formats a node's health and admin state, and the sessions that its drain waits for.
func state(n *core.NodeStatus) string {
	health := n.Health
	if problems.State(n) == api.StateSuspect {
		health = api.StateSuspect
	}
	if n.AdminState == core.AdminUp.String() {
		return health
	}
	if n.AdminState == core.NotReadyState {
		return strings.TrimSuffix("not ready, "+n.Reason, ", ")
	}
	text := health + ", " + n.AdminState
	if n.Held != nil && n.Held.Cause == core.CauseTerminating {
		text += ", " + core.CauseTerminating
	}
	if n.Sessions > 0 {
		text += " (" + human.Count(n.Sessions, "session") + ")"
	}
	return text
}

func addNode(o *online) *cobra.Command {
	var n core.Node
	var w waiting
	cmd := &cobra.Command{
		Use:   "add [NAME=]ADDRESS[*WEIGHT]",
		Short: "Add a node to a pool",
		Long: "Add adds a node to a pool. It gets keys once it passes a health check, or at once if no other node is healthy. In a\n" +
			"pool that keeps rooms it gets new groups, and existing ones only with moves: when_needed or 'roost rebalance start'.\n" +
			"The port is optional if the node or its pool has named ports.\n" +
			"Its name, or else its address, decides which keys it gets. In a pool that keeps sessions, it gets only new ones.\n" +
			"With --wait it returns when the node is healthy; without health checks, a node becomes healthy by serving traffic.",
		Example: "  roost nodes add 10.0.0.14:8080\n  roost nodes add d=10.0.0.14:8080*2 --zone eu-1 --wait\n" +
			"  roost nodes add b4=10.0.1.4 --ports mqtt=1883,web=8080 --public b4.example.com",
		Args:              arguments(1, 1),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	zone := cmd.Flags().String("zone", "", "zone of the node")
	public := cmd.Flags().String("public", "", "host to which clients are redirected (default: the host of its address)")
	var ports listFlag
	cmd.Flags().Var(&ports, "ports", "its named ports, for routes and health checks, e.g. mqtt=1883,web=8080")
	w.register(cmd.Flags(), "the node is healthy and gets traffic")
	cmd.PreRunE = func(cmd *cobra.Command, args []string) (err error) {
		if n, err = config.NodeWithPorts(args[0]); err != nil {
			return usage("%w", err)
		}
		if len(ports) > 0 {
			n.Ports, err = core.ParsePorts(ports.String())
			if err != nil {
				return usage("--ports: %w", err)
			}
		}
		return w.check(cmd)
	}
	cmd.RunE = o.withDryRun(cmd, func(cmd *cobra.Command, c *client.Client, pool core.PoolID, args []string) error {
		wire := api.Node{Address: n.Addr, Weight: float64(n.Weight) / core.WeightOne, Zone: *zone, Ports: n.Ports, Public: *public}
		if id := string(n.ID); id != n.Addr && "["+id+"]" != n.Addr {
			wire.Name = string(n.ID)
		}
		done, err := c.AddNode(cmd.Context(), pool, wire)
		if p, ok := errors.AsType[*client.Problem](err); ok && p.Problem.Code == core.CodeBadChange {
			if _, noPort := config.Node(args[0]); noPort != nil { // only the balancer can check whether the pool has named ports
				return usage("%w", err)
			}
		}
		if err := o.changed(cmd, done, err, "%s is added to pool %s", n.ID, pool); err != nil {
			return err
		}
		return w.wait(cmd, c, pool, n.ID, untilHealthy{undo: "rm"})
	})
	return cmd
}

func removeNode(o *online) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rm NODE",
		Short: "Remove a node added with 'nodes add'",
		Long: "Rm removes a node that was added with 'nodes add' or the API. Its keys move to their next homes at once, and requests\n" +
			"in flight finish. In a pool with moves, long-lived connections follow their keys.\n" +
			"To remove a node that is in the configuration, edit the file; until then you can drain it.",
		Example:           "  roost nodes drain d --wait && roost nodes rm d",
		Args:              arguments(1, 1),
		ValidArgsFunction: o.completeNodes(0, 1),
	}
	cmd.RunE = o.onNode(cmd, func(cmd *cobra.Command, c *client.Client, pool core.PoolID, args []string) error {
		done, err := c.RemoveNode(cmd.Context(), pool, core.NodeID(args[0]))
		return o.changed(cmd, done, err, "%s is removed from pool %s", args[0], pool)
	})
	return cmd
}

// hold returns the drain or the down command, which differ in how they treat open connections.
func hold(o *online, verb string) *cobra.Command {
	var h api.Hold
	var deadline time.Duration
	var w waiting
	cmd := &cobra.Command{
		Use:               verb + " NODE",
		Args:              arguments(1, 1),
		ValidArgsFunction: o.completeNodes(0, 1),
	}
	forceUsage := "allow it for the last healthy node of the pool, or for one that serves tenants"
	if verb == "drain" {
		forceUsage = "allow it for the last healthy node of the pool, for one that serves tenants, or for an independent broker"
		cmd.Short = "Stop new traffic to a node, and let its connections finish or move"
		cmd.Long = "Drain stops new traffic to a node: its keys move to their next homes. Requests in flight and open connections stay\n" +
			"until they end, or until --deadline. With --wait it returns when this balancer has none left at the node.\n\n" +
			"In a pool with moves, long-lived connections and streams move to other nodes, group by group, at the pool's rate. Until\n" +
			"a group has moved, its new clients still go to this node. With moves: when_idle, keys stay until they are idle.\n" +
			"--wait then covers all balancers. An independent MQTT broker would keep the messages of its groups, so it needs --force.\n\n" +
			"In a pool that keeps sessions, each session stays until it is unused for the pool's remember (30m by default), or until\n" +
			"--deadline. --wait then waits for the sessions of all balancers, and the default of --timeout grows by --deadline,\n" +
			"or else by an hour.\n\n" +
			"In a pool that keeps data, no tenant moves. The node's tenants are refused until it is undrained, so that needs --force."
		cmd.Example = "  roost nodes drain b --dry-run\n  roost nodes drain b --wait\n  roost nodes drain b --deadline 10m --wait --timeout 15m"
		cmd.Flags().DurationVar(&deadline, "deadline", 0, "end the remaining connections and sessions after this time (default: never)")
	} else {
		cmd.Short = "Stop all traffic to a node, and close its connections"
		cmd.Long = "Down stops new traffic to a node, and closes its upgraded connections, such as WebSockets, within a second. In a\n" +
			"pool with moves it also ends event streams and gRPC streams. Other requests finish.\n" +
			"With --wait it returns when the node is drained."
		cmd.Example = "  roost nodes down b"
	}
	cmd.Flags().BoolVar(&h.Force, "force", false, forceUsage)
	w.register(cmd.Flags(), "the node is drained")
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		if cmd.Flags().Changed("deadline") {
			if deadline <= 0 {
				return usage("--deadline: %v is not a positive duration; use for example 10m", deadline)
			}
			h.Deadline = deadline.String()
		}
		return w.check(cmd)
	}
	cmd.RunE = o.onNode(cmd, func(cmd *cobra.Command, c *client.Client, pool core.PoolID, args []string) error {
		node := core.NodeID(args[0])
		send := c.Drain
		word := "draining"
		if verb == "down" {
			send = c.Down
			word = "down"
		}
		if w.on && verb != "down" {
			p, err := c.Pool(cmd.Context(), pool)
			if err != nil {
				return err
			}
			w.allowForSessions(cmd, p, deadline)
		}
		done, err := send(cmd.Context(), pool, node, h)
		if err := o.changed(cmd, done, err, "%s in pool %s is %s", node, pool, word); err != nil {
			return err
		}
		return w.wait(cmd, c, pool, node, untilIdle{state: word})
	})
	return cmd
}

func undrain(o *online) *cobra.Command {
	var w waiting
	cmd := &cobra.Command{
		Use:   "undrain NODE",
		Short: "Undo a drain or down",
		Long: "Undrain undoes a drain or down. The node gets traffic once it passes a new health check, or at once if no other node\n" +
			"is healthy. With --wait it returns when the node is healthy.",
		Example:           "  roost nodes undrain b --wait",
		Args:              arguments(1, 1),
		ValidArgsFunction: o.completeNodes(0, 1),
	}
	w.register(cmd.Flags(), "the node is healthy and gets traffic")
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error { return w.check(cmd) }
	cmd.RunE = o.onNode(cmd, func(cmd *cobra.Command, c *client.Client, pool core.PoolID, args []string) error {
		done, err := c.Undrain(cmd.Context(), pool, core.NodeID(args[0]))
		if err := o.changed(cmd, done, err, "%s in pool %s takes traffic again", args[0], pool); err != nil {
			return err
		}
		return w.wait(cmd, c, pool, core.NodeID(args[0]), untilHealthy{undo: "drain"})
	})
	return cmd
}

func weightCommand(o *online) *cobra.Command {
	var set *float64
	cmd := &cobra.Command{
		Use:   "weight NODE WEIGHT|default",
		Short: "Set the weight of a node",
		Long: "Weight sets a node's share of traffic relative to the others; the usual weight is 1. It overrides the configured\n" +
			"weight, and 'default' restores that. As few keys as possible move.",
		Example:           "  roost nodes weight b 0.5\n  roost nodes weight b default",
		Args:              arguments(2, 2),
		ValidArgsFunction: o.completeNodes(0, 1),
	}
	cmd.PreRunE = func(_ *cobra.Command, args []string) (err error) {
		set, err = readWeight(args[1])
		return err
	}
	cmd.RunE = o.onNode(cmd, func(cmd *cobra.Command, c *client.Client, pool core.PoolID, args []string) error {
		done, err := c.SetWeight(cmd.Context(), pool, core.NodeID(args[0]), set)
		if err != nil {
			return err
		}
		if set == nil {
			return o.changed(cmd, done, err, "%s in pool %s has its configured weight again", args[0], pool)
		}
		return o.changed(cmd, done, err, "%s in pool %s has weight %s", args[0], pool, weight(*set))
	})
	return cmd
}

// readWeight parses a weight. It returns nil for "default".
func readWeight(text string) (*float64, error) {
	if text == "default" {
		return nil, nil
	}
	w, err := strconv.ParseFloat(text, 64)
	if err != nil || !(w >= 1.0/core.WeightOne && w <= core.MaxWeight/core.WeightOne) { // negated to reject NaN
		return nil, usage("%q is not a valid weight; use a number from 0.001 to 1000, or default", text)
	}
	return &w, nil
}

// changed prints the result of a change, unless err is not nil.
func (o *online) changed(cmd *cobra.Command, done *api.Changed, err error, format string, args ...any) error {
	if err != nil {
		return err
	}
	if o.output == "json" {
		return asJSON(cmd.OutOrStdout(), done)
	}
	defer printWarning(cmd, done.Warning)
	if done.Preview != nil {
		return showPreview(cmd.OutOrStdout(), done.Preview)
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s%s\n", clean(fmt.Sprintf(format, args...)), clean(tableVersion(" (%s)", done.Epoch)))
	return err
}

// printWarning prints a warning of the balancer, unless that is empty.
func printWarning(cmd *cobra.Command, text string) {
	if text != "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s\n", clean(text))
	}
}
