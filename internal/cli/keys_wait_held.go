package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"roost/internal/admin/api"
	"roost/internal/admin/client"
	"roost/internal/core"
	"roost/internal/format/human"
)

const askForHoldEvery = 100 * time.Millisecond

func waitHeld(o *online) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "wait-held TENANT",
		Short: "Wait until a held tenant's data may be copied",
		Long: "Wait-held succeeds once every balancer has the line that holds the tenant, and has nothing of that tenant open,\n" +
			"in any pool that reads the same file. 'roost tenants move' does that, and all other steps of a move.\n" +
			"Run it on a balancer whose file already has that line.\n" +
			"It fails while a member of the cluster is stopped or unreachable, until 'roost members forget'.\n" +
			"If the balancers form no cluster, run it on each of them. Copy the tenant's data only if it succeeds.",
		Example:           "  echo acme,held >> tenants.csv\n  roost keys wait-held acme && copy-tenant acme a b && echo acme,b >> tenants.csv",
		Args:              keyAndArgs(0, 0),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	limit := cmd.Flags().Duration("for", 20*time.Second, "fail after this time")
	cmd.RunE = o.inTenantsPool(func(cmd *cobra.Command, c *client.Client, pools []core.PoolStatus, args []string) error {
		hold, err := awaitHold(cmd.Context(), c, pools[0].ID, args[0], *limit)
		switch {
		case err != nil:
			return err
		case o.output == "json":
			err = asJSON(cmd.OutOrStdout(), hold)
		case hold.Held:
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%q is held by %s, and has nothing open; its data may be copied\n", hold.Tenant, human.Count(hold.Balancers, "balancer"))
		}
		if !hold.Held {
			return fmt.Errorf("do not copy %q: %s", hold.Tenant, clean(strings.Join(hold.Obstacles, "; ")))
		}
		return err
	})
	return cmd
}

// awaitHold returns the first answer that confirms the hold, or else the last one.
func awaitHold(ctx context.Context, c *client.Client, pool core.PoolID, tenant string, limit time.Duration) (*api.TenantHold, error) {
	for began := time.Now(); ; {
		hold, err := c.Hold(ctx, pool, tenant)
		if err != nil || hold.Held || time.Since(began) >= limit {
			return hold, err
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(askForHoldEvery):
		}
	}
}
