package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"roost/internal/admin/client"
	"roost/internal/core"
	"roost/internal/format/human"
	"roost/internal/serve/tenantfile"
)

func tenantsCommand() *cobra.Command {
	var o online
	cmd := &cobra.Command{
		Use:   "tenants",
		Short: "List, move and remove the tenants of a pool that keeps data",
		Long: "Tenants works on a pool with a tenants file. To sign a tenant up, append a line such as acme,a to that file.\n" +
			"Pools that read the same file count as one.",
		Example: "  roost tenants list --shard a\n  roost tenants move acme c -- ./copy-tenant.sh\n  roost tenants remove acme",
		Args:    verbs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	o.register(cmd.PersistentFlags())
	o.registerPool(cmd, cmd.PersistentFlags())
	cmd.AddCommand(listTenants(&o), moveTenants(&o), removeTenant(&o))
	return cmd
}

// inTenantsPool is like run, for a command that acts on a tenants file. f gets the pools that read the file, beginning with
// the one that --pool names. That flag is needed only if the pools have several files.
func (o *online) inTenantsPool(f func(*cobra.Command, *client.Client, []core.PoolStatus, []string) error) func(*cobra.Command, []string) error {
	return o.run(func(cmd *cobra.Command, c *client.Client, args []string) error {
		pools, err := poolsOfTenantsFile(cmd.Context(), c, core.PoolID(o.pool))
		if err != nil {
			return err
		}
		return f(cmd, c, pools, args)
	})
}

func poolsOfTenantsFile(ctx context.Context, c *client.Client, named core.PoolID) ([]core.PoolStatus, error) {
	all, err := c.Pools(ctx)
	if err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(p core.PoolStatus) bool { return tenantsFileOf(&p) == "" })
	first := slices.IndexFunc(all, func(p core.PoolStatus) bool { return named == "" || p.ID == named })
	switch {
	case first < 0 && named == "":
		return nil, errors.New("no pool has a tenants file in effect; that needs keeps: data and tenants: FILE")
	case first < 0:
		return nil, fmt.Errorf("there is no pool %q with a tenants file in effect", named)
	}
	pools := []core.PoolStatus{all[first]}
	var names []string
	for i, p := range all {
		names = append(names, string(p.ID))
		if i != first && tenantsFileOf(&p) == tenantsFileOf(&pools[0]) {
			pools = append(pools, p)
		}
	}
	if named == "" && len(pools) < len(all) {
		return nil, usage("these pools have different tenants files: %s; choose one with --pool", strings.Join(names, ", "))
	}
	return pools, nil
}

func tenantsFileOf(p *core.PoolStatus) string {
	if p.Data == nil || p.Data.Tenants == nil {
		return ""
	}
	return p.Data.Tenants.File
}

func listTenants(o *online) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "Print the accepted list, as lines of a valid file",
		Long: "List prints the shortest tenants file that gives each tenant the state that it has on this balancer. Ignored lines are\n" +
			"left out. To shorten the file, put this output in its place on each balancer, and run 'roost reload --remap' there.\n" +
			"Tenants that have their node only by a hash or a pin have no line. With -o json, the lines are an array.",
		Example: "  roost tenants list > short.csv\n  roost tenants list --shard a",
		Args:    arguments(0, 0),
	}
	shard := cmd.Flags().String("shard", "", "only the tenants whose data is on this node")
	cmd.RunE = o.inTenantsPool(func(cmd *cobra.Command, c *client.Client, pools []core.PoolStatus, _ []string) error {
		p := &pools[0]
		node := core.NodeID(*shard)
		if node != "" && findNode(p, node) == nil && !p.Data.HasKeys(node) {
			return fmt.Errorf("pool %s has no node %q, and no tenant is listed on it", p.ID, node)
		}
		if slices.Contains(p.Data.Shards, node) || slices.Contains(p.Data.PinnedNodes, node) {
			fmt.Fprintln(cmd.ErrOrStderr(), line("%s may also have tenants by a hash or a pin, which have no line", node))
		}
		if o.output != "json" {
			return c.Tenants(cmd.Context(), p.ID, node, cmd.OutOrStdout())
		}
		var text strings.Builder
		if err := c.Tenants(cmd.Context(), p.ID, node, &text); err != nil {
			return err
		}
		return asJSON(cmd.OutOrStdout(), strings.FieldsFunc(text.String(), func(r rune) bool { return r == '\n' }))
	})
	return cmd
}

