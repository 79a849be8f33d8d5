package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"roost/internal/admin/client"
	"roost/internal/format/human"
)

func upgradeCommand() *cobra.Command {
	var o online
	cmd := &cobra.Command{
		Use:   "upgrade",
		Short: "Replace the running binary without dropping a connection",
		Long: "Upgrade makes the balancer start the binary that is on disk now, and hand all listeners over to it. The new process\n" +
			"takes all new connections; the old one serves its own until they end. If the new process does not become ready, the\n" +
			"old one keeps running. Upgrade works over the unix socket only.\n" +
			"Connections of the old process are still counted, drained, and moved with their groups.",
		Example: "  install -m 755 roost-v2 /usr/bin/roost && roost upgrade",
		Args:    arguments(0, 0),
	}
	o.register(cmd.Flags())
	cmd.RunE = o.run(func(cmd *cobra.Command, c *client.Client, _ []string) error {
		u, err := c.Upgrade(cmd.Context())
		if err != nil {
			return err
		}
		if o.output == "json" {
			return asJSON(cmd.OutOrStdout(), u)
		}
		left := "the old process has no connections left"
		if u.Left > 0 {
			left = fmt.Sprintf("the old process serves %s until they end", human.Count(u.Left, "connection"))
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "version %s is now running as process %d; %s\nit runs in the background; 'roost stop' stops it\n",
			clean(u.Version), u.PID, left)
		return err
	})
	return cmd
}
