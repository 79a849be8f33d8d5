package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"roost/internal/admin/api"
	"roost/internal/admin/client"
	"roost/internal/core"
)

// withDryRun is like inPool, for a command that makes one change. It adds the --dry-run flag.
func (o *online) withDryRun(cmd *cobra.Command, f func(*cobra.Command, *client.Client, core.PoolID, []string) error) func(*cobra.Command, []string) error {
	return o.withDryRunIn(cmd, func(ctx context.Context, c *client.Client, _ []string) (core.PoolID, error) {
		return o.one(ctx, c, o.pool)
	}, f)
}

// poolFinder returns the pool that a command with the given arguments changes.
type poolFinder func(ctx context.Context, c *client.Client, args []string) (core.PoolID, error)

func (o *online) withDryRunIn(cmd *cobra.Command, find poolFinder, f func(*cobra.Command, *client.Client, core.PoolID, []string) error) func(*cobra.Command, []string) error {
	dry := cmd.Flags().Bool("dry-run", false, "only show which keys would move")
	run := o.run(func(cmd *cobra.Command, c *client.Client, args []string) error {
		pool, err := find(cmd.Context(), c, args)
		if err != nil {
			return err
		}
		if *dry {
			c = c.DryRun()
		}
		return f(cmd, c, pool, args)
	})
	return func(cmd *cobra.Command, args []string) error {
		if wait, _ := cmd.Flags().GetBool("wait"); wait && *dry {
			return errDryRunWithWait()
		}
		return run(cmd, args)
	}
}

func errDryRunWithWait() error {
	return usage("--dry-run and --wait cannot be used together: a dry run changes nothing")
}

func showPreview(w io.Writer, p *api.Preview) error {
	var text strings.Builder
	for _, line := range p.Lines {
		text.WriteString(clean(line) + "\n")
	}
	for _, pin := range p.Pins {
		text.WriteString(clean(fmt.Sprintf("  homes of %q: %s -> %s", pin.Key, cmp.Or(join(pin.Before), "none"), cmp.Or(join(pin.After), "none"))) + "\n")
	}
	_, err := fmt.Fprintf(w, "%sThis was a dry run: nothing has changed.\n", &text)
	return err
}
