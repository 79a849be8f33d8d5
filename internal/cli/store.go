package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"roost/internal/admin/api"
	"roost/internal/admin/client"
	"roost/internal/format/human"
	"roost/internal/store/stores"
)

// copyLimit is the timeout for a copy. The largest stores hold a few megabytes.
const copyLimit = time.Minute

func storeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "store",
		Short: "Copy the store to another database, or repair it",
		Long: "Store copies and repairs the database that holds the tables and the changes made by operators.\n\n" +
			"Each balancer keeps a copy of a shared database in its state directory, as store.copy. If the database has lost its\n" +
			"data, traffic continues, and the balancers write their state back:\n" +
			"  etcd with the same cluster ID   by themselves\n" +
			"  any other database              after you create it and restore a backup, or run 'roost upgrade' on one balancer\n" +
			"  all balancers are stopped       when the first one starts, so begin with the one that stopped last\n" +
			"Start no new balancer until then, because it would create a different store. If that has happened, stop it, remove\n" +
			"its store.copy, and empty the database again.\n\n" +
			"Running balancers also overwrite a restored backup. To go back to a backup, or to start afresh: stop all balancers,\n" +
			"restore or empty the database, remove store.copy on each balancer, and start them.",
		Args: verbs,
	}
	cmd.AddCommand(mendStore(), &cobra.Command{
		Use:   "copy FROM TO",
		Short: "Copy a store into a new one",
		Long: "Copy copies the changes made by operators and the current tables into a new store, so that no key moves when balancers\n" +
			"switch to it. FROM and TO are written like the setting 'store': the path of a SQLite database, or a PostgreSQL, MySQL\n" +
			"or etcd URL. Balancers may keep running, but later changes are not copied.",
		Example: "  roost store copy /var/lib/roost/roost.db postgres://roost:secret@db/roost",
		Args:    arguments(2, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			for _, name := range args {
				user, _, _ := strings.Cut(name, ":")
				// Reject a database URL without a scheme. Do not print it, since it may contain a
				// password.
				if name == "memory" || (!strings.Contains(name, "://") && !strings.ContainsAny(user, "./") && strings.Contains(name, "@")) {
					return usage("FROM and TO are each the path of a SQLite database, or a URL such as postgres://user:password@host/database")
				}
			}
			tables, err := copyStore(cmd.Context(), args[0], args[1])
			if err != nil {
				return &failure{code: exitFail, err: fmt.Errorf("store copy: %w", err)}
			}
			fmt.Fprintf(cmd.OutOrStdout(), "copied the changes made by operators, and %s\n", human.Count(tables, "table"))
			return nil
		},
	})
	return cmd
}

func mendStore() *cobra.Command {
	var o online
	cmd := &cobra.Command{
		Use:   "mend",
		Short: "Repair changes that other balancers reject because a clock was ahead",
		Long: "Balancers without a shared store merge the changes that operators make. If a balancer's clock was more than 5 minutes\n" +
			"ahead during a change, the others reject all its changes, and log that. Fix the clock, then run mend on the rejected\n" +
			"balancer. It gives those changes the current time, so they override earlier changes made elsewhere.",
		Example: "  roost store mend",
		Args:    arguments(0, 0),
	}
	o.register(cmd.Flags())
	cmd.RunE = o.run(func(cmd *cobra.Command, c *client.Client, _ []string) error {
		m, err := c.Mend(cmd.Context())
		if err != nil {
			return err
		}
		if o.output == "json" {
			return asJSON(cmd.OutOrStdout(), m)
		}
		return showMended(cmd.OutOrStdout(), m)
	})
	return cmd
}

func showMended(w io.Writer, m *api.Mended) error {
	var b strings.Builder
	switch {
	case !m.Merges:
		b.WriteString("nothing to mend: this balancer is not in a cluster, or shares a store with the others\n")
	case len(m.Changes) == 0:
		fmt.Fprintf(&b, "nothing to mend: no change is far ahead of this balancer's clock (%s)\n", m.Clock.UTC().Format("2006-01-02 15:04:05 UTC"))
	default:
		b.WriteString("mended; these now override earlier changes made elsewhere:\n")
	}
	for _, c := range m.Changes {
		fmt.Fprintf(&b, "  %s\n", clean(c))
	}
	if _, err := io.WriteString(w, b.String()); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	return nil
}

func copyStore(ctx context.Context, from, to string) (tables int, err error) {
	ctx, cancel := context.WithTimeout(ctx, copyLimit)
	defer cancel()
	if _, err := os.Stat(from); err != nil && !strings.Contains(from, "://") { // Open would create a missing file
		return 0, err
	}
	source, err := stores.Open(ctx, from)
	if err != nil {
		return 0, err
	}
	defer source.Close()
	target, err := stores.Open(ctx, to)
	if err != nil {
		return 0, err
	}
	defer target.Close()
	_, tables, err = stores.Copy(ctx, source, target)
	return tables, err
}