func findNode(p *core.PoolStatus, id core.NodeID) *core.NodeStatus {
	if i := slices.IndexFunc(p.Nodes, func(n core.NodeStatus) bool { return n.ID == id }); i >= 0 {
		return &p.Nodes[i]
	}
	return nil
}

func moveTenants(o *online) *cobra.Command {
	var m tenantMover
	cmd := &cobra.Command{
		Use:   "move TENANT SHARD -- SCRIPT [ARGUMENT...]",
		Short: "Hold a tenant, copy its data with a script, and switch it to another shard",
		Long: "Move holds the tenant, waits until no balancer has anything of it open, and runs the script. If that succeeds, the\n" +
			"tenant gets its new shard. After a failure or a signal, the move is called off. After a crash, run the same command\n" +
			"again, as the same user on the same machine.\n\n" +
			"The script must make the old copy refuse writes, and then copy it. If it fails or gets SIGTERM, it must undo the lock.\n" +
			"It has no terminal, and its environment has ROOST_TENANT, ROOST_FROM, ROOST_TO, ROOST_FROM_ADDRESS,\n" +
			"ROOST_TO_ADDRESS, and the unique name ROOST_HOLD.\n\n" +
			"With --list, leave TENANT out. The tenants move one after another, until one fails. Those on SHARD are skipped.",
		Example: "  roost tenants move acme c -- ./copy-tenant.sh\n" +
			"  roost tenants list --shard a > moving.csv\n" +
			"  roost tenants move --list moving.csv c --add-line ./add-line.sh -- ./copy-tenant.sh",
	}
	list := cmd.Flags().String("list", "", "file with a tenant in the first column of each line, or - for standard input")
	m.register(cmd)
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		names := 2
		if *list != "" {
			names = 1
		}
		if cmd.ArgsLenAtDash() != names || len(args) == names || slices.Contains(args[:names], "") {
			return usage("usage: %s; see '%s --help'", cmd.UseLine(), cmd.CommandPath())
		}
		return nil
	}
	cmd.RunE = o.inTenantsPool(func(cmd *cobra.Command, c *client.Client, pools []core.PoolStatus, args []string) (err error) {
		dash := cmd.ArgsLenAtDash()
		names := args[:1]
		if *list != "" {
			if names, err = readTenantNames(*list, cmd.InOrStdin()); err != nil {
				return err
			}
		}
		m.script = args[dash:]
		return m.run(cmd, o, c, pools, names, core.NodeID(args[dash-1]))
	})
	return cmd
}

func readTenantNames(file string, stdin io.Reader) ([]string, error) {
	from := stdin
	if file == "-" {
		file = "standard input"
	} else {
		f, err := os.Open(file)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		from = f
	}
	text, err := io.ReadAll(io.LimitReader(from, maxKeyList+1))
	if err == nil && len(text) > maxKeyList {
		err = fmt.Errorf("the list is larger than %s MiB; move it in parts", human.Thousands(maxKeyList>>20))
	}
	var names []string
	if err == nil {
		names, err = tenantfile.ReadNames(text)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", file, err)
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("%s lists no tenant", file)
	}
	return names, nil
}

func removeTenant(o *online) *cobra.Command {
	var m tenantMover
	cmd := &cobra.Command{
		Use:   "remove TENANT",
		Short: "Hold a tenant, wait until nothing of it is open, and refuse it from then on",
		Long: "Remove makes all balancers refuse a tenant. When it returns, you can delete the tenant's data; Roost deletes none.\n" +
			"The name can then sign up again, on any shard.",
		Example:           "  roost tenants remove acme",
		Args:              keyAndArgs(0, 0),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	m.register(cmd)
	cmd.RunE = o.inTenantsPool(func(cmd *cobra.Command, c *client.Client, pools []core.PoolStatus, args []string) error {
		return m.run(cmd, o, c, pools, args, core.RemovedNode)
	})
	return cmd
}
